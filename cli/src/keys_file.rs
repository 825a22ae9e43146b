//! Parses `keys.toml`, which declares keys and their policies for `quorate key apply`.

use std::collections::{BTreeMap, BTreeSet};

use rules::command::Edit;
use rules::state::{Chains, KeyRole, SignatureMode};
use serde::Deserialize;
use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey};

use crate::key_policy::{self, DeclaredKey};
use crate::migrate::{collect_all_errors, highest};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    key: Vec<RawKey>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawKey {
    public_key: PublicKey,
    enabled: Option<bool>,
    role: Option<KeyRole>,
    #[serde(alias = "release")]
    signatures: Option<SignatureMode>,
    kinds: Option<BTreeSet<Kind>>,
    operations: Option<BTreeSet<OperationName>>,
    #[serde(alias = "votes")]
    ballots: Option<BTreeSet<Ballot>>,
    /// A chain can appear twice, for example as `mainnet` and under its ID.
    #[serde(default)]
    chains: BTreeMap<String, Level>,
    any_chain_from: Option<Level>,
    #[serde(alias = "authorized")]
    authorized_keys: Option<Vec<PublicKey>>,
}

impl RawKey {
    fn validate(self) -> Result<DeclaredKey, String> {
        let chains = self.parse_chains()?;
        let policy = Edit {
            role: self.role,
            signatures: self.signatures,
            kinds: self.kinds,
            operations: self.operations,
            ballots: self.ballots,
            chains: None,
            authorized_keys: self.authorized_keys,
        };

        Ok(DeclaredKey {
            enabled: self.enabled.unwrap_or(true),
            enrollment: key_policy::enrollment(self.public_key, chains, policy.clone()),
            settings: policy,
        })
    }

    fn parse_chains(&self) -> Result<Chains, String> {
        let listed = collect_all_errors(self.chains.iter().map(|(name, level)| {
            let chain: ChainId = name.parse().map_err(|error| format!("{name}: {error}"))?;
            Ok((chain, *level))
        }))?;

        if let Some(first_level) = self.any_chain_from {
            if !listed.is_empty() {
                return Err("both chains and any_chain_from are set; remove one".into());
            }
            // Level 0 is allowed here, because this setting is meant for test networks.
            return Ok(Chains::Any { first_level });
        }

        if listed.is_empty() {
            return Err(
                "no chain is set; add `chains = { NetX... = LEVEL }` with the first level to sign"
                    .into(),
            );
        }
        if listed.iter().any(|(_, level)| *level == Level::ZERO) {
            return Err(
                "the first level cannot be 0; set `chains = { NetX... = LEVEL }` to a level above \
                 anything that the key has signed"
                    .into(),
            );
        }
        // If a chain appears under two names, the higher first level is the safe one.
        Ok(Chains::Listed(highest(listed)))
    }
}

/// Parses the contents of a `keys.toml`. The error has one line for each invalid key.
pub fn parse(text: &str) -> Result<Vec<DeclaredKey>, String> {
    let file: File = toml::from_str(text).map_err(|error| describe_toml_error(text, &error))?;

    let mut seen = BTreeSet::new();
    collect_all_errors(file.key.into_iter().map(|raw| {
        let hash = raw.public_key.hash();
        if !seen.insert(hash) {
            return Err(format!("{hash} is declared twice; remove one [[key]]"));
        }
        raw.validate().map_err(|error| format!("{hash}: {error}"))
    }))
}

/// Replaces the parser's own report, which quotes the offending line and so could reveal a secret.
fn describe_toml_error(text: &str, error: &toml::de::Error) -> String {
    let preceding = error.span().and_then(|span| text.get(..span.start));
    let line = preceding.unwrap_or_default().split('\n').count();
    format!("line {line}: {}", error.message())
}
