//! Finds the keys that lose rewards. Each kind of message is checked separately.

use std::collections::BTreeSet;

use rules::state::{Chains, KeyRole, Policy};
use tezos::message::is_known_protocol;
use tezos::{ChainId, Kind, Level, OperationName, PublicKeyHash};

use super::nodes::can_sign;
use crate::words::{capital, count, duration};
use crate::{
    BakerKey, Code, Cost, Facts, Fault, KeyFacts, LEVEL_S, Problem, Reason, Rival, Unsigned,
    Verdict,
};

/// A baker that is on needs a signature within this number of minutes, unless it had no turn.
const QUIET_MINUTES: u64 = 5;
/// A refusal counts for this number of minutes, unless a signature follows. That is long enough for a phone to ring.
const REFUSED_MINUTES: u64 = 10;
/// The number of misses or refusals in a row that counts as a problem.
const FEW: u32 = 3;
/// The number of misses that stops the heartbeats. The end of an outage leaves fewer.
const MANY: u32 = 15;

/// The keys in `found` have a cause already.
pub(super) fn diagnose(facts: &Facts, found: &[PublicKeyHash]) -> Vec<Problem> {
    let keys = || {
        facts
            .enrolled
            .values()
            .filter(|key| !found.contains(&key.hash))
    };
    if !facts.enrolled.values().any(|key| key.enabled) {
        return Vec::from_iter(found.is_empty().then(|| no_key(facts)));
    }
    // The state of a node that stores nothing is old, so its keys would look silent.
    if facts.own().is_some_and(|own| own.facts.stuck.is_some()) {
        return Vec::new();
    }
    let mut all: Vec<_> = keys()
        .filter_map(|key| Some(cause(facts, key)?.about(key.hash)))
        .collect();
    let explained: BTreeSet<_> = all.iter().filter_map(|problem| problem.key).collect();
    let enrolled = |hash| facts.enrolled.get(&hash).map(|it| (it.enabled, &it.policy));
    // A manager key that only votes says nothing about where its baker signs.
    let in_use = keys().filter(|key| {
        key.bakes() || key.pending().is_some() || key.signed.contains_key(&Kind::Attestation)
    });
    let bakers = in_use
        .filter(|key| key.enabled && !key.policy.kinds.is_empty())
        .filter_map(|key| key.baker.as_ref().zip(key.chain));
    let needed =
        bakers.flat_map(|(baker, chain)| needed_keys(&baker.keys, chain, enrolled, &facts.rivals));
    let needed: Vec<_> = needed
        .filter(|it| it.key.is_some_and(|key| !found.contains(&key)))
        .collect();
    let is_needed = |key| needed.iter().any(|problem| problem.key == key);
    let unknown = facts
        .unsigned()
        .filter(|it| it.generation.is_none() && !is_needed(Some(it.asked)));
    let unknown = unknown.filter(|it| facts.rivals.iter().all(|rival| rival.key != it.asked));
    all.retain(|problem| !is_needed(problem.key));
    all.extend(unknown.filter_map(|it| refused(facts, it)));
    all.extend(needed);
    let is_unused = |key: &KeyFacts| {
        key.signed.is_empty()
            && !explained.contains(&key.hash)
            && activation_notice(facts, key).is_none()
    };
    if all.is_empty()
        && keys().all(|key| !key.enabled || is_unused(key))
        && keys().any(KeyFacts::bakes)
    {
        let problem = Problem::new(
            Code::NotAsked,
            Cost::Little,
            "Your baker has not asked for a signature yet",
        );
        all.push(problem.run(
            "Check that it runs and uses this cluster. On its machine, run",
            "quorate check",
        ));
    }
    all.extend(keys().find_map(new_protocol));
    // Most devices sign no operations.
    all.extend(
        keys()
            .filter(|key| key.enabled && !facts.is_in_device(&key.hash))
            .filter_map(|key| {
                let command = voting_command(key.hash, &key.policy)?;
                let problem = Problem::new(
                    Code::CannotVote,
                    Cost::Little,
                    format!("Your baker {} cannot vote", key.hash),
                );
                Some(problem.run("To allow that and staking, run", command))
            }),
    );
    all
}

fn no_key(facts: &Facts) -> Problem {
    let problem = Problem::new(Code::NoKey, Cost::Now, "No key is enrolled");
    match facts
        .enrolled
        .values()
        .min_by_key(|key| key.signed_s().unwrap_or(u64::MAX))
    {
        Some(key) => disabled(key.hash, Cost::Now),
        None if facts.connect.is_some() => problem.run(
            "To continue the setup, run on the first machine",
            "quorate setup",
        ),
        None => problem.run(
            "For the keys of a lost cluster, see `quorate cluster recover --help`. Otherwise run",
            "quorate key add",
        ),
    }
}

fn disabled(key: PublicKeyHash, cost: Cost) -> Problem {
    let problem = Problem::new(Code::KeyDisabled, cost, format!("{key} is disabled")).about(key);
    problem.run(
        "If no other signer has it, run",
        format!("quorate key enable {key}"),
    )
}

/// Returns the first reason why a key loses rewards.
fn cause(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    let hash = key.hash;
    let requests = facts.unsigned().filter(|it| it.asked == hash);
    let refused = requests
        .filter_map(|it| refused(facts, it))
        .min_by_key(|problem| (problem.cost, problem.code));
    if !key.enabled {
        let is_asked = refused.is_some_and(|problem| problem.stops_baking());
        let was_used = key
            .signed_s()
            .is_some_and(|age_s| age_s < facts.minutes(60));
        // Nobody asks the chain about a disabled key, so what it has said may be old.
        let is_replaced = key.baker.as_ref().is_some_and(|baker| {
            let is_its = |other: &&KeyFacts| {
                other.bakes()
                    && other
                        .baker
                        .as_ref()
                        .is_some_and(|it| it.address == baker.address)
            };
            let mut ages = facts
                .enrolled
                .values()
                .filter(is_its)
                .filter_map(|it| it.signed.get(&Kind::Attestation));
            !baker.signs_with(hash) || ages.any(|(_, age_s)| Some(*age_s) < key.signed_s())
        });
        let has_moved = facts.rivals.iter().any(|rival| rival.key == hash);
        let problem = disabled(hash, if is_asked { Cost::Now } else { Cost::Later });
        return ((is_asked || was_used && !is_replaced) && !has_moved).then_some(problem);
    }
    if !can_sign(facts, hash) {
        let problem = Problem::new(
            Code::KeyMissing,
            Cost::Now,
            format!("No node can sign with {hash}"),
        );
        let says = facts.answering().filter_map(|node| {
            let fault = node
                .facts
                .note
                .faults
                .iter()
                .find(|fault| matches!(fault, Fault::Keystore { .. }))?;
            Some(format!("{} says: {fault}", node.name))
        });
        return Some(match says.reduce(|all, one| format!("{all}. {one}")) {
            Some(says) => problem.next(says),
            None if facts.voters().all(|node| node.votes_only) => problem.run(
                "All nodes only vote. Start the signer of a device on one of them, as devices.md says, and run there",
                "quorate setup --signer ADDRESS",
            ),
            None => problem.run("To see why, run", "quorate key check"),
        });
    }
    if let Some(baker) = key.baker.as_ref().filter(|baker| baker.is_deactivated) {
        let what = format!(
            "The chain has deactivated your baker {}, so it gets no rights",
            baker.address
        );
        let command = format!(
            "octez-client --base-dir WALLET --endpoint OCTEZ_NODE register key {} as delegate",
            baker.address
        );
        return Some(
            Problem::new(Code::Deactivated, Cost::Now, what)
                .run("Where its manager key is, run", command),
        );
    }
    if key.policy.role == KeyRole::Companion
        && !facts
            .enrolled
            .values()
            .any(|it| it.enabled && it.policy.role != key.policy.role)
    {
        let what = format!("{hash} is a companion key, and its consensus key is not enabled");
        return Some(
            Problem::new(Code::NoKey, Cost::Now, what)
                .run("To see your keys, run", "quorate key list"),
        );
    }
    refused
        .into_iter()
        .chain(missing(facts, key))
        .min_by_key(|problem| problem.cost)
}

/// Judges the requests of one kind that got no signature for one reason.
fn refused(facts: &Facts, unsigned: &Unsigned) -> Option<Problem> {
    let Unsigned {
        last,
        asked,
        kind,
        in_a_row,
        ..
    } = unsigned;
    use Reason::{BadAuthentication, ChainNotAllowed, NotAuthenticated, UnknownKey};
    // Such a request may be that of a stranger, or of a test. Then the key signs other things.
    let is_foreign = matches!(
        last.reason,
        UnknownKey | NotAuthenticated | BadAuthentication | ChainNotAllowed
    );
    let is_repeated = *in_a_row >= FEW.into();
    let is_many = is_repeated || *kind == Some(Kind::Block) && !is_foreign;
    let signed_s = facts
        .enrolled
        .get(asked)
        .zip(*kind)
        .and_then(|(key, kind)| match is_foreign {
            true => key.signed_s(),
            false => key.signed.get(&kind).map(|(_, age_s)| *age_s),
        });
    // A failure can come after its own grant, so only a later one mends it. The next block may be hours away.
    let is_failing = last.reason.is_failure() && is_repeated && *kind != Some(Kind::Block);
    // Both ages are rounded.
    let is_granted = signed_s.is_some_and(|signed_s| match is_failing {
        true => signed_s.saturating_add(2) < last.age_s,
        false => signed_s <= last.age_s.saturating_add(2),
    });
    let is_mended = *in_a_row == 0 || is_granted;
    let is_current = last.age_s < facts.minutes(1);
    let problem = |code, what| Problem::new(code, Cost::Now, what).about(*asked);
    let is_unread = last.reason == Reason::Malformed
        && match kind {
            // A new protocol may change only some messages of a kind.
            Some(_) => is_many && !is_mended || last.count >= FEW.into() && is_current,
            None => last.kind != "operation" && is_repeated && is_current,
        };
    Some(match (last.reason, kind) {
        // These have their own problem.
        (Reason::BelowFirstLevel | Reason::LostClusterSigns, _) => return None,
        _ if last.age_s >= facts.minutes(REFUSED_MINUTES) => return None,
        (Reason::Conflict, _) => problem(
            Code::Conflict,
            format!("Quorate has refused a second {} of {asked} for one level and round", last.kind),
        )
        .next(match facts.shared_keys.contains(asked) {
            true => format!(
                "It came from {}. This key is shared, so a hacked node could now sign both. Stop the second baker, or \
                 find out why yours has lost its files; see \"After a conflict\" in shared-key.md.",
                last.sender
            ),
            false => format!(
                "It came from {}. If your baker has just restarted, ignore this. Otherwise, stop the second baker \
                 until it has a separate request key; see two-bakers.md.",
                last.sender
            ),
        }),
        _ if is_unread => {
            let kind = kind.map_or("message", Kind::name);
            problem(Code::UnknownMessage, format!("Quorate cannot read the {kind}s of {asked}"))
                .next(capital(&last.text))
        }
        _ if is_mended => return None,
        (_, Some(kind)) if is_many => problem(Code::Refused, format!("The {kind}s of {asked} get no signature"))
            .next(format!("The last reply was: {}", last.text)),
        _ => Problem::new(Code::NotSigned, Cost::Little, format!("A request got no signature {last}")),
    })
}

/// Returns the seconds since a key has attested. One that never has may only make blocks.
fn silent_s(key: &KeyFacts) -> Option<u64> {
    key.signed
        .get(&Kind::Attestation)
        .map(|(_, age_s)| *age_s)
        .or_else(|| key.signed_s())
}

/// Says that the baker asks for no attestations, or that the chain does not get them.
fn missing(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    let (hash, age_s) = (key.hash, silent_s(key).unwrap_or(key.enrolled_s));
    // The chain needs some levels to count the last attestation as missed.
    let had_turn = match key.missed {
        Some(_) => key
            .missed_s
            .is_some_and(|missed_s| missed_s.saturating_add(facts.minutes(1) / 4) < age_s),
        None => !key.signed.is_empty(),
    };
    // Without the chain: it had a turn at almost each of its last 30 levels.
    let last = key.attested.last().map_or(0, |level| level.get());
    let is_busy = key.missed.is_none()
        && key
            .attested
            .iter()
            .rev()
            .nth(26)
            .is_some_and(|it| it.get() > last.saturating_sub(30));
    let cost = match age_s {
        _ if !key.bakes() => return None,
        _ if had_turn && age_s >= facts.minutes(QUIET_MINUTES) => Cost::Now,
        _ if key.missing >= FEW && key.missed.is_some() => {
            let what = format!(
                "The chain has counted {} attestations of {hash} as missed lately, although Quorate signs",
                key.missing
            );
            return Some(Problem::new(Code::Missed, if key.missing >= MANY { Cost::Now } else { Cost::Later }, what).next(
                "Your baker asks too late, or not each time. Read its log, and check the clock and the peers of its octez-node.",
            ));
        }
        _ if age_s < facts.minutes(1) || activation_notice(facts, key).is_some() => return None,
        _ if is_busy || had_turn && key.missed.is_some() => Cost::Later,
        _ => return None,
    };
    let missed = if key.missed.is_some() {
        ", and the chain counts them as missed"
    } else {
        ""
    };
    let problem = Problem::new(
        Code::BakerSilent,
        cost,
        format!(
            "{hash} has signed no attestations for {}{missed}",
            duration(age_s)
        ),
    );
    Some(match activation_notice(facts, key) {
        Some(waits) => problem.next(format!("It {waits}.")),
        None => problem.run(
            "Check that your baker runs and uses this cluster, or disable a key that it no longer needs. On its machine, run",
            "quorate check",
        ),
    })
}

/// Says when a key begins to sign, if that is in the future.
pub(crate) fn activation_notice(facts: &Facts, key: &KeyFacts) -> Option<String> {
    /// The witness watches this number of levels before the first one. The head may be a minute old.
    const WATCHED: u32 = 40;
    /// No command leaves out this number of levels by default.
    const FAR: u32 = 200;
    if let Some(cycle) = key.pending().filter(|_| key.enabled) {
        return Some(format!("is active from cycle {cycle}"));
    }
    let first = key.first_level.filter(|_| key.enabled)?;
    let others = facts
        .enrolled
        .values()
        .filter(|it| it.chain == key.chain)
        .flat_map(|it| it.signed.values().copied());
    let early = facts
        .unsigned()
        .filter(|it| it.asked == key.hash && it.last.reason == Reason::BelowFirstLevel);
    let early = early.filter_map(|it| Some((*it.levels.last()?, it.last.age_s)));
    let Some((head, age_s)) = others.chain(early).chain(key.head).max() else {
        let is_new = matches!(key.policy.chains, Chains::Listed(_))
            && key.enrolled_s < facts.minutes(QUIET_MINUTES);
        return is_new.then(|| format!("signs from level {first}"));
    };
    let levels = first
        .get()
        .checked_sub(head.get())
        .filter(|levels| *levels > 0)?;
    let left_s = u64::from(levels)
        .saturating_mul(LEVEL_S)
        .saturating_sub(age_s);
    let more = match levels {
        ..=WATCHED
            if facts.not_watched.is_none() && key.policy.kinds.contains(&Kind::Preattestation) =>
        {
            "; no other signer seen so far"
        }
        FAR.. => "; if that level is wrong, lower it with `quorate key edit`",
        _ => "",
    };
    // Without an octez-node, the estimate is all that is known.
    (left_s > 0 || key.head.is_some()).then(|| {
        format!(
            "signs from level {first}, in about {}{more}",
            count(left_s.div_ceil(60).max(1), "minute")
        )
    })
}

/// Names the keys that the chain lists for a baker, and that cannot sign. `enrolled` returns whether a key is enabled,
/// and its policy.
pub fn needed_keys<'a>(
    keys: &[BakerKey],
    chain: ChainId,
    enrolled: impl Fn(PublicKeyHash) -> Option<(bool, &'a Policy)>,
    rivals: &[Rival],
) -> Vec<Problem> {
    let has = |is_pending| {
        keys.iter().any(|key| {
            key.pending.is_some() == is_pending && enrolled(key.hash).is_some_and(|it| it.0)
        })
    };
    // While the baker moves here, its old signer still has the active keys.
    let is_moving_in = has(true) && !has(false);
    let problems = keys.iter().filter(|key| key.pending.is_some() || !is_moving_in).filter_map(|key| {
        let hash = key.hash;
        let problem = |state: &str| {
            let (cost, who) = match key.pending {
                None => (Cost::Now, "Your baker".to_owned()),
                Some(cycle) => (Cost::Soon, format!("From cycle {cycle} on, your baker")),
            };
            Problem::new(Code::KeyNeeded, cost, format!("{who} needs {hash}, which {state}")).about(hash)
        };
        let rival = rivals.iter().find(|it| it.key == hash && it.verdict <= Verdict::Elsewhere);
        let run = "If no other signer has it, run";
        Some(match enrolled(hash) {
            _ if let Some(rival) = rival => {
                problem("is not enabled here").next(format!("{}.", capital(&rival.to_string())))
            }
            None => problem("is not enrolled").run(
                format!("If your baker moves away, disable its old key here when that is done. {run}"),
                "quorate key add",
            ),
            Some((false, _)) => problem("is disabled").run(run, format!("quorate key enable {hash}")),
            Some((_, Policy { chains: Chains::Listed(listed), .. })) if !listed.contains_key(&chain) => {
                // The option replaces the list.
                let others = listed
                    .iter()
                    .map(|(other, first)| format!("--chain {other}={first} "))
                    .collect::<Vec<_>>()
                    .concat();
                problem(&format!("may not sign on {chain}"))
                    .run(run, format!("quorate key edit {hash} {others}--chain {chain}=LEVEL"))
            }
            Some(_) => return None,
        })
    });
    problems.collect()
}

fn new_protocol(key: &KeyFacts) -> Option<Problem> {
    let (protocol, first) = key
        .adoption
        .as_ref()
        .filter(|(hash, _)| key.enabled && !is_known_protocol(hash))?;
    let levels = first
        .get()
        .saturating_sub(key.head.map_or(Level::ZERO, |(head, _)| head).get());
    let left = duration(u64::from(levels).saturating_mul(LEVEL_S));
    let what = format!(
        "The protocol {protocol:.8} starts at level {first}, in about {left}, and this version does not know it"
    );
    let next = "If it changes the messages, your baker gets no signatures. Install a new version of Quorate before, on one node after the other.";
    Some(Problem::new(Code::NewProtocol, Cost::Soon, what).next(next))
}

/// Returns the command that lets the manager key of a baker vote and stake, unless it may vote.
pub fn voting_command(key: PublicKeyHash, policy: &Policy) -> Option<String> {
    use OperationName::{
        Ballot, FinalizeUnstake, Proposals, SetDelegateParameters, Stake, Unstake,
    };
    let mut operations = policy.operations.clone();
    if policy.role != KeyRole::Baker || operations.contains(&Ballot) {
        return None;
    }
    operations.extend([
        Ballot,
        Proposals,
        Stake,
        Unstake,
        FinalizeUnstake,
        SetDelegateParameters,
    ]);
    let names: Vec<_> = operations.iter().map(ToString::to_string).collect();
    Some(format!(
        "quorate key edit {key} --operation {} --ballot yay,nay,pass",
        names.join(",")
    ))
}
