//! Options that several commands share: `--json`, the safety overrides and the settings of a key's
//! policy.

use std::collections::BTreeSet;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use rules::change::{Intent, Resume};
use rules::command::Edit;
use rules::state::{Chains, KeyRole, SignatureMode};
use serde::Deserialize;
use serde::de::value::{Error, StringDeserializer};
use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey};

use crate::migrate::highest;
use crate::operations::key::parse::{authorized_keys, list_item, parse};

#[derive(Debug, Args)]
pub(in crate::commands) struct Json {
    /// Print JSON
    #[arg(long)]
    pub(in crate::commands) json: bool,
}

#[derive(Debug, Args)]
pub(in crate::commands) struct OverrideStop {
    /// Enable a key even if `key disable` or the chain monitor has stopped it
    ///
    /// You can be slashed if another signer is still using the key. Don't put this option in a
    /// script that runs repeatedly.
    #[arg(long)]
    override_stop: bool,
}

impl OverrideStop {
    pub(in crate::commands) const fn resume(&self) -> Resume {
        if self.override_stop {
            Resume::OnPurpose
        } else {
            Resume::InHandover
        }
    }
}

#[derive(Debug, Args)]
pub(in crate::commands) struct AllowFarAhead {
    /// Allow a high watermark more than 100 levels above the chain head
    ///
    /// The key can't sign until the chain has passed that level, and this can't be undone.
    #[arg(long)]
    allow_far_ahead: bool,
}

impl AllowFarAhead {
    pub(in crate::commands) fn intent(&self) -> Intent {
        Intent {
            allows_far_ahead: self.allow_far_ahead,
            ..Intent::default()
        }
    }
}

/// Parses a chain and the first level to sign on it, `NetX...=LEVEL`.
pub(in crate::commands) fn chain_and_first_level(text: &str) -> Result<(ChainId, Level), String> {
    let (chain, first_level) = text
        .split_once('=')
        .ok_or("expected CHAIN=LEVEL, with the first level to sign")?;
    Ok((parse(chain)?, parse(first_level)?))
}

/// A key's policy. Omitted settings keep their current value, or get the default for a new key.
#[derive(Args, Clone, Debug, Default)]
pub(in crate::commands) struct PolicyArgs {
    /// How the baker uses the key
    ///
    /// A new key defaults to baker, or to consensus if it is a threshold key.
    #[arg(long, value_parser = role_parser())]
    role: Option<KeyRole>,
    /// Set the allowed chains, each with the first level to sign. Repeat for every chain
    #[arg(
        long = "chain",
        value_name = "CHAIN=LEVEL",
        value_parser = chain_and_first_level,
        conflicts_with = "any_chain_from"
    )]
    chains: Vec<(ChainId, Level)>,
    /// Allow any chain, starting at this level (for development only)
    #[arg(long, value_name = "LEVEL")]
    any_chain_from: Option<Level>,
    /// Set the allowed consensus messages: block, preattestation, attestation
    #[arg(long = "kind", value_delimiter = ',', value_name = "KIND")]
    kinds: Option<Vec<Kind>>,
    /// Set the allowed operations, such as `transaction,stake`, or `none`
    #[arg(long_help = operations_help())]
    #[arg(
        long = "operation",
        value_delimiter = ',',
        value_name = "NAME",
        value_parser = list_item::<OperationName>
    )]
    operations: Vec<Option<OperationName>>,
    /// Set the allowed ballots: yay, nay, pass, or `none`
    #[arg(
        long = "ballot",
        value_delimiter = ',',
        value_name = "BALLOT",
        value_parser = list_item::<Ballot>
    )]
    ballots: Vec<Option<Ballot>>,
    /// Set the keys that can request signatures. Repeat for every key, or pass `none` to turn
    /// request authentication off
    ///
    /// An enrolled key keeps its list by default. A new key needs this option in a script, unless it
    /// inherits its baker's list, or the signer API listens only on loopback.
    #[arg(
        long = "authorized-key",
        value_name = "PUBLIC_KEY",
        value_parser = list_item::<PublicKey>
    )]
    authorized_keys: Vec<Option<PublicKey>>,
    /// Treat each key in octez-signer's `authorized_keys` file as an `--authorized-key`
    #[arg(long, value_name = "FILE", value_parser = authorized_keys)]
    authorized_keys_file: Option<Box<[PublicKey]>>,
    /// Whether to commit each signature to a quorum before returning it
    ///
    /// `recorded` always does. `deterministic` never does, which is faster, but requires a key file
    /// or sealed file on every node. `auto` skips the commit whenever the keystores allow it. A new
    /// key defaults to `auto`, or to `deterministic` if it is a threshold key.
    #[arg(long, value_name = "MODE", value_parser = signature_mode_parser())]
    signatures: Option<SignatureMode>,
}

impl PolicyArgs {
    pub(in crate::commands) fn into_edit(mut self) -> Edit {
        let from_file = self.authorized_keys_file.unwrap_or_default();
        self.authorized_keys.extend(from_file.into_iter().map(Some));

        let chains = match self.any_chain_from {
            Some(first_level) => Some(Chains::Any { first_level }),
            None if self.chains.is_empty() => None,
            // If a chain is given twice, the higher first level is the safe one.
            None => Some(Chains::Listed(highest(self.chains))),
        };
        Edit {
            chains,
            role: self.role,
            signatures: self.signatures,
            kinds: self.kinds.map(BTreeSet::from_iter),
            operations: list_option(self.operations),
            ballots: list_option(self.ballots),
            authorized_keys: list_option(self.authorized_keys),
        }
    }
}

fn role_parser() -> impl TypedValueParser<Value = KeyRole> {
    PossibleValuesParser::new(["baker", "consensus", "companion"]).try_map(variant::<KeyRole>)
}

fn signature_mode_parser() -> impl TypedValueParser<Value = SignatureMode> {
    PossibleValuesParser::new(["auto", "recorded", "deterministic"])
        .try_map(variant::<SignatureMode>)
}

/// Parses an enum variant from its serialized name.
fn variant<T: for<'de> Deserialize<'de>>(name: String) -> Result<T, Error> {
    T::deserialize(StringDeserializer::new(name))
}

fn operations_help() -> String {
    let names: Vec<_> = OperationName::ALL
        .iter()
        .map(|operation| operation.name())
        .collect();
    format!(
        "Set the allowed operations, separated by commas, or `none`.\n\nOperations: {}",
        names.join(", ")
    )
}

/// Returns `None` if the option was omitted. The value `none` contributes no item.
fn list_option<T, C: FromIterator<T>>(values: Vec<Option<T>>) -> Option<C> {
    if values.is_empty() {
        return None;
    }
    Some(values.into_iter().flatten().collect())
}
