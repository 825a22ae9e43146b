//! Watches the replies that nodes send to the baker, and finds a safe moment to start a drill.
//!
//! The [roster](Roster) lists each key's recently attested levels, newest first.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::stream::{self, LocalBoxStream, StreamExt as _};
use node::exit::ExitError;
use node::facts::Roster;
use node::metrics::RequestOutcome;
use node::peers::drill::OutcomeSubscription;
use raft_store::data_dir::DataDir;
use raft_store::identity::NodeKey;
use status::{NodeReport, Status};
use tezos::{Kind, Level};
use tokio::time::{Instant, sleep, timeout};

use crate::Result;
use crate::local::machine::{Machine, POLL_INTERVAL};
use crate::ui::Progress;

const ATTESTATION_TIMEOUT: Duration = Duration::from_mins(1);

/// Time for a reply to reach the baker, and for the baker's request for its companion key to be
/// granted.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// A node serves one drill at a time, and takes a moment to notice that the previous one has
/// disconnected.
const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// Replies with the name of the node that sent them. An idle node yields `None` several times a
/// second.
pub(super) type Replies = LocalBoxStream<'static, (String, io::Result<Option<RequestOutcome>>)>;

pub(super) struct Subscriptions {
    pub(super) local: Replies,
    /// The merged replies of all other reachable voters.
    pub(super) peers: Replies,
}

pub(super) async fn subscribe(machine: &Machine, status: &Status) -> Result<Subscriptions> {
    let _progress = Progress::start("Contacting the cluster");
    let config = machine.config()?;
    let identity = DataDir::identity_at(&config.data_dir)
        .ok_or_else(|| ExitError::failed("cannot read this node's identity. Run: quorate check"))?;

    // Behind NAT, a node may not be able to reach its own advertised address.
    let mut local_address = config.peers_listen;
    match local_address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => local_address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => local_address.set_ip(Ipv6Addr::LOCALHOST.into()),
        IpAddr::V4(_) | IpAddr::V6(_) => {}
    }

    let Some(local_node) = status.nodes.iter().find(|node| status.me == Some(node.id)) else {
        return Err(ExitError::failed(
            "this node is not a member of a cluster. Run: quorate status",
        ));
    };
    let local_node = NodeReport {
        address: local_address.into(),
        ..local_node.clone()
    };
    let local = subscribe_to(&local_node, identity.key()).await?;

    let subscriptions = status
        .nodes
        .iter()
        .filter(|node| node.votes && status.me != Some(node.id) && node.is_responsive())
        .map(|node| subscribe_to(node, identity.key()));
    let peers = stream::select_all(try_join_all(subscriptions).await?).boxed_local();
    Ok(Subscriptions { local, peers })
}

async fn subscribe_to(node: &NodeReport, key: &NodeKey) -> Result<Replies> {
    let start = Instant::now();
    while start.elapsed() < RETRY_PERIOD {
        if let Ok(subscription) = OutcomeSubscription::connect(node, key).await {
            let name = node.name.clone();
            let replies = stream::unfold(
                subscription,
                async |mut subscription: OutcomeSubscription| {
                    Some((subscription.next().await, subscription))
                },
            );
            return Ok(replies
                .map(move |reply| (name.clone(), reply))
                .boxed_local());
        }
        sleep(POLL_INTERVAL).await;
    }

    Err(ExitError::failed(format!(
        "cannot observe {}, possibly because another drill is running.\n\
         Try again in a minute, and check that all nodes run the same version of Quorate.",
        node.describe()
    )))
}

/// Waits until the baker has been sent every attestation of a new level, and returns when the last
/// one was sent. The other nodes then have most of a level to notice the failure, so it costs no
/// reward.
///
/// The roster alone can't tell us this, because it lists an attestation once it is granted, before
/// it is signed.
pub(super) async fn next_attestation(
    machine: &Machine,
    local: Replies,
    peers: &mut Replies,
) -> Result<Instant> {
    let _progress = Progress::start("Waiting for an attestation");
    let node = machine.admin_client()?;
    let initial_level = highest_granted(&node.roster().await?);
    let start = Instant::now();

    let mut replies = stream::select(local, peers);
    let mut delivered = BTreeMap::new();
    let mut delivered_at = start;
    while start.elapsed() < ATTESTATION_TIMEOUT {
        if let Ok(Some((name, reply))) = timeout(POLL_INTERVAL, replies.next()).await {
            let reply = reply.map_err(|error| {
                ExitError::failed(format!(
                    "lost the connection to {name} before the drill: {error}. Run: quorate status"
                ))
            })?;
            if let Some(RequestOutcome {
                key,
                place: Some((Kind::Attestation, level)),
                error: None,
                ..
            }) = reply
                && delivered.get(&key) < Some(&level)
            {
                delivered.insert(key, level);
                delivered_at = Instant::now();
            }
        }
        if delivered_at.elapsed() < QUIET_PERIOD {
            continue;
        }

        let roster = node.roster().await?;
        let level = highest_granted(&roster);
        let mut granted = roster
            .keys
            .iter()
            .filter(|key| key.attested.first() == level.as_ref());
        if level > initial_level && granted.all(|key| delivered.get(&key.key) == level.as_ref()) {
            return Ok(delivered_at);
        }
    }

    Err(ExitError::failed(
        "your baker has not attested in the last minute, so a drill would prove nothing. Run: \
         quorate status",
    ))
}

fn highest_granted(roster: &Roster) -> Option<Level> {
    roster
        .keys
        .iter()
        .filter_map(|key| key.attested.first())
        .max()
        .copied()
}
