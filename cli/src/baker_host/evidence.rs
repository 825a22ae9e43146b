//! Decides whether a baker is connected.
//!
//! **Invariant:** only a consensus message that the cluster has signed for this host makes a baker connected. Processes
//! and files can explain why that evidence is missing, but they never replace it.

/// Older signatures prove nothing. Even the smallest baker has attestation rights several times in this period.
const AGE_S_MAX: u64 = 600;

#[derive(Clone, Copy, Debug)]
pub(crate) enum BakerState {
    NotFound,
    Stopped,
    Running {
        age_s: u64,
        /// Whether its wallet has changed since it started. A baker reads its keys only once.
        has_stale_keys: bool,
        /// Whether its wallet points at a loopback address, although its container has a network of its own.
        is_cut_off: bool,
    },
}

/// What the cluster has signed with the baker's keys.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Signatures {
    ForThisHost {
        age_s: u64,
    },
    /// It is signing, but its nodes are too old to report for whom.
    ForSomeHost,
    /// None of the keys is active on the chain yet.
    NotDue,
    None,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Verdict {
    Connected { age_s: u64 },
    Stopped,
    CutOff,
    NeedsRestart,
    Unverifiable,
    WaitingForActivation,
    WaitingForBaker,
    WaitingForRequest,
}

pub(crate) fn judge(baker: BakerState, signatures: Signatures) -> Verdict {
    let age_s_max = match baker {
        BakerState::Stopped => return Verdict::Stopped,
        // An earlier process may have used a different wallet.
        BakerState::Running { age_s, .. } => age_s.min(AGE_S_MAX),
        BakerState::NotFound => AGE_S_MAX,
    };

    match (signatures, baker) {
        (Signatures::ForThisHost { age_s }, _) if age_s <= age_s_max => {
            Verdict::Connected { age_s }
        }
        (
            _,
            BakerState::Running {
                is_cut_off: true, ..
            },
        ) => Verdict::CutOff,
        (Signatures::ForSomeHost, _) => Verdict::Unverifiable,
        (
            _,
            BakerState::Running {
                has_stale_keys: true,
                ..
            },
        ) => Verdict::NeedsRestart,
        (Signatures::NotDue, _) => Verdict::WaitingForActivation,
        (_, BakerState::NotFound) => Verdict::WaitingForBaker,
        _ => Verdict::WaitingForRequest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_signature_for_this_host_counts_as_connected() {
        let running = |age_s, has_stale_keys, is_cut_off| BakerState::Running {
            age_s,
            has_stale_keys,
            is_cut_off,
        };
        let signed = |age_s| Signatures::ForThisHost { age_s };

        for (baker, signatures, expected) in [
            (
                running(60, false, false),
                signed(5),
                Verdict::Connected { age_s: 5 },
            ),
            (
                running(60, true, true),
                signed(5),
                Verdict::Connected { age_s: 5 },
            ),
            (
                BakerState::NotFound,
                signed(5),
                Verdict::Connected { age_s: 5 },
            ),
            (BakerState::Stopped, signed(5), Verdict::Stopped),
            (
                running(4, false, false),
                signed(5),
                Verdict::WaitingForRequest,
            ),
            (
                running(9000, false, false),
                signed(601),
                Verdict::WaitingForRequest,
            ),
            (
                running(60, true, false),
                Signatures::None,
                Verdict::NeedsRestart,
            ),
            (running(60, false, true), Signatures::None, Verdict::CutOff),
            (
                running(60, false, false),
                Signatures::ForSomeHost,
                Verdict::Unverifiable,
            ),
            (
                running(60, false, false),
                Signatures::NotDue,
                Verdict::WaitingForActivation,
            ),
            (
                BakerState::NotFound,
                Signatures::None,
                Verdict::WaitingForBaker,
            ),
        ] {
            assert_eq!(
                judge(baker, signatures),
                expected,
                "{baker:?} {signatures:?}"
            );
        }
    }
}
