//! `quorate key edit`: changes the policy of an enrolled key.

use std::path::Path;

use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey};

use crate::Result;
use crate::commands::shared::args::{AllowFarAhead, PolicyArgs, chain_and_first_level};
use crate::commands::shared::key_change::KeyArgs;
use crate::operations::key::parse::{KeyRef, pasted_value};
use crate::operations::key::policy_edit::{ListEdit, ListEdits, PolicyEdit};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct EditArgs {
    #[command(flatten)]
    args: KeyArgs,
    #[command(flatten)]
    far_ahead: AllowFarAhead,
    #[command(flatten, next_help_heading = "Add or remove items")]
    lists: ListEditArgs,
    #[command(flatten, next_help_heading = "Replace settings")]
    policy: PolicyArgs,
}

impl EditArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let request = PolicyEdit {
            replace: self.policy.into_edit(),
            lists: self.lists.into(),
        };
        let change = self.args.change()?;
        let changed = change.edit(config_file, &request, self.far_ahead.intent())?;
        self.args.options.print(&changed)
    }
}

#[derive(Debug, clap::Args)]
struct ListEditArgs {
    /// Allow another chain, starting at this level
    #[arg(
        long,
        value_name = "CHAIN=LEVEL",
        value_parser = chain_and_first_level,
        conflicts_with_all = ["chains", "any_chain_from"]
    )]
    add_chain: Vec<(ChainId, Level)>,
    /// Stop signing on a chain
    #[arg(long, value_name = "CHAIN", conflicts_with_all = ["chains", "any_chain_from"])]
    remove_chain: Vec<ChainId>,
    /// Also allow these consensus messages
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "KIND",
        conflicts_with = "kinds"
    )]
    add_kind: Vec<Kind>,
    /// Stop allowing these consensus messages
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "KIND",
        conflicts_with = "kinds"
    )]
    remove_kind: Vec<Kind>,
    /// Also allow these operations
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "NAME",
        conflicts_with = "operations"
    )]
    add_operation: Vec<OperationName>,
    /// Stop allowing these operations
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "NAME",
        conflicts_with = "operations"
    )]
    remove_operation: Vec<OperationName>,
    /// Also allow these ballots
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "BALLOT",
        conflicts_with = "ballots"
    )]
    add_ballot: Vec<Ballot>,
    /// Stop allowing these ballots
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "BALLOT",
        conflicts_with = "ballots"
    )]
    remove_ballot: Vec<Ballot>,
    /// Allow this key to request signatures
    #[arg(
        long,
        value_name = "PUBLIC_KEY",
        value_parser = pasted_value::<PublicKey>,
        conflicts_with_all = ["authorized_keys", "authorized_keys_file"]
    )]
    add_authorized_key: Vec<PublicKey>,
    /// Revoke an authorized key, given its public key or hash
    ///
    /// This never removes the last one, because that would turn request authentication off. To do
    /// so deliberately, use `--authorized-key none`.
    #[arg(
        long,
        value_name = "KEY",
        conflicts_with_all = ["authorized_keys", "authorized_keys_file"]
    )]
    remove_authorized_key: Vec<KeyRef>,
}

impl From<ListEditArgs> for ListEdits {
    fn from(args: ListEditArgs) -> Self {
        Self {
            chains: ListEdit {
                add: args.add_chain,
                remove: args.remove_chain,
            },
            kinds: ListEdit {
                add: args.add_kind,
                remove: args.remove_kind,
            },
            operations: ListEdit {
                add: args.add_operation,
                remove: args.remove_operation,
            },
            ballots: ListEdit {
                add: args.add_ballot,
                remove: args.remove_ballot,
            },
            authorized_keys: ListEdit {
                add: args.add_authorized_key,
                remove: args
                    .remove_authorized_key
                    .iter()
                    .map(KeyRef::hash)
                    .collect(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    const HASH: &str = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx";
    const PUBLIC_KEY: &str = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";

    fn parse(options: &str) -> Result<ListEdits, clap::Error> {
        let line = format!("edit {HASH} {options}");
        let matches =
            EditArgs::augment_args(Command::new("edit")).try_get_matches_from(line.split(' '))?;
        Ok(EditArgs::from_arg_matches(&matches)?.lists.into())
    }

    #[test]
    fn every_list_can_be_edited_or_replaced_but_not_both() {
        for (list, added, removed) in [
            ("chain", "mainnet=5", "mainnet"),
            ("kind", "block,attestation", "block"),
            ("operation", "stake,unstake", "stake"),
            ("ballot", "yay,nay", "yay"),
            ("authorized-key", PUBLIC_KEY, HASH),
        ] {
            for option in [
                format!("--add-{list} {added}"),
                format!("--remove-{list} {removed}"),
            ] {
                assert_ne!(parse(&option).unwrap(), ListEdits::default(), "{option}");

                let error = parse(&format!("{option} --{list} {added}")).unwrap_err();
                assert_eq!(error.kind(), ErrorKind::ArgumentConflict, "{option}");
            }
        }
    }

    #[test]
    fn an_authorized_key_is_removed_by_public_key_or_hash() {
        for key in [PUBLIC_KEY, HASH] {
            let lists = parse(&format!("--remove-authorized-key {key}")).unwrap();
            assert_eq!(lists.authorized_keys.remove, [HASH.parse().unwrap()]);
        }
    }
}
