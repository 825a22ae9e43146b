//! Checks that a baker has all of its keys, and that the cluster has signed for it.

use std::time::Duration;

use node::facts::RosterKey;
use rules::state::KeyRole;
use status::words::{and, duration};
use status::{BakerKey, Cost, Problem};

use super::findings::{Findings, found};
use crate::baker_host::client::Client;
use crate::baker_host::evidence::{AGE_S_MAX, BakerState, Signatures, Verdict, judge};
use crate::baker_host::frontend::Frontend;
use crate::baker_host::nodes::HostReports;
use crate::local::octez::Program;
use crate::local::process::Process;
use crate::local::wallets::Alias;

/// A start script can import keys and then `exec` the baker, whose process is then slightly older than its wallet.
const STARTUP: Duration = Duration::from_secs(60);

/// Reports whether the baker that uses `keys` is connected, and returns that too. Its wallet may be unknown.
pub(super) fn report(
    findings: &mut Findings,
    frontend: &Frontend,
    client: Option<&Client<'_>>,
    keys: &[&RosterKey],
    nodes: &HostReports,
) -> bool {
    let baker = client.and_then(|client| client.bakers.first());
    let name = baker.map_or_else(
        || "your baker".to_owned(),
        |baker| format!("your baker ({})", baker.name()),
    );
    let state = client.map_or(BakerState::NotFound, |client| state_of(client, frontend));
    let not_yet = |cost, why: String| found(cost, format!("Not connected yet: {why}"));

    if keys.is_empty() {
        findings.report([not_yet(
            Cost::Now,
            format!("the wallet of {name} requests none of the cluster's enabled keys"),
        )]);
        return false;
    }

    let evidence = Vec::from_iter(keys.iter().filter_map(|key| signatures(client, key, nodes)));
    let problem = match judge(state, &evidence) {
        Verdict::Connected { age_s } => {
            findings.notes.push(format!("Connected: the cluster signed for {name} {} ago.", duration(age_s)));
            findings.report(client.and_then(unloaded_pending_key));
            return true;
        }
        // The advice for a stopped baker depends on the other bakers, so `requests` reports it.
        Verdict::Stopped => return false,
        Verdict::CutOff => {
            not_yet(Cost::Now, format!("{name} can't reach this host's loopback address from its container"))
                .run("Choose an address of this host that the container can reach, and run", "quorate connect ADDRESS --listen IP:PORT")
        }
        Verdict::NeedsRestart => not_yet(Cost::Now, format!("{name} started before its wallet last changed"))
            .next("A baker reads its keys only at startup, so it may still be signing without Quorate. Restart it.\n\
                   If its start script imports the keys from Quorate, wait until each key has attested instead."),
        Verdict::Unverifiable => {
            found(Cost::Nothing, format!("The cluster is signing, but can't confirm that it signs for {name}"))
                .next("Nodes that run version 0.7.0 don't report which host they sign for. Upgrade them.")
        }
        Verdict::WaitingForActivation => {
            not_yet(Cost::Nothing, "none of the wallet's keys in Quorate is an active consensus key".to_owned())
                .run("Once one is active, run", "quorate check")
        }
        Verdict::WaitingForBaker => not_yet(
            findings.advisory(Cost::Now),
            "no baker was found, and the cluster hasn't signed for this host recently".to_owned(),
        )
        .run("Start your baker once its wallet uses Quorate. After its next attestation, run", "quorate check"),
        Verdict::BakesElsewhere => not_yet(Cost::Nothing, "no baker was found here, and the cluster signs for another host".to_owned())
            .next("That is normal if this host only votes or pays rewards."),
        Verdict::Overdue => not_yet(findings.advisory(Cost::Now), format!("the cluster hasn't signed for {name} in over {}", duration(AGE_S_MAX)))
            .next("Read the baker's log, and check its octez-node."),
        Verdict::WaitingForRequest => {
            let next = "That is normal until the key's first level and the baker's next attestation. If it lasts, read the\n\
                        baker's log. To look again, run";
            not_yet(Cost::Nothing, format!("the cluster hasn't signed for {name} recently"))
                .run(next, "quorate check")
        }
    };
    findings.report([problem]);
    false
}

/// Checks that the wallet and the baker's command line have every key that the delegate uses, or soon will.
pub(super) fn needed_keys(findings: &mut Findings, client: &Client<'_>, keys: &[&RosterKey]) {
    let dir = client.wallet.0.display();
    if let Some(problem) = client
        .bakers
        .first()
        .and_then(|baker| unnamed_keys(baker, client, keys))
    {
        // Without the chain's word, the missing key could just as well be a retired one.
        let is_needed = client
            .needed
            .iter()
            .any(|needed| Some(needed.hash) == problem.key);
        let cost = if is_needed || findings.is_connecting {
            problem.cost
        } else {
            Cost::Nothing
        };
        findings.report([Problem { cost, ..problem }]);
    }
    if client.needed.is_empty() {
        findings.notes.push(format!(
            "Not checked: whether {dir} has all of its baker's active and pending keys."
        ));
        return;
    }

    let missing = client
        .needed
        .iter()
        .filter(|key| !client.can_sign_with(key.hash))
        .map(|BakerKey { hash, pending, .. }| {
            let (cost, when) = match pending {
                Some(cycle) => (Cost::Soon, format!("from cycle {cycle} on")),
                None => (Cost::Now, "now".to_owned()),
            };
            found(
                cost,
                format!("The wallet {dir} lacks {hash}, which its baker needs {when}"),
            )
            .run("To add it, run", "quorate connect")
        });
    findings.add(
        "the wallet has your baker's active and pending keys that are in Quorate",
        missing,
    );
}

fn state_of(client: &Client<'_>, frontend: &Frontend) -> BakerState {
    let Some(age) = baker_age(client) else {
        return if client.has_baker() {
            BakerState::Stopped
        } else {
            BakerState::NotFound
        };
    };

    let is_host_only = |alias: &Alias| frontend.serves(alias) && frontend.is_host_only(alias);
    BakerState::Running {
        age_s: age.as_secs(),
        has_stale_keys: client
            .wallet
            .keys_age()
            .is_some_and(|wallet_age| wallet_age < age),
        is_cut_off: client.running_bakers().any(Program::has_own_network)
            && client.aliases.iter().any(is_host_only),
    }
}

fn baker_age(client: &Client<'_>) -> Option<Duration> {
    client
        .bakers
        .iter()
        .filter_map(|baker| Process(baker.pid?).age())
        .max()
}

/// Returns `None` for a key that isn't expected to sign.
fn signatures(
    client: Option<&Client<'_>>,
    key: &RosterKey,
    nodes: &HostReports,
) -> Option<Signatures> {
    let signed_s = signed_s(client, key, nodes).filter(|age_s| *age_s <= AGE_S_MAX);
    if let Some(age_s) = signed_s {
        return Some(Signatures::ForThisHost { age_s });
    }

    is_due(client, key).then_some(match key.attested_s {
        None => Signatures::None,
        Some(age_s) if age_s > AGE_S_MAX => Signatures::Lapsed,
        Some(_) if nodes.has_old_nodes => Signatures::ForSomeHost,
        Some(_) => Signatures::Elsewhere,
    })
}

fn is_due(client: Option<&Client<'_>>, key: &RosterKey) -> bool {
    // A companion key signs only when there is DAL content.
    if key.never_attests || key.role == KeyRole::Companion {
        return false;
    }

    let mut needed = client.into_iter().flat_map(|client| &client.needed);
    match needed.find(|needed| needed.hash == key.key) {
        Some(needed) => needed.pending.is_none(),
        None => key
            .delegate
            .as_ref()
            .is_none_or(|delegate| delegate.signs_with(key.key)),
    }
}

/// Returns how many seconds ago a key last signed for this baker.
fn signed_s(client: Option<&Client<'_>>, key: &RosterKey, nodes: &HostReports) -> Option<u64> {
    let to_this_address = nodes
        .reports
        .iter()
        .filter_map(|report| report.signed_s.get(&key.key))
        .min()
        .copied();
    let Some(client) = client.filter(|_| !key.bakers.is_empty()) else {
        return to_this_address;
    };

    // Two bakers can share an IP address, but not an authorized key.
    let level = key
        .bakers
        .iter()
        .filter(|(baker, _)| client.can_sign_with(**baker))
        .map(|(_, level)| *level)
        .max()?;
    if key.attested.last().is_some_and(|oldest| level < *oldest) {
        return None;
    }

    // Nodes forget addresses when they restart. Octez stores each level before it asks, which rules out a copied wallet.
    let has_asked = key.is_latest(level) && client.wallet.asked_up_to(key.key) >= Some(level);
    to_this_address
        .into_iter()
        .chain(key.attested_s.filter(|_| has_asked))
        .min()
}

/// Signatures with the current key don't show that a running baker has loaded the next one.
fn unloaded_pending_key(client: &Client<'_>) -> Option<Problem> {
    let key = client
        .needed
        .iter()
        .find(|key| key.pending.is_some() && client.can_sign_with(key.hash))?;
    let changed_after = baker_age(client)?.checked_sub(client.wallet.keys_age()?)?;

    let cost = if changed_after > STARTUP {
        Cost::Soon
    } else {
        Cost::Nothing
    };
    let what = format!(
        "Your baker started before its wallet last changed, so it may not have loaded {}",
        key.hash
    );
    Some(found(cost, what).next("Restart it before that key becomes active."))
}

/// Names the keys that a baker's command line lacks, if it names any.
fn unnamed_keys(baker: &Program, client: &Client<'_>, keys: &[&RosterKey]) -> Option<Problem> {
    let arguments = || baker.words.iter().skip_while(|word| *word != "run");
    let is_named = |alias: &&Alias| {
        arguments().any(|word| *word == alias.name || *word == alias.key.to_string())
    };
    let named = Vec::from_iter(
        client
            .aliases
            .iter()
            .filter(is_named)
            .map(|alias| alias.key),
    );

    // Beside a consensus key, the manager key is only used for operations.
    let baking = keys
        .iter()
        .filter(|key| key.role != KeyRole::Baker || keys.len() == 1);
    let missing = Vec::from_iter(baking.map(|key| key.key).filter(|key| !named.contains(key)));
    if named.is_empty() || missing.is_empty() {
        return None;
    }

    let names = and(missing.iter().map(|key| client.alias_for(*key)));
    let what = format!(
        "The command line of {} names its keys, but not {names}",
        baker.name()
    );
    let next = "If it must bake with them, add these names there, and restart it. Octez's packages have them in BAKER_KEY of\n/etc/default/octez-baker.";
    let key = client
        .needed
        .iter()
        .map(|needed| needed.hash)
        .find(|hash| missing.contains(hash));
    Some(Problem {
        key,
        ..found(Cost::Soon, what).next(next)
    })
}
