//! Decides whether a baker is connected.
//!
//! **Invariant:** a baker is connected only if it is running, and the cluster has signed a
//! consensus message that no other running baker on this host could have requested. Processes and
//! files can explain why that evidence is missing, but they never replace it.

/// Older signatures prove nothing. Even the smallest baker has attestation rights several times in
/// this period.
pub(crate) const AGE_S_MAX: u64 = 600;

#[derive(Clone, Copy, Debug)]
pub(crate) enum BakerState {
    NotFound,
    Stopped,
    Running {
        age_s: u64,
        /// Whether its wallet has changed since it started. A baker reads its keys only once.
        has_stale_keys: bool,
        /// Whether its wallet points at a loopback address, although its container has a network of
        /// its own.
        is_cut_off: bool,
    },
}

/// What the cluster has signed with one of the baker's keys.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Signatures {
    ForThisHost {
        age_s: u64,
    },
    /// It has signed for this host, where another baker could have made the request.
    ForEitherBaker {
        age_s: u64,
    },
    /// It is signing, but no node remembers doing so for this host. Nodes forget that when they
    /// restart.
    Elsewhere,
    /// The key used to attest, but has stopped.
    Lapsed,
    /// The key has no rights in this cycle, or has never attested and so may have none yet. The
    /// cluster itself reports missed attestations.
    NothingDue,
}

/// If a baker's keys have different verdicts, the first one in this order applies.
///
/// `Connected` precedes the waiting verdicts because one key's signature shows that the baker
/// reaches the cluster, while its other keys may just have had no rights. `NeedsRestart` precedes
/// `Connected` because the key without a signature may be one that the baker hasn't loaded.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Verdict {
    Stopped,
    NeedsRestart,
    Connected {
        age_s: u64,
    },
    /// The cluster has signed for this host, but nothing ties that to a running baker.
    Unattributed {
        age_s: u64,
    },
    /// The cluster has signed for this host, but no running baker was found.
    NotRunning {
        age_s: u64,
    },
    /// The baker's container can't reach the load balancer.
    CutOff,
    /// No baker was found here, and the cluster appears to be signing for another host.
    BakesElsewhere,
    /// No baker was found here, and the cluster hasn't recently signed for this host.
    WaitingForBaker,
    /// The baker is running, but no signature is recent enough to count.
    WaitingForRequest,
    /// The baker has run for long enough that it should have attested.
    Overdue,
    /// None of the baker's keys is an active consensus key yet.
    WaitingForActivation,
}

/// `keys` has an entry for each of the baker's active consensus keys.
pub(crate) fn judge(baker: BakerState, keys: &[Signatures]) -> Verdict {
    let verdicts = keys.iter().map(|signatures| judge_key(baker, *signatures));
    if let Some(verdict) = verdicts.min() {
        return verdict;
    }

    // No key is expected to attest yet, but a stopped, cut-off or stale baker still needs fixing.
    let verdict = judge_key(baker, Signatures::NothingDue);
    if matches!(
        verdict,
        Verdict::WaitingForBaker | Verdict::WaitingForRequest
    ) {
        return Verdict::WaitingForActivation;
    }
    verdict
}

/// Judges a baker by one key. The tests go from the strongest evidence to the weakest.
///
/// A signature that only this process can have requested comes first, because it disproves what we
/// infer from its wallet and container. Those inferences come next, so that a signature that may be
/// another baker's can't hide a broken one. The remaining cases say why there is no proof. Only
/// `Lapsed` can become `Overdue`, because the other cases have innocent explanations.
fn judge_key(baker: BakerState, signatures: Signatures) -> Verdict {
    let age_s_max = match baker {
        BakerState::Stopped => return Verdict::Stopped,
        // An earlier process may have used a different wallet.
        BakerState::Running { age_s, .. } => age_s.min(AGE_S_MAX),
        BakerState::NotFound => AGE_S_MAX,
    };

    if let BakerState::Running {
        is_cut_off,
        has_stale_keys,
        ..
    } = baker
    {
        if let Signatures::ForThisHost { age_s } = signatures
            && age_s <= age_s_max
        {
            return Verdict::Connected { age_s };
        }
        if is_cut_off {
            return Verdict::CutOff;
        }
        if has_stale_keys {
            return Verdict::NeedsRestart;
        }
    }

    match (signatures, baker) {
        (Signatures::ForThisHost { age_s }, BakerState::NotFound) if age_s <= age_s_max => {
            Verdict::NotRunning { age_s }
        }
        (Signatures::ForThisHost { age_s } | Signatures::ForEitherBaker { age_s }, _)
            if age_s <= age_s_max =>
        {
            Verdict::Unattributed { age_s }
        }
        (Signatures::Elsewhere, BakerState::NotFound) => Verdict::BakesElsewhere,
        (_, BakerState::NotFound) => Verdict::WaitingForBaker,
        (Signatures::Lapsed, BakerState::Running { age_s, .. }) if age_s > AGE_S_MAX => {
            Verdict::Overdue
        }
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
                Verdict::NotRunning { age_s: 5 },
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
                Signatures::NothingDue,
                Verdict::NeedsRestart,
            ),
            (
                running(60, false, true),
                Signatures::NothingDue,
                Verdict::CutOff,
            ),
            (
                running(60, false, false),
                Signatures::Lapsed,
                Verdict::WaitingForRequest,
            ),
            (
                running(601, false, false),
                Signatures::Lapsed,
                Verdict::Overdue,
            ),
            (
                running(9000, false, false),
                Signatures::NothingDue,
                Verdict::WaitingForRequest,
            ),
            (
                running(9000, false, false),
                Signatures::Elsewhere,
                Verdict::WaitingForRequest,
            ),
            (
                running(60, true, false),
                Signatures::Elsewhere,
                Verdict::NeedsRestart,
            ),
            (
                BakerState::NotFound,
                Signatures::Elsewhere,
                Verdict::BakesElsewhere,
            ),
            (
                BakerState::NotFound,
                Signatures::NothingDue,
                Verdict::WaitingForBaker,
            ),
        ] {
            assert_eq!(
                judge(baker, &[signatures]),
                expected,
                "{baker:?} {signatures:?}"
            );
        }

        assert_eq!(
            judge(running(60, false, false), &[]),
            Verdict::WaitingForActivation
        );
        let one_of_two = [signed(5), Signatures::NothingDue];
        assert_eq!(
            judge(running(60, true, false), &one_of_two),
            Verdict::NeedsRestart
        );
        assert_eq!(
            judge(running(60, false, false), &one_of_two),
            Verdict::Connected { age_s: 5 }
        );
    }

    #[test]
    fn two_bakers_cannot_share_a_signature_as_evidence() {
        for (has_stale_keys, expected) in [
            (true, Verdict::NeedsRestart),
            (false, Verdict::Unattributed { age_s: 5 }),
        ] {
            let baker = BakerState::Running {
                age_s: 60,
                has_stale_keys,
                is_cut_off: false,
            };
            assert_eq!(
                judge(baker, &[Signatures::ForEitherBaker { age_s: 5 }]),
                expected
            );
        }
    }
}
