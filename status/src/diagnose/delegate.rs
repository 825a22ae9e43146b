//! Checks that the cluster can do what the chain expects of a delegate, now and in future cycles.
//!
//! A delegate registers its consensus and companion keys on the chain. Such a key is *pending*
//! until the cycle in which it becomes active.

use std::collections::BTreeMap;

use rules::cost::Permission;
use rules::state::{Chains, KeyRole, Policy};
use tezos::message::is_known_protocol;
use tezos::{ChainId, OperationName, PublicKeyHash};

use super::migration::{IF_KEYS_ARE_NEW, phase};
use crate::phrasing::{capitalize, duration};
use crate::{
    BLOCK_TIME_S, Code, DelegateKey, Facts, KeyView, Phase, Problem, Rival, Severity, Verdict,
    manual,
};

/// Reports the other keys that this key's delegate needs and the cluster can't use.
pub(super) fn diagnose_needed_keys(facts: &Facts, key: KeyView<'_>) -> Vec<Problem> {
    let Some((delegate, chain)) = key.registration().zip(key.chain) else {
        return Vec::new();
    };

    // A manager key that is only here for voting doesn't imply that its delegate bakes here.
    let is_in_use = key.is_expected_to_bake()
        || key.activation().is_some()
        || key.last_attestation_age_s().is_some();
    if !is_in_use || !key.enabled || key.policy.kinds.is_empty() {
        return Vec::new();
    }

    let enrolled = |hash| {
        facts
            .enrolled
            .get(&hash)
            .map(|key| (key.enabled, &key.policy))
    };
    diagnose_registered_keys(
        delegate.address,
        &delegate.keys,
        phase(facts, delegate),
        chain,
        enrolled,
        &facts.rivals,
    )
}

/// Reports each of a delegate's registered `keys` that can't sign on `chain`.
///
/// `enrolled` looks up whether a key is enabled, and its policy.
pub fn diagnose_registered_keys<'a>(
    manager: PublicKeyHash,
    keys: &[DelegateKey],
    phase: Phase,
    chain: ChainId,
    enrolled: impl Fn(PublicKeyHash) -> Option<(bool, &'a Policy)>,
    rivals: &[Rival],
) -> Vec<Problem> {
    // This is how a baker leaves. If it really misses levels, that is a problem of its own.
    let bakes_elsewhere = keys.iter().any(|key| {
        key.pending.is_none() && key.role != KeyRole::Companion && enrolled(key.hash).is_none()
    });

    keys.iter()
        .filter(|key| key.pending.is_some() || !phase.is_waiting())
        .filter_map(|key| {
            let mut problem = needed_key(key, manager, phase, chain, enrolled(key.hash), rivals)?;
            if bakes_elsewhere {
                problem.severity = Severity::Soon;
            }
            Some(problem.with_delegate(manager))
        })
        .collect()
}

fn needed_key(
    key: &DelegateKey,
    manager: PublicKeyHash,
    phase: Phase,
    chain: ChainId,
    enrollment: Option<(bool, &Policy)>,
    rivals: &[Rival],
) -> Option<Problem> {
    const IF_SAFE: &str = "If no other signer has it, run";

    let hash = key.hash;
    let (severity, subject) = match key.pending {
        None => (Severity::Now, format!("Your baker {manager}")),
        Some(cycle) => (
            Severity::Soon,
            format!("From cycle {cycle} on, your baker {manager}"),
        ),
    };
    let problem = |state: &str| {
        let diagnosis = format!("{subject} needs {hash}, which {state}");
        Problem::new(Code::KeyNeeded, severity, diagnosis).with_key(hash)
    };

    // These verdicts mean that the key is enabled only in another cluster. Enabling it here too
    // could lead to double signing, so don't suggest that.
    let rival = rivals
        .iter()
        .find(|rival| rival.key == hash && rival.verdict <= Verdict::Elsewhere);
    if let Some(rival) = rival {
        let fix = format!("{}.", capitalize(&rival.to_string()));
        return Some(problem("is not enabled here").with_fix(fix));
    }

    let Some((is_enabled, policy)) = enrollment else {
        if hash == manager {
            return Some(problem("is not enrolled").with_fix(format!(
                "That is your manager key, so leave it in its own signer, and keep that running. \
                 To bake with this cluster, register new keys (see {}). If you are migrating away \
                 from it, disable its keys once they are neither active nor pending.",
                manual::page("key-rotation")
            )));
        }
        if phase == Phase::Unknown {
            return Some(problem("is not enrolled").with_fix(format!(
                "{IF_KEYS_ARE_NEW} If they are retired, make sure that no other signer has this \
                 key, and run `quorate key add`."
            )));
        }

        let fix = "If you are migrating away from this cluster, disable the old key here \
             afterward. Otherwise, make sure that no other signer has the new key, and run";
        return Some(problem("is not enrolled").with_command(fix, "quorate key add"));
    };
    if !is_enabled {
        return Some(
            problem("is disabled").with_command(IF_SAFE, format!("quorate key enable {hash}")),
        );
    }

    let Chains::Listed(listed) = &policy.chains else {
        return None;
    };
    if listed.contains_key(&chain) {
        return None;
    }

    let command = format!("quorate key edit {hash} --add-chain {chain}=LEVEL");
    Some(problem(&format!("is not allowed to sign on {chain}")).with_command(IF_SAFE, command))
}

pub(super) fn deactivated(facts: &Facts, key: KeyView<'_>) -> Option<Problem> {
    let address = key
        .registration()
        .filter(|delegate| delegate.is_deactivated)?
        .address;

    let diagnosis =
        format!("The chain has deactivated your baker {address}, so it receives no new rights");
    let problem = Problem::new(Code::Deactivated, Severity::Now, diagnosis);
    let register = format!("octez-client --base-dir WALLET register key {address} as delegate");

    // Registering is a delegation to oneself, which our own policy may refuse.
    let would_refuse = facts.enrolled.get(&address).is_some_and(|manager| {
        manager.enabled
            && !manager
                .policy
                .operations
                .contains(&OperationName::Delegation)
    });
    if !would_refuse {
        let fix = "To reactivate it, run this with the wallet that holds its manager key";
        return Some(problem.with_command(fix, register));
    }

    let abuse = Permission::Operation(OperationName::Delegation)
        .risk()
        .abuse;
    let fix = format!(
        "On a node, allow the reactivation with `quorate key edit {address} --add-operation \
         delegation`, and revoke it afterward with `--remove-operation`, because it lets an \
         attacker {abuse}. In between, run this on the baker host"
    );
    Some(problem.with_command(fix, register))
}

/// This is as serious as a pending key that isn't enrolled, which is what it probably hides. If several
/// bakers have it, the fault is octez-node's, and alerts once.
pub(super) fn unreadable_keys(keys: &[KeyView<'_>]) -> Option<Problem> {
    let errors: BTreeMap<_, _> = keys
        .iter()
        .filter(|key| key.enabled)
        .filter_map(|key| key.delegate())
        .filter_map(|baker| Some((baker.address(), baker.keys_error.as_ref()?)))
        .collect();
    let (&baker, error) = errors.first_key_value()?;

    let problem = |diagnosis: String| {
        Problem::new(Code::NotWatched, Severity::Soon, diagnosis)
            .with_aspect("keys")
            .with_fix(format!("The last attempt failed: {error}."))
    };
    if errors.len() > 1 {
        let count = errors.len();
        return Some(problem(format!(
            "Quorate cannot tell which keys {count} of your bakers need"
        )));
    }
    let diagnosis = format!("Quorate cannot tell which keys your baker {baker} needs");
    Some(problem(diagnosis).with_delegate(baker))
}

pub(super) fn unknown_protocol(facts: &Facts) -> Option<Problem> {
    let chain = facts.chain.as_ref()?;
    let (protocol, first) = chain.upcoming_protocol.as_ref()?;
    if is_known_protocol(protocol) || !facts.enabled_keys().any(KeyView::is_on_monitored_chain) {
        return None;
    }

    let (head, _) = chain.head;
    let levels_left = first.get().saturating_sub(head.get());
    let time_left = duration(u64::from(levels_left).saturating_mul(BLOCK_TIME_S));

    let diagnosis = format!(
        "Protocol {protocol:.8} activates at level {first}, in about {time_left}, and \
             this version of Quorate does not recognize it"
    );
    Some(
        Problem::new(Code::NewProtocol, Severity::Soon, diagnosis).with_fix(
            "Signing will stop if the protocol changes the message format. Upgrade \
                 Quorate before then, one node at a time.",
        ),
    )
}

pub(super) fn cannot_vote(facts: &Facts, key: KeyView<'_>) -> Option<Problem> {
    // Most hardware signers can't sign operations, whatever the policy allows.
    if !key.enabled || facts.is_in_device(&key.hash) {
        return None;
    }

    let command = voting_command(key.hash, &key.policy)?;
    let diagnosis = format!("Your baker {} cannot vote", key.hash);
    Some(
        Problem::new(Code::CannotVote, Severity::Little, diagnosis)
            .with_command("To allow voting, run", command)
            .with_delegate(key.hash),
    )
}

/// Returns the command that lets a manager key vote, unless it already can.
///
/// Operators keep these permissions, so none of them may [cost](rules::cost) anything.
pub fn voting_command(key: PublicKeyHash, policy: &Policy) -> Option<String> {
    let can_vote = policy.operations.contains(&OperationName::Ballot) && !policy.ballots.is_empty();
    if policy.role != KeyRole::Baker || can_vote {
        return None;
    }

    Some(format!(
        "quorate key edit {key} --add-operation ballot,proposals --add-ballot yay,nay,pass"
    ))
}
