//! The signs that something else may be signing with a key, and how to explain them.

use std::fmt;

use rules::names::Address;
use status::Rival;
use status::phrasing::duration;
use tezos::PublicKeyHash;

/// A reason why activating a key could lead to double signing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Hazard {
    /// A signer on this machine serves the key to others, or one named with `--old-signer` may
    /// still do so.
    OldSigner(String),
    /// A signer on this machine has the key and isn't serving it now, but hasn't been disabled.
    DormantSigner(String),
    /// Something listens where a signer would, but doesn't report the key.
    UnknownListener(String),
    /// A node at an address of the cluster being recovered still has the key.
    OldNodeRunning(String),
    /// Another cluster claims to have the key.
    CompetingCluster(Rival),
    /// The node at this address claims that this node's cluster has carried on without it.
    ReportedRemoved(Address),
    /// One of the latest blocks contains an attestation signed with the key.
    RecentSignature { key: PublicKeyHash, age_s: u64 },
    /// No octez-node reports a current head.
    OctezNodeUnavailable(String),
    /// The octez-node doesn't serve the attestations in the latest blocks.
    BlocksUnreadable(String),
}

impl Hazard {
    /// Returns whether this is an earlier finding again, ignoring the details that change from one
    /// check to the next.
    pub(super) fn repeats(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            // An attacker who keeps changing addresses must not be able to keep the operator
            // answering questions.
            (Self::CompetingCluster(rival), Self::CompetingCluster(known)) => {
                rival.key == known.key && rival.verdict == known.verdict
            }
            (Self::ReportedRemoved(_), Self::ReportedRemoved(_))
            | (Self::RecentSignature { .. }, Self::RecentSignature { .. })
            | (Self::BlocksUnreadable(_), Self::BlocksUnreadable(_)) => true,
            _ => self == earlier,
        }
    }

    /// Returns the text for a command that continues despite this hazard.
    pub(super) fn warning(&self) -> String {
        // The signature is expected during a migration, and may be this cluster's own if the key
        // was just disabled.
        if let Self::RecentSignature { key, age_s } = self {
            return format!(
                "the chain shows that {key} signed {} ago. If that was another signer, it must \
                 stay off",
                duration(*age_s)
            );
        }
        self.to_string()
    }

    /// Returns the text for a command that stops because of this hazard.
    pub(super) fn refusal(&self) -> String {
        match self {
            Self::OldSigner(_)
            | Self::DormantSigner(_)
            | Self::UnknownListener(_)
            | Self::OldNodeRunning(_) => {
                format!("no key was activated: {self}")
            }
            Self::CompetingCluster(_) | Self::ReportedRemoved(_) => {
                format!(
                    "no key was enrolled, because {self}.\n\
                     If you are sure that this report is false, you can override it in a \
                     terminal, without --yes."
                )
            }
            Self::RecentSignature { .. } => {
                format!(
                    "no key was activated.\n\
                     {self}\n\
                     If that is your Quorate cluster, it still works: check the network, or run \
                     `quorate invite` there.\n\
                     Otherwise, stop that signer permanently, wait a minute, and run the same \
                     command again."
                )
            }
            Self::OctezNodeUnavailable(_) => {
                format!(
                    "no key was activated.\n\
                     {self}\n\
                     To use another octez-node, add --octez-node ADDRESS."
                )
            }
            Self::BlocksUnreadable(_) => {
                format!(
                    "no key was activated.\n\
                     {self}\n\
                     Use another --octez-node, or run this in a terminal without --yes."
                )
            }
        }
    }
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OldSigner(text)
            | Self::DormantSigner(text)
            | Self::UnknownListener(text)
            | Self::OldNodeRunning(text) => f.write_str(text),
            Self::CompetingCluster(rival) => rival.fmt(f),
            Self::ReportedRemoved(reporter) => write!(
                f,
                "the node at {} reports that your cluster still works, and has removed this node. \
                 Run `quorate check` here",
                reporter.without_default_port()
            ),
            Self::RecentSignature { age_s, .. } => {
                write!(
                    f,
                    "Another signer is using this key: it last signed {} ago.",
                    duration(*age_s)
                )
            }
            Self::OctezNodeUnavailable(reason) | Self::BlocksUnreadable(reason) => {
                write!(f, "Cannot check the chain for other signers: {reason}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use status::Verdict;

    use super::*;
    use crate::local::old_signer::NO_KEY;

    fn competing_cluster(verdict: Verdict, address: &str) -> Hazard {
        Hazard::CompetingCluster(Rival {
            verdict,
            key: NO_KEY.parse().unwrap(),
            address: address.parse().unwrap(),
        })
    }

    #[test]
    fn a_competing_cluster_is_reported_again_for_a_new_verdict_but_not_a_new_address() {
        let known = competing_cluster(Verdict::Warn, "10.0.0.1:7101");
        assert!(competing_cluster(Verdict::Warn, "10.0.0.2:7101").repeats(&known));
        assert!(!competing_cluster(Verdict::Elsewhere, "10.0.0.1:7101").repeats(&known));
    }
}
