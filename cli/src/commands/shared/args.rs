//! Options that several commands have.

use std::collections::BTreeSet;

use clap::Args;
use rules::command::Edit;
use rules::state::{Chains, KeyRole, SignatureMode};
use serde::Deserialize;
use serde::de::IntoDeserializer as _;
use serde::de::value::{Error, StringDeserializer};
use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey};

use crate::migrate::highest;
use crate::operations::parse::{authorized_keys, item, parse};

#[derive(Debug, Args)]
pub(in crate::commands) struct Json {
    /// Print JSON
    #[arg(long)]
    pub(in crate::commands) json: bool,
}

/// Parses a variant of an enum by its name in JSON.
fn variant<T: for<'de> Deserialize<'de>>(text: &str) -> Result<T, String> {
    let name: StringDeserializer<Error> = text.to_owned().into_deserializer();
    T::deserialize(name).map_err(|error| error.to_string())
}

/// Parses a chain and the first level to sign on it, `NetX...=LEVEL`.
pub(in crate::commands) fn chain_and_first_level(text: &str) -> Result<(ChainId, Level), String> {
    let parts = text.split_once('=');
    let (chain, first_level) = parts.ok_or("expected CHAIN=LEVEL, with the first level to sign")?;
    Ok((parse(chain)?, parse(first_level)?))
}

/// The policy of a key. What is left out stays as it is, or has its default for a new key. What is given
/// replaces the old list.
#[derive(Args, Clone, Debug, Default)]
pub(in crate::commands) struct PolicyArgs {
    /// Role of the key: baker (default), consensus (default for a shared key) or companion
    #[arg(long, value_parser = variant::<KeyRole>)]
    pub(in crate::commands) role: Option<KeyRole>,
    /// A chain to sign on, and the first level to sign. Repeat it for each chain, because these replace all
    /// earlier ones
    #[arg(
        long = "chain",
        value_name = "CHAIN=LEVEL",
        value_parser = chain_and_first_level,
        conflicts_with = "any_chain_from"
    )]
    pub(in crate::commands) chains: Vec<(ChainId, Level)>,
    /// Sign on any chain, from this level on. For development only
    #[arg(long, value_name = "LEVEL")]
    pub(in crate::commands) any_chain_from: Option<Level>,
    /// Consensus messages that the key may sign: block, preattestation, attestation. Replaces the earlier
    /// list
    #[arg(long = "kind", value_delimiter = ',', value_name = "KIND")]
    pub(in crate::commands) kinds: Option<Vec<Kind>>,
    /// Operations that the key may sign, such as transaction,stake, or `none`. Replaces the earlier list
    #[arg(long_help = operations_help())]
    #[arg(long = "operation", value_delimiter = ',', value_name = "NAME", value_parser = item::<OperationName>)]
    pub(in crate::commands) operations: Vec<Option<OperationName>>,
    /// Ballots that the key may cast (yay,nay,pass), or `none`. Replaces the earlier list
    #[arg(long = "ballot", alias = "vote", value_delimiter = ',', value_name = "BALLOT", value_parser = item::<Ballot>)]
    pub(in crate::commands) ballots: Vec<Option<Ballot>>,
    /// A key that must sign requests (octez-signer's authorized keys), or `none`. Repeat it for each key,
    /// because these replace all earlier ones
    #[arg(long = "authorized-key", alias = "authorized", value_name = "PUBLIC_KEY", value_parser = item::<PublicKey>)]
    pub(in crate::commands) authorized_keys: Vec<Option<PublicKey>>,
    /// octez-signer's file `authorized_keys`. Each key in it counts as an `--authorized-key`
    #[arg(long, value_name = "FILE", value_parser = authorized_keys)]
    pub(in crate::commands) authorized_keys_file: Option<Box<[PublicKey]>>,
    /// `recorded`: commit each signature before releasing it. `deterministic`: skip that; only if
    /// every node has the key in a key file or a sealed file (default for a shared key). `auto`:
    /// skip it whenever the keystores allow (default for other new keys)
    #[arg(long, alias = "release", value_parser = variant::<SignatureMode>)]
    pub(in crate::commands) signatures: Option<SignatureMode>,
}

impl PolicyArgs {
    /// Returns the settings that the options name.
    pub(in crate::commands) fn edit(mut self) -> Edit {
        let from_file = self.authorized_keys_file.unwrap_or_default();
        self.authorized_keys.extend(from_file.into_iter().map(Some));
        let chains = match self.any_chain_from {
            Some(first_level) => Some(Chains::Any { first_level }),
            None if self.chains.is_empty() => None,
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

fn operations_help() -> String {
    let all = status::words::and(OperationName::ALL.iter().map(|it| it.name()));
    format!(
        "Operations that the key may sign, with commas, or `none`. Replaces the earlier list. There are {all}"
    )
}

/// Returns the items of a list option, or `None` if it is not given.
fn list_option<T, C: FromIterator<T>>(list: Vec<Option<T>>) -> Option<C> {
    (!list.is_empty()).then(|| list.into_iter().flatten().collect())
}
