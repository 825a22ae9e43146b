//! Gauges for Raft, health and the high watermarks, computed on each scrape.

use std::fmt;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use raft_store::replica::{Replica, system_clock};
use status::OldNode;
use tezos::{LevelRound, PublicKeyHash};

use super::{Check, Health, HealthFacts, Monitor};
use crate::cluster::View;
use crate::peers::peer_table::PeerState;

/// Metrics of one node and of its replicated state.
#[derive(Debug)]
pub struct ClusterMetrics {
    replica: Replica,
    monitor: Monitor,
}

impl ClusterMetrics {
    pub const fn new(replica: Replica, monitor: Monitor) -> Self {
        Self { replica, monitor }
    }

    fn encode_backup(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let age = self.replica.state().backup.map_or(f64::INFINITY, |backup| {
            let age = system_clock()().saturating_sub(Duration::from_secs(backup.at_s));
            age.as_secs_f64()
        });
        let help = "Time since the last backup of the watermarks, +Inf if there is none";
        gauge(encoder, "backup_age_seconds", help, age)
    }

    fn encode_watermarks(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let state = self.replica.state();
        let samples = |number: fn(&LevelRound) -> u32| {
            state
                .keys
                .iter()
                .flat_map(|(hash, key)| key.watermarks.iter().map(move |entry| (hash, entry)))
                .map(move |(hash, ((chain, kind), watermark))| {
                    let labels = vec![
                        ("key", key_label(hash)),
                        ("chain", chain.to_string()),
                        ("kind", kind.name().to_owned()),
                    ];
                    (labels, number(&watermark.level_round))
                })
        };

        let help = "Level of the high watermark for each key, chain and message kind";
        family(
            encoder,
            "watermark_level",
            help,
            samples(|at| at.level.get()),
        )?;

        let help = "Round of the high watermark for each key, chain and message kind";
        family(
            encoder,
            "watermark_round",
            help,
            samples(|at| at.round.get()),
        )
    }
}

impl Collector for ClusterMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let facts = self.monitor.facts();
        encode_raft(&mut encoder, &facts.view, &self.monitor.health())?;
        encode_peers(&mut encoder, &facts.view)?;
        encode_clocks(&mut encoder, &facts.view)?;
        encode_health(&mut encoder, &facts, &self.monitor.health())?;

        let help = "Nodes of a lost cluster that may still sign with the keys of this one";
        let old_nodes = count(OldNode::unfenced(&self.replica.state()).len());
        gauge(&mut encoder, "old_nodes", help, old_nodes)?;

        let help = "Enabled keys that a competing cluster with a quorum also claims";
        let rivals = facts.rivals.iter().filter(|rival| rival.is_dangerous());
        gauge(&mut encoder, "rivals", help, count(rivals.count()))?;

        self.encode_backup(&mut encoder)?;
        self.encode_watermarks(&mut encoder)
    }
}

fn encode_raft(encoder: &mut DescriptorEncoder<'_>, view: &View, health: &Health) -> fmt::Result {
    let voters = count(view.voters.len());
    let silent = count(view.silent.len());
    for (name, help, value) in [
        (
            "raft_is_leader",
            "1 if this node is the leader, and a quorum follows it",
            u64::from(health.leader == view.own_id && view.own_id.is_some()),
        ),
        (
            "raft_has_leader",
            "1 if this node knows a leader that a quorum follows",
            u64::from(health.leader.is_some()),
        ),
        ("raft_term", "The current term", view.term),
        (
            "raft_committed_index",
            "Index of the last entry that this node knows to be committed",
            view.committed.unwrap_or(0),
        ),
        (
            "raft_applied_index",
            "Index of the last entry that this node has applied",
            view.applied.unwrap_or(0),
        ),
        ("raft_voters", "Number of voting members", voters),
        (
            "raft_silent_peers",
            "Other members that this node has not heard from for several seconds",
            silent,
        ),
    ] {
        gauge(encoder, name, help, value)?;
    }

    let help = "How long the last fsync of the log took";
    let fsync = view.last_fsync.as_secs_f64();
    gauge(encoder, "raft_last_fsync_seconds", help, fsync)?;

    if let Some(age) = view.quorum_ack_at.map(|at| at.elapsed()) {
        let help = "Leader only: time since a quorum last acknowledged it";
        gauge(
            encoder,
            "raft_quorum_ack_age_seconds",
            help,
            age.as_secs_f64(),
        )?;
    }

    Ok(())
}

fn encode_peers(encoder: &mut DescriptorEncoder<'_>, view: &View) -> fmt::Result {
    let help = "Time since the last status message from this peer, -1 if there was none";
    let age = |peer: &PeerState| peer.age().map_or(-1.0, |age| age.as_secs_f64());
    family(
        encoder,
        "raft_peer_hello_age_seconds",
        help,
        per_peer(view, age),
    )?;

    let help = "Time from the last status message to this peer until its reply, -1 if there was \
         none";
    let round_trip = |peer: &PeerState| peer.last_rtt().map_or(-1.0, |time| time.as_secs_f64());
    family(
        encoder,
        "raft_peer_round_trip_seconds",
        help,
        per_peer(view, round_trip),
    )?;

    let help = "1 if this node does not trust the peer";
    let untrusted = |peer: &PeerState| u64::from(peer.untrusted_because.is_some());
    family(
        encoder,
        "raft_peer_untrusted",
        help,
        per_peer(view, untrusted),
    )
}

fn encode_clocks(encoder: &mut DescriptorEncoder<'_>, view: &View) -> fmt::Result {
    let now = system_clock()();
    let offsets = view.peers.iter().filter_map(|(id, peer)| {
        let offset = clock_offset(peer, now)?;
        Some((vec![("peer", id.to_string())], offset))
    });
    let help = "Clock of this peer minus the clock of this node";
    family(encoder, "clock_offset_seconds", help, offsets)
}

/// Estimates how far the clock of a peer is ahead of `now`, in seconds. It assumes that the last
/// status message took half a round trip.
fn clock_offset(peer: &PeerState, now: Duration) -> Option<f64> {
    let sent_at = peer.hello.as_ref()?.clock;
    let transit = peer.last_rtt().unwrap_or_default().div_f64(2.0);
    let theirs = sent_at.saturating_add(transit).saturating_add(peer.age()?);
    Some(theirs.as_secs_f64() - now.as_secs_f64())
}

fn encode_health(
    encoder: &mut DescriptorEncoder<'_>,
    facts: &HealthFacts,
    health: &Health,
) -> fmt::Result {
    for (name, help, value) in [
        (
            "ready",
            "1 if this node can serve signing requests",
            u64::from(health.is_ready()),
        ),
        (
            "draining",
            "1 while this node is shutting down",
            u64::from(facts.capabilities.draining),
        ),
        (
            "disk_almost_full",
            "1 if the disk has less than 1 GiB left",
            u64::from(facts.capabilities.is_low_on_space),
        ),
        (
            "votes_only",
            "1 if this node has no keystore",
            u64::from(facts.capabilities.is_voting_only),
        ),
        (
            "keys_enabled",
            "Enrolled keys that are enabled",
            count(facts.keys_enabled()),
        ),
        (
            "keys_usable",
            "Enabled keys that this node can sign with",
            count(facts.keys_usable()),
        ),
    ] {
        gauge(encoder, name, help, value)?;
    }

    let help = "Number of node failures that signing can tolerate, or -1 without a quorum";
    let may_fail = health
        .fault_tolerance
        .and_then(|nodes| i64::try_from(nodes).ok());
    gauge(encoder, "nodes_may_fail", help, may_fail.unwrap_or(-1))?;

    let checks = Check::ALL.into_iter().map(|check| {
        let passes = u64::from(!health.failed.contains(&check));
        (vec![("name", check.name().to_owned())], passes)
    });
    family(encoder, "health_check", "1 if the check passes", checks)
}

type Labels = Vec<(&'static str, String)>;

fn per_peer<V>(view: &View, value: impl Fn(&PeerState) -> V) -> impl Iterator<Item = (Labels, V)> {
    let peers = view.peers.iter();
    peers.map(move |(id, peer)| (vec![("peer", id.to_string())], value(peer)))
}

/// Returns the first 12 characters of a key: enough to tell keys apart in a graph.
fn key_label(key: &PublicKeyHash) -> String {
    key.to_string().chars().take(12).collect()
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

fn gauge(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: impl EncodeGaugeValue,
) -> fmt::Result {
    let metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    ConstGauge::new(value).encode(metric)
}

pub(in crate::ops) fn family<V: EncodeGaugeValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    samples: impl Iterator<Item = (Labels, V)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in samples {
        ConstGauge::new(value).encode(metric.encode_family(&labels)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::candidate_filter::tests::{hello, id};
    use tokio::time::{Instant, advance};

    #[tokio::test(start_paused = true)]
    async fn the_clock_of_a_peer_is_compared_with_ours() {
        let mut hello = hello(2, id(1, 1), id(1, 1));
        hello.clock = Duration::from_secs(100);
        let mut peer = PeerState::default();
        assert_eq!(clock_offset(&peer, Duration::ZERO), None);
        peer.hello = Some(hello);
        peer.hello_at = Some(Instant::now());
        peer.round_trips = [Duration::from_secs(2)].into();
        advance(Duration::from_secs(3)).await;
        let offset = |now| clock_offset(&peer, Duration::from_secs(now));
        assert_eq!(offset(104), Some(0.0));
        assert_eq!(offset(110), Some(-6.0));
    }
}
