//! Reports the status of a node, its keys, and its peers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use raft_store::hello::DiskHealth;
use raft_store::identity::ClusterState;
use raft_store::replica::system_clock;
use rules::member::Member;
use rules::state::NodeStatus;
use tezos::PublicKeyHash;

use super::signing::{Evidence, Outlook, Signing};
use super::today::{KeyToday, Today};
use super::types::{KeyPolicyReport, KeyReport, KeyReports, NodeReport, Status, UnsignedRequest};
use super::{Admin, clocks, half_dead};
use crate::cluster::{Capabilities, OldNode, Stuck, View, responds};
use crate::metrics::Recent;
use crate::peers::peer_table::PeerState;

/// How long a request without a signature is shown.
const SHOWN: Duration = Duration::from_secs(24 * 3600);
/// How many of them are shown. With many keys, they would hide the rest.
const SHOWN_MAX: usize = 10;
/// How long after its last signature a key counts as active on a chain.
const ACTIVE_S: u64 = 3600;

/// Reports this node, and all nodes as seen from it.
pub fn status(admin: &Admin) -> Status {
    let mut view = admin.cluster.view().borrow().clone();
    // A node that is left alone still has the last leader.
    view.leader = view.followed_leader(&admin.times);
    let identity = admin.cluster.data_dir().identity();
    let mut members = view.members.clone();
    let joining = view.nodes.iter().filter(|(_, node)| node.status == NodeStatus::Joining);
    members.extend(joining.map(|(id, node)| (*id, node.member.clone())));
    let nodes = members.iter().map(|(id, member)| node(admin, &view, *id, member));
    let recent = admin.metrics.recent();
    let mut unsigned: Vec<_> = recent.unsigned.values().collect();
    unsigned.retain(|unsigned| unsigned.at.elapsed() < SHOWN);
    unsigned.sort_by_key(|unsigned| Reverse(unsigned.at));
    unsigned.truncate(SHOWN_MAX);
    let not_watched = admin.not_watched(&view);
    let mut status = Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_id: view.cluster.map(hex::encode),
        me: view.me,
        joining: matches!(identity.cluster(), ClusterState::Joining(_)),
        member: format!("{}#{}", admin.address, identity.fingerprint()),
        leader: view.leader,
        term: view.term,
        fsync_us: microseconds(view.last_fsync),
        nodes: nodes.collect(),
        may_fail: may_fail(admin, &view),
        backup_age_s: backup_age_s(admin),
        warnings: warnings(admin, &view),
        old_nodes: admin.cluster.old_nodes(),
        rivals: Vec::new(),
        signing: Signing::default(),
        unsigned: unsigned.into_iter().map(UnsignedRequest::from).collect(),
        settling: is_connecting(admin, &view) || is_reporting(admin, &view),
        bootstrap_on: bootstrap_on(admin, &view),
        keys: today(admin, &view, not_watched.is_none()),
        not_watched,
        not_baking: None,
    };
    // Its members call a joining node before it knows them.
    if !status.joining {
        status.rivals = admin.cluster.rivals();
    }
    status.warnings.extend(admin.unbalanced(&view, &status.nodes));
    status.warnings.extend(admin.without_heartbeat(&view));
    status.signing = signing(admin, &status, &recent);
    status.warnings.splice(..0, status.rival_warnings());
    status.not_baking = not_baking(&status);
    status
}

/// Reports what each key has done today.
fn today(admin: &Admin, view: &View, is_watched: bool) -> Vec<KeyToday> {
    let Some(replica) = admin.cluster.replica() else {
        return Vec::new();
    };
    let records = admin.witness.records();
    let today = Today {
        state: &replica.state(),
        records: &records,
        now_s: clocks::leader_clock(view).as_secs(),
        interval: admin.times.witness_interval,
        is_watched,
    };
    today.keys()
}

/// Returns why the baker needs attention.
fn not_baking(status: &Status) -> Option<String> {
    if status.me.is_none() || status.stake_at_risk().is_some() || status.cannot_sign().is_some() {
        return Some(status.signing.to_string());
    }
    if status.has_no_key() || status.keys_without_signer() > 0 {
        return Some(status.summary());
    }
    status.keys.iter().find_map(|key| key.problem.clone())
}

/// Reports every key that is enrolled or loaded.
pub(super) fn keys(admin: &Admin) -> KeyReports {
    let loaded = admin.keyring.public_keys().into_iter();
    let loaded: BTreeMap<_, _> = loaded.map(|key| (key.hash(), key)).collect();
    let now_s = clocks::leader_clock(&admin.cluster.view().borrow()).as_secs();
    let state = admin.cluster.replica().map(|replica| replica.state());
    let enrolled = state.iter().flat_map(|state| &state.keys);
    let mut keys = loaded.clone();
    keys.extend(enrolled.map(|(hash, key)| (*hash, key.public_key.clone())));
    let reports = keys.into_iter().map(|(public_key_hash, public_key)| {
        let enrolled = state.as_ref().and_then(|state| state.keys.get(&public_key_hash));
        let watermarks = enrolled.into_iter().flat_map(|key| &key.watermarks);
        let active = watermarks.filter_map(|((chain, kind), watermark)| {
            let at_s = state.as_ref()?.granted_at_s(public_key_hash, *chain, *kind);
            // A snapshot has only the time for the limit of levels.
            let at_s = at_s.or_else(|| watermark.granted().0.map(|_| watermark.raised_at_s))?;
            (now_s.saturating_sub(at_s) < ACTIVE_S).then_some(*chain)
        });
        KeyReport {
            active_chains: active.collect(),
            public_key_hash,
            public_key,
            loaded: loaded.contains_key(&public_key_hash),
            shared: admin.keyring.holding(&public_key_hash),
            enrolled: enrolled.map(KeyPolicyReport::of),
        }
    });
    KeyReports {
        keys: reports.collect(),
        bakers: admin.keyring.bakers().to_vec(),
        applied: state.map_or(0, |state| state.applied().map_or(0, |id| id.index)),
    }
}

fn node(admin: &Admin, view: &View, id: u64, member: &Member) -> NodeReport {
    let own = view.me == Some(id);
    let peer = view.peers.get(&id);
    let hello = peer.and_then(|peer| peer.hello.as_ref());
    let heard = own || peer.is_some_and(|peer| responds(peer, &admin.times) && !peer.has_ended());
    let role = match (view.leader == Some(id), heard) {
        (true, true) => "leader",
        (false, true) => "follower",
        (_, false) => "unknown",
    };
    let capabilities = match own {
        true => admin.cluster.capabilities(),
        false => hello.map(Capabilities::of).unwrap_or_default(),
    };
    NodeReport {
        id,
        name: admin.name_of(view, id, member.fingerprint),
        address: match hello {
            Some(hello) => hello.address.clone(),
            None if own => admin.address.clone(),
            None => member.address.clone(),
        },
        fingerprint: member.fingerprint,
        role: role.to_owned(),
        // Before the first membership, every member is joining.
        status: view.nodes.get(&id).map_or(NodeStatus::Joining, |node| node.status),
        votes: view.voters.contains(&id),
        version: match own {
            true => Some(env!("CARGO_PKG_VERSION").to_owned()),
            false => hello.map(|hello| hello.version.clone()),
        },
        applied: if own { view.applied } else { hello.and_then(|hello| hello.applied) },
        boot: match own {
            true => Some(admin.cluster.data_dir().boot().counter),
            false => hello.map(|hello| hello.boot.counter),
        },
        hello_ms: peer.and_then(PeerState::age).map(milliseconds),
        untrusted_because: peer.and_then(|peer| peer.untrusted_because.clone()),
        error: peer.and_then(|peer| {
            let distrusts = peer.distrusts_us_because().map(str::to_owned);
            distrusts.or_else(|| peer.call_error.clone())
        }),
        can_sign: capabilities.can_sign,
        draining: capabilities.draining,
        power: capabilities.power,
        formats: match own {
            true => (1..=rules::command::FORMAT).collect(),
            false => hello.map(|hello| hello.formats.clone()).unwrap_or_default(),
        },
    }
}

/// Returns the time since the last backup of the watermarks.
fn backup_age_s(admin: &Admin) -> Option<u64> {
    let backup = admin.cluster.replica()?.state().backup?;
    Some(system_clock()().as_secs().saturating_sub(backup.at_s))
}

/// Returns the keys that may sign.
fn enabled_keys(admin: &Admin) -> Vec<PublicKeyHash> {
    let state = admin.cluster.replica().map(|replica| replica.state());
    let keys = state.iter().flat_map(|state| &state.keys);
    let enabled = keys.filter(|(_, key)| key.enabled);
    enabled.map(|(hash, _)| *hash).collect()
}

/// Returns how many voters may fail while the others keep signing with every key.
fn may_fail(admin: &Admin, view: &View) -> Option<usize> {
    let mut own = admin.cluster.capabilities();
    let keys = enabled_keys(admin).into_iter();
    own.can_sign = keys.map(|key| (key, own.can_sign.get(&key) == Some(&true))).collect();
    view.may_fail(&own, &admin.times)
}

/// Returns whether this node has just started, and not all others have accepted it yet.
fn is_connecting(admin: &Admin, view: &View) -> bool {
    let is_new = admin.metrics.uptime() < admin.times.hello_interval.saturating_mul(20);
    let own = admin.cluster.capabilities();
    let responding = view.responding(&own, &admin.times).len();
    let knows_all = view.leader.is_some() && responding == view.voters.len();
    let is_accepted = |id: &u64| view.trusted_by(*id).len() == view.voters.len() && view.reached_by(*id) == view.voters;
    let is_trusted = view.voters.iter().all(is_accepted);
    // Waiting does not bring back a process that has ended.
    let is_new = is_new && !view.peers.values().any(|peer| peer.has_ended());
    view.cluster.is_some() && is_new && !(knows_all && is_trusted)
}

/// Returns whether a node has not reported yet if it can sign with a key that was just enabled.
fn is_reporting(admin: &Admin, view: &View) -> bool {
    let (keys, own) = (enabled_keys(admin), admin.cluster.capabilities());
    let mut nodes = view.responding(&own, &admin.times).into_values();
    nodes.any(|node| keys.iter().any(|key| !node.can_sign.contains_key(key)))
}

/// Returns the addresses of the members that a new cluster waits for.
fn bootstrap_on(admin: &Admin, view: &View) -> Vec<String> {
    let ClusterState::Bound(binding) = admin.cluster.data_dir().cluster() else {
        return Vec::new();
    };
    if view.leader.is_some() || view.applied.is_some() {
        return Vec::new();
    }
    let others = binding.members.iter().filter(|(id, _)| {
        let peer = view.peers.get(id);
        **id != binding.me && peer.and_then(PeerState::trusted_hello).is_none()
    });
    others.map(|(_, member)| member.address.clone()).collect()
}

/// Says whether the baker gets signatures.
fn signing(admin: &Admin, status: &Status, recent: &Recent) -> Signing {
    let Some(replica) = admin.cluster.replica() else {
        let next = "this node is in no cluster; `quorate status` prints the next step";
        return Signing::new(Outlook::Warning, "signs nothing yet", next);
    };
    if let Some(problem) = status.stake_at_risk().or_else(|| status.cannot_sign()) {
        return problem;
    }
    let why = |id| admin.cluster.view().borrow().stuck.get(&id).copied();
    if status.leader.and_then(why) == Some(Stuck::Behind) {
        let reason = "no majority stores new entries; `quorate cluster status` names the nodes";
        return Signing::new(Outlook::Bad, "your baker gets no signatures", reason);
    }
    let now_s = clocks::leader_clock(&admin.cluster.view().borrow()).as_secs();
    let uptime = admin.metrics.uptime();
    let state = replica.state();
    let mut signing = Evidence::new(&state, recent, now_s, uptime.as_secs()).signing(status);
    if signing.title.starts_with("ready") && status.keys_without_signer() > 0 {
        signing = Signing::new(Outlook::Bad, "not ready to sign", status.summary());
    }
    // The chain knows of the time before this node started.
    let problem = status.keys.iter().find_map(|key| key.problem.clone());
    match problem.filter(|_| signing.title.starts_with("ready")) {
        Some(problem) => Signing::new(Outlook::Bad, "your baker gets no signatures", problem),
        None => signing,
    }
}

/// Lists the problems that need an operator.
fn warnings(admin: &Admin, view: &View) -> Vec<String> {
    let mut warnings = admin.problems.texts();
    warnings.extend(admin.keyring.errors());
    warnings.extend(admin.cluster.old_nodes().iter().map(OldNode::warning));
    let is_incomplete = !bootstrap_on(admin, view).is_empty() || is_connecting(admin, view);
    if view.cluster.is_some() && view.leader.is_none() && !is_incomplete {
        warnings.push("no leader, so requests fail with 502; check that a majority of the nodes is running".to_owned());
    }
    for (id, peer) in &view.peers {
        if let Some(suspect) = &peer.untrusted_because {
            warnings.push(format!("this node does not trust node {id}: {suspect}"));
        }
        if let Some(refusal) = peer.distrusts_us_because() {
            warnings.push(format!("node {id} does not trust this node: {refusal}"));
        }
        if (peer.has_ended() || !responds(peer, &admin.times)) && !is_incomplete {
            let why = peer.call_error.as_deref().unwrap_or_else(|| match peer.has_ended() {
                true => "its process has ended",
                false => "no connection yet",
            });
            warnings.push(format!("no recent hello from node {id}: {why}"));
        }
    }
    warnings.extend(half_dead::stuck(view));
    if !is_incomplete {
        warnings.extend(half_dead::links(view, &admin.times));
    }
    warnings.extend(admin.other_times(view));
    let peers = view.peers.iter();
    let disks = peers.filter_map(|(id, peer)| Some((*id, peer.trusted_hello()?.disk)));
    let own = view.me.map(|me| (me, admin.cluster.capabilities().disk));
    for (id, disk) in disks.chain(own) {
        match disk {
            DiskHealth::Healthy | DiskHealth::Slow => {}
            DiskHealth::AlmostFull => warnings
                .push(format!("the disk of node {id} has less than 1 GiB left; make room before the node stops")),
            DiskHealth::Full => warnings
                .push(format!("the disk of node {id} is full, so the node does not lead; make room before it stops")),
        }
    }
    warnings.extend(clocks::warnings(view, &admin.times));
    // Not for one slow fsync, which every disk has.
    if own.is_some_and(|(_, disk)| disk == DiskHealth::Slow) {
        warnings.push(format!(
            "the disk is slow: its last fsyncs took more than half the heartbeat of {:?}; \
             raise heartbeat_ms and the times that depend on it on every node",
            admin.times.heartbeat
        ));
    }
    warnings
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns `None` for a time that was not measured yet.
fn microseconds(time: Duration) -> Option<u64> {
    (!time.is_zero()).then(|| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}
