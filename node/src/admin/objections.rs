//! Explains to the operator why a change to a key isn't safe, and what to do instead. The node and
//! the CLI share these texts, because either can be the one that refuses.

use rules::change::{Head, OBSERVATION_LEVELS, Objection};
use status::BLOCK_TIME_S;
use status::phrasing::{duration, finish_recovery_advice};
use tezos::PublicKeyHash;

const CONFIRM: &str = "run this command in a terminal without --yes instead, and confirm the warning \
    (or add --override-stop this once)";

/// Returns the error for a change that is refused.
pub fn refusal(key: PublicKeyHash, objection: Objection) -> String {
    let diagnosis = diagnosis(key, objection);
    format!("refused: {diagnosis}.\n{}", fix(key, objection))
}

/// Says what is wrong with the change, without final punctuation.
pub fn diagnosis(key: PublicKeyHash, objection: Objection) -> String {
    match objection {
        Objection::NoPreflight => {
            format!("this lets {key} sign more, but the key has not passed the preflight check")
        }
        Objection::StoppedByMonitor => format!(
            "this would enable {key}, which Quorate disabled because another signer was using it. \
             You can be slashed if that signer runs again"
        ),
        Objection::StoppedByOperator => format!(
            "this would enable {key}, which was disabled as a safety stop. You can be slashed if \
             another signer is using the key"
        ),
        Objection::StoppedForUnknownReason => format!(
            "this would enable {key}, which is under a safety stop whose reason is unknown. You can \
             be slashed if another signer is using the key"
        ),
        Objection::UnfinishedRecovery => format!(
            "the recovery of {key} was interrupted, so it has no policy yet, and is under a safety \
             stop. You can be slashed if another signer is using the key"
        ),
        Objection::UnconfirmedHandover => format!(
            "this would enable {key}, which was disabled as a safety stop. The imported watermarks \
             are newer, but octez-node has not confirmed that another signer attested near their \
             level. A baker's file also records the requests that Quorate refused"
        ),
        Objection::StillAttesting { chain, level } => format!(
            "this lets {key} sign, but its other signer seems to be running: it has recently \
             attested level {level} on {chain}"
        ),
        Objection::ChainUnreadable { chain } => format!(
            "this lets {key} sign without an observation period, and the last blocks of {chain} \
             could not be checked for another signer"
        ),
        Objection::StillClaimed => {
            format!("this would enable {key}, but another cluster says that it is still using it")
        }
        Objection::SignedElsewhere { chain, level } => format!(
            "another signer has used {key} at level {level} on {chain}, and this would let \
             Quorate sign that level again"
        ),
        Objection::LoweredIntoPast {
            chain,
            head: Head::Current(head),
        } => format!(
            "{chain} is at level {head}, and another signer may have used {key} up to that level"
        ),
        Objection::LoweredIntoPast { chain, .. } => {
            format!("cannot verify that the new first level of {key} is above the head of {chain}")
        }
        Objection::FarAhead { chain, level, head } => {
            let levels = u64::from(level.get().saturating_sub(head.get()));
            format!(
                "{chain} is at level {head}, so closing the levels up to {level} blocks {key} for \
                 about {} (at {BLOCK_TIME_S} seconds per level), and cannot be undone",
                duration(levels.saturating_mul(BLOCK_TIME_S))
            )
        }
    }
}

fn fix(key: PublicKeyHash, objection: Objection) -> String {
    match objection {
        Objection::NoPreflight => "Run the command again.".to_owned(),
        Objection::UnfinishedRecovery => finish_recovery_advice(key),
        Objection::StoppedByMonitor
        | Objection::StoppedByOperator
        | Objection::StoppedForUnknownReason => format!(
            "Once every other signer is off for good, run `quorate key enable {key}`. If you are \
             importing that signer's watermarks, {CONFIRM}.\n\
             To leave the key disabled, take it out of your script (in a keys file, set \
             `enabled = false`)."
        ),
        Objection::UnconfirmedHandover => format!(
            "If octez-node is unavailable, try again once it is back. If you are sure that every \
             other signer is off for good, {CONFIRM}."
        ),
        Objection::StillAttesting { .. } => "Stop that signer permanently, and run this command again. If \
            it imports watermarks, use the final ones.".to_owned(),
        Objection::ChainUnreadable { .. } => "Try again once the octez-node is synced, or switch to another \
            one with `quorate setup --octez-node ADDRESS`.".to_owned(),
        Objection::StillClaimed => format!(
            "Disable the key in that cluster, and use its final watermarks. If you are sure that \
             the claim in `quorate status` is false, run `quorate key enable {key}`."
        ),
        Objection::SignedElsewhere { .. } => format!(
            "Stop that signer permanently. Then use its final watermarks, or start \
             {OBSERVATION_LEVELS} levels above the chain head, as `--head` does."
        ),
        Objection::LoweredIntoPast {
            head: Head::Current(head),
            ..
        } => format!("Choose a first level above {head}."),
        Objection::LoweredIntoPast { .. } => "Try again when the octez-node is synced.".to_owned(),
        Objection::FarAhead { .. } => {
            "Check the level for a typo. If it is correct, add --allow-far-ahead (in a recovery, to \
             `quorate cluster recover`).".to_owned()
        }
    }
}
