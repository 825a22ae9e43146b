//! Plans, describes and vets changes to the keys' policies, for every command that makes one.

pub mod describe;
pub mod plan;
pub(crate) mod shared_clients;
pub mod warnings;

use node::admin::KeyReports;
use rules::command::{Edit, Enrollment};
use rules::state::{Chains, KeyRole, SignatureMode};
use tezos::{PublicKey, PublicKeyHash};

/// A `[[key]]` table, with defaults for the settings that it omits.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DeclaredKey {
    pub enabled: bool,
    pub enrollment: Enrollment,
    /// The settings that the file names. The defaults of some others depend on the cluster.
    pub settings: Edit,
}

/// Builds the enrollment of a new key, with defaults for the settings that `policy` omits.
pub fn enrollment(public_key: PublicKey, chains: Chains, policy: Edit) -> Enrollment {
    Enrollment {
        generation: 0,
        public_key,
        policy: policy.into_new_policy(chains),
        imports: Vec::new(),
    }
}

/// Fills in the settings whose defaults depend on the cluster, or differ for a threshold key.
pub(crate) fn add_defaults(policy: &mut Edit, key: PublicKeyHash, reports: &KeyReports) {
    if reports.has_share(key) {
        // A threshold key can't sign operations, so it can't be a manager key. Any set of nodes
        // produces the same signature, so there is no need to record it.
        policy.role.get_or_insert(KeyRole::Consensus);
        policy
            .signatures
            .get_or_insert(SignatureMode::Deterministic);
    }
    policy
        .signatures
        .get_or_insert_with(|| reports.default_signature_mode(key));
}
