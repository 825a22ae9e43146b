//! Decides how each kind of command responds to each [hazard](Hazard). Nothing here performs I/O.

use super::Hazard;

/// The kind of command that is about to activate a key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum EntryPoint {
    /// `key enroll`, `key enable`, `key edit` and `key apply`, where the operator plans the
    /// handover.
    KeyCommand,
    /// `cluster recover`.
    ManualRecovery,
    /// `setup`, `recover` and `key add`, where the operator relies on Quorate to plan it.
    Guided,
    /// `setup` starting a stopped node, whose keys may or may not be enabled.
    Restart,
}

/// Whether anybody is there to read a warning and answer a question.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Operator {
    Present,
    /// The command runs with `--yes`, or without a terminal.
    Absent,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Response {
    Refuse,
    /// Continue only if the operator explicitly accepts this hazard.
    Confirm,
    Warn,
}

/// The first matching row applies, so the two `Restart` rows are exceptions to all the others.
#[expect(
    clippy::match_same_arms,
    reason = "each row of the table has its own reason"
)]
pub(super) const fn respond(
    hazard: &Hazard,
    entry_point: EntryPoint,
    operator: Operator,
) -> Response {
    use EntryPoint::{Guided, KeyCommand, ManualRecovery, Restart};
    use Response::{Confirm, Refuse, Warn};

    match (hazard, entry_point, operator) {
        // The old signer is meant to be running if this resumes a migration that hasn't enrolled
        // the key yet.
        (Hazard::OldSigner(_), Restart, Operator::Present) => Confirm,
        // A restart is never refused, because the finding may be harmless: a stopped node's keys
        // are inferred from its files, and we can't tell whether they are enabled.
        (_, Restart, _) => Warn,

        // Unlike the claims below, these come from our own probes of this machine, or of addresses
        // that the operator or the backup has named.
        (Hazard::OldSigner(_) | Hazard::OldNodeRunning(_), _, _) => Refuse,

        // A script may disable that signer afterward, as `quorate connect` does.
        (Hazard::DormantSigner(_), Guided, Operator::Present) => Confirm,
        (Hazard::DormantSigner(_), _, _) => Warn,

        // Any program can listen on a port that signers commonly use.
        (Hazard::UnknownListener(_), _, _) => Warn,

        // Anyone who can reach the peer port can make these claims, so they must not be able to
        // lock the operator out.
        (Hazard::CompetingCluster(_) | Hazard::ReportedRemoved(_), KeyCommand, _) => Warn,
        (Hazard::CompetingCluster(_) | Hazard::ReportedRemoved(_), _, Operator::Present) => Confirm,
        (Hazard::CompetingCluster(_) | Hazard::ReportedRemoved(_), _, Operator::Absent) => Refuse,

        // What these commands do about the chain depends on their effect, so the clearance's review
        // decides: without an observation period, it waits for the last blocks to be quiet.
        (Hazard::RecentSignature { .. }, KeyCommand, _) => Warn,
        (Hazard::RecentSignature { .. }, ManualRecovery | Guided, _) => Refuse,

        // A recovery accepts an explicit first level precisely so that it works without an
        // octez-node. For a key command, this gives the cause of the review's refusal.
        (
            Hazard::OctezNodeUnavailable(_) | Hazard::BlocksUnreadable(_),
            KeyCommand | ManualRecovery,
            _,
        ) => Warn,
        // A guided command derives the first level from the head, so it can't do without one.
        (Hazard::OctezNodeUnavailable(_), Guided, _) => Refuse,

        // The operator is about to be asked whether the old signer is off, and can take the warning
        // into account.
        (Hazard::BlocksUnreadable(_), Guided, Operator::Present) => Warn,
        (Hazard::BlocksUnreadable(_), Guided, Operator::Absent) => Refuse,
    }
}

#[cfg(test)]
mod tests {
    use rules::names::Address;
    use status::{Rival, Verdict};

    use super::Response::{Confirm, Refuse, Warn};
    use super::*;
    use crate::local::old_signer::NO_KEY;

    #[test]
    fn every_entry_point_has_the_documented_response_to_every_hazard_r42() {
        let rival = Rival {
            verdict: Verdict::Elsewhere,
            key: NO_KEY.parse().unwrap(),
            address: Address::default(),
        };
        let entry_points = [
            EntryPoint::KeyCommand,
            EntryPoint::ManualRecovery,
            EntryPoint::Guided,
        ];

        // The hazard, the responses with an operator present, and the responses without one.
        let table = [
            (Hazard::OldSigner(String::new()), [Refuse; 3], [Refuse; 3]),
            (
                Hazard::OldNodeRunning(String::new()),
                [Refuse; 3],
                [Refuse; 3],
            ),
            (
                Hazard::DormantSigner(String::new()),
                [Warn, Warn, Confirm],
                [Warn; 3],
            ),
            (Hazard::UnknownListener(String::new()), [Warn; 3], [Warn; 3]),
            (
                Hazard::CompetingCluster(rival),
                [Warn, Confirm, Confirm],
                [Warn, Refuse, Refuse],
            ),
            (
                Hazard::ReportedRemoved(Address::default()),
                [Warn, Confirm, Confirm],
                [Warn, Refuse, Refuse],
            ),
            (
                Hazard::RecentSignature {
                    key: NO_KEY.parse().unwrap(),
                    age_s: 6,
                },
                [Warn, Refuse, Refuse],
                [Warn, Refuse, Refuse],
            ),
            (
                Hazard::OctezNodeUnavailable(String::new()),
                [Warn, Warn, Refuse],
                [Warn, Warn, Refuse],
            ),
            (
                Hazard::BlocksUnreadable(String::new()),
                [Warn; 3],
                [Warn, Warn, Refuse],
            ),
        ];

        for (hazard, present, absent) in table {
            let responses =
                |operator| entry_points.map(|entry_point| respond(&hazard, entry_point, operator));
            assert_eq!(responses(Operator::Present), present, "{hazard:?}");
            assert_eq!(responses(Operator::Absent), absent, "{hazard:?}");
        }
    }

    #[test]
    fn a_restart_asks_about_an_old_signer_but_never_refuses_r42() {
        let old_signer = Hazard::OldSigner(String::new());
        assert_eq!(
            respond(&old_signer, EntryPoint::Restart, Operator::Present),
            Confirm
        );
        assert_eq!(
            respond(&old_signer, EntryPoint::Restart, Operator::Absent),
            Warn
        );
        assert_eq!(
            respond(
                &Hazard::UnknownListener(String::new()),
                EntryPoint::Restart,
                Operator::Present
            ),
            Warn
        );
    }
}
