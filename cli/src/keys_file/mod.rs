//! Reads `keys.toml`, the file for `quorate key apply`.

pub mod describe;
pub mod plan;
pub mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use node::admin::KeyReports;
use node::input;
use rules::command::{Edit, Enrollment};
use rules::state::{Chains, KeyRole, SignatureMode};
use serde::Deserialize;
use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey, PublicKeyHash};

use crate::migrate::{all, highest};

/// A key as the file declares it. A setting that the file leaves out has its default.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DeclaredKey {
    /// Whether the key may sign.
    pub enabled: bool,
    /// The key and its policy.
    pub enrollment: Enrollment,
    /// Whether the file sets `signatures`. If not, the mode depends on the cluster.
    pub names_signature_mode: bool,
}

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
    /// A chain can be written in several ways, so it may be here twice.
    #[serde(default)]
    chains: BTreeMap<String, Level>,
    any_chain_from: Option<Level>,
    #[serde(alias = "authorized")]
    authorized_keys: Option<Vec<PublicKey>>,
}

/// Reads a `keys.toml`.
pub fn parse(text: &str) -> Result<Vec<DeclaredKey>, String> {
    let file: File = toml::from_str(text).map_err(|error| {
        // The library would print the line, which may be a secret.
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().split('\n').count();
        let odd = input::odd_character(text, &error);
        format!(
            "line {line}: {}",
            odd.unwrap_or_else(|| error.message().to_owned())
        )
    })?;
    let mut seen = BTreeSet::new();
    all(file.key.into_iter().map(|raw| {
        let hash = raw.public_key.hash();
        if !seen.insert(hash) {
            return Err(format!("{hash} is declared twice; remove one [[key]]"));
        }
        check(raw).map_err(|error| format!("{hash}: {error}"))
    }))
}

/// Returns the enrollment of a new key on these chains. A setting that `policy` leaves out has its
/// default.
pub fn enrollment(public_key: PublicKey, chains: Chains, policy: Edit) -> Enrollment {
    Enrollment {
        generation: 0,
        public_key,
        policy: policy.of_new_key(chains),
        imports: Vec::new(),
    }
}

/// Fills in the settings whose defaults depend on the cluster, or differ for a threshold key.
pub(crate) fn add_defaults(policy: &mut Edit, key: PublicKeyHash, reports: &KeyReports) {
    if reports.is_shared(key) {
        policy.role.get_or_insert(KeyRole::Consensus);
        policy
            .signatures
            .get_or_insert(SignatureMode::Deterministic);
        policy
            .authorized_keys
            .get_or_insert_with(|| reports.bakers_of(key).to_vec());
    }
    policy
        .signatures
        .get_or_insert_with(|| reports.default_signature_mode(key));
}

fn check(raw: RawKey) -> Result<DeclaredKey, String> {
    let listed = all(raw.chains.iter().map(|(name, level)| {
        let chain = name.parse::<ChainId>();
        Ok((chain.map_err(|error| format!("{name}: {error}"))?, *level))
    }))?;
    let chains = match (raw.any_chain_from, raw.chains.is_empty()) {
        (None, false) if raw.chains.values().any(|level| *level == Level::ZERO) => {
            return Err(
                "0 is not a first level; write chains = { NetX... = LEVEL } with a level above \
                 everything that was signed with the key"
                    .into(),
            );
        }
        (None, false) => Chains::Listed(highest(listed)),
        (Some(first_level), true) => Chains::Any { first_level },
        (None, true) => {
            return Err(
                "no chain; write chains = { NetX... = LEVEL }, the first level to sign".into(),
            );
        }
        (Some(_), false) => return Err("both chains and any_chain_from are set; remove one".into()),
    };
    let policy = Edit {
        role: raw.role,
        signatures: raw.signatures,
        kinds: raw.kinds,
        operations: raw.operations,
        ballots: raw.ballots,
        chains: None,
        authorized_keys: raw.authorized_keys,
    };
    Ok(DeclaredKey {
        names_signature_mode: raw.signatures.is_some(),
        enabled: raw.enabled.unwrap_or(true),
        enrollment: enrollment(raw.public_key, chains, policy),
    })
}
