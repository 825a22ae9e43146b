//! Diagnoses keys that are also in use outside this cluster, which risks double signing.
//!
//! A *proof* is another signer's signature, which made this cluster disable the key. It was either
//! found in the mempool or `shown_by` a competing cluster's node.

use tezos::PublicKeyHash;

use crate::indexed_facts::IndexedFacts;
use crate::phrasing::{capitalize, duration};
use crate::rivals::KEEP_ONE_CLUSTER;
use crate::{
    Code, Facts, KeyView, LookBackObstacle, OtherSignerProof, Problem, Rival, Severity, Verdict,
    manual,
};

pub(super) fn diagnose(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> Option<Problem> {
    if let Some((proof, age_s)) = &key.other_signer {
        return Some(proof_problem(facts, key, proof, *age_s));
    }
    let baker = key.delegate()?;
    if baker.denunciations == 0 {
        return None;
    }

    let diagnosis = format!(
        "Your baker {} was denounced for double signing",
        baker.address()
    );
    Some(
        Problem::new(Code::Denounced, Severity::Stake, diagnosis)
            .with_fix("Find the other signer now, and switch it off.")
            .with_delegate(baker.address())
            .with_key(facts.main_key(baker.address()).unwrap_or(key.hash)),
    )
}

/// Returns whether this cluster has no enabled key, and a competing cluster has taken its place.
///
/// The competitor must claim one of our keys, or it could be an unrelated cluster. With nothing
/// enrolled, there is no key to compare, so any competitor counts.
pub(super) fn is_superseded(facts: &Facts) -> bool {
    facts.enabled_keys().next().is_none()
        && facts
            .rivals
            .iter()
            .any(|rival| facts.enrolled.is_empty() || facts.enrolled.contains_key(&rival.key))
}

pub(super) fn rival_problem(rival: &Rival, severity: Severity) -> Problem {
    Problem::new(Code::Rival, severity, capitalize(&rival.diagnosis()))
        .with_fix(format!("{}.", rival.fix()))
        .with_key(rival.key)
}

fn proof_problem(facts: &Facts, key: KeyView<'_>, proof: &OtherSignerProof, age_s: u64) -> Problem {
    let hash = key.hash;
    if key.enabled {
        return still_enabled(key, proof, age_s);
    }

    let disabled_because = |reason| {
        let diagnosis = format!("{hash} is disabled because {reason}");
        Problem::new(Code::OtherSigner, Severity::Stake, diagnosis).with_key(hash)
    };

    // Never suggest enabling the key while the other cluster is known to be running.
    let running = facts
        .rivals
        .iter()
        .find(|rival| rival.key == hash && rival.verdict == Verdict::Elsewhere);
    if let Some(rival) = running {
        return disabled_because(rival.diagnosis()).with_fix(format!("{}.", rival.fix()));
    }

    let level = proof.level;
    let enable = format!("quorate key enable {hash}");
    if let Some(address) = &proof.shown_by {
        let reason = format!(
            "the cluster at {} signed level {level} with it",
            address.without_default_port()
        );
        return disabled_because(reason)
            .with_command(format!("{KEEP_ONE_CLUSTER}, then run"), enable);
    }

    let reason = format!(
        "another signer used it at level {level}, {} ago",
        duration(age_s)
    );
    disabled_because(reason)
        .with_command("Shut down the other signer permanently, then run", enable)
}

/// The command that disables the key has either not been committed yet, or has been lost.
fn still_enabled(key: KeyView<'_>, proof: &OtherSignerProof, age_s: u64) -> Problem {
    let hash = key.hash;
    let diagnosis = format!(
        "{hash} is enabled, although another signer used it at level {}, {} ago",
        proof.level,
        duration(age_s)
    );
    Problem::new(Code::OtherSigner, Severity::Stake, diagnosis)
        .with_key(hash)
        .with_command(
            "Quorate's own attempt to disable it has failed or was undone. Stop signing until that \
             signer is off for good",
            format!("quorate key disable {hash}"),
        )
}

/// Reports a key whose blocks the look-back hasn't cleared.
pub(super) fn withheld_blocks(
    leader: &str,
    key: PublicKeyHash,
    obstacle: &LookBackObstacle,
) -> Problem {
    let diagnosis =
        format!("Quorate is withholding blocks for {key} after a gap, because {obstacle}");
    let problem = Problem::new(Code::BlocksWithheld, Severity::Now, diagnosis).with_key(key);
    let section = manual::section("troubleshooting", "Blocks are withheld after a gap");
    match obstacle {
        LookBackObstacle::OctezNode { .. } => problem.with_command(
            format!(
                "Attestations are still signed, and blocks resume once any node with the keys can \
                 read the chain. Check that octez-node is running and synced, and that its access \
                 list allows the RPC for a block's operations. If it has lost the blocks for good, \
                 the key will pause once; see {section}. You can switch to another octez-node by \
                 running this on {leader}, or on any other node with the keys, which then takes \
                 over within a minute"
            ),
            "quorate setup --octez-node ADDRESS",
        ),
        LookBackObstacle::OtherSigner { .. } => problem.with_fix(format!(
            "Stop that signer now, or you could be slashed. Then see {section}."
        )),
    }
}
