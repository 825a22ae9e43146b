//! An outsider who can reach the peer ports and pretends to be a competing cluster.
//!
//! It doesn't have the consensus key, so it forges signatures or replays those that it finds in the
//! nodes' own announcements.

use std::sync::Arc;

use cli::dev::message::consensus;
use node::hello::announcement::{Announcement, LastSigned};
use node::peers::transport::{PeerMessage, PeerRequest, RequestKind};
use raft_store::codec;
use raft_store::hello::Boot;
use rules::ClusterId;
use rules::fencing::FencingOrder;
use rules::member::Fingerprint;
use tezos::{Curve, Kind, Level};
use tokio::time::sleep;

use crate::sim::host::Host;
use crate::sim::keys::pair;
use crate::sim::plan::{MAINNET, level_round};
use crate::sim::rng::{RngStream, SimRng};
use crate::sim::time::ms;
use crate::sim::world::World;

/// Sends each node ten forged announcements per second, until the future is dropped. They come from
/// the `stolen` node key, or else from a new key each time.
pub(super) async fn send_forgeries(
    world: &Arc<World>,
    hosts: &[Arc<Host>],
    stolen: Option<Fingerprint>,
) {
    let mut rng = SimRng::new(world.plan.seed, RngStream::Nemesis, 7);
    let mut received = vec![Announcement::default()];
    loop {
        for host in hosts {
            let key = stolen.unwrap_or_else(|| Fingerprint(rng.bytes()));
            // Favor the newest announcement, whose signature other nodes may not have applied yet.
            let known = if rng.chance(700) {
                received.last()
            } else {
                rng.choose(&received)
            };
            let announcement = forge(known.cloned().unwrap_or_default(), key, &mut rng);
            received.extend(exchange(world, host, key, &announcement).await);
        }
        sleep(ms(100)).await;
    }
}

/// Rewrites the cluster's own announcement into one from a competitor that had the key first.
fn forge(mut announcement: Announcement, key: Fingerprint, rng: &mut SimRng) -> Announcement {
    let target = announcement.cluster.unwrap_or_default();
    announcement.address = std::net::SocketAddr::from(([192, 0, 2, 200], 7101)).into();
    announcement.reachable_quorum = [key].into();
    announcement.members.clear();
    if rng.chance(500) {
        announcement.cluster = Some(ClusterId([0; 16]));
    }
    if rng.chance(100) {
        announcement.fenced_nodes.insert(key);
    }

    for claim in &mut announcement.claims {
        claim.is_new = false;
        let level = claim
            .highest_level
            .unwrap_or(claim.first_level)
            .get()
            .saturating_add(5);
        let hash = claim.key;
        let curve = hash.curve();
        let (Some(wrong_key), Some(at)) = (pair(curve, 2), level_round(level, 0)) else {
            continue;
        };
        if !rng.chance(300) {
            continue;
        }

        // Any wrong signature will do, so reuse an old one rather than spend CPU time on BLS.
        let sign = |bytes: &[u8]| match (&claim.last_signed, curve) {
            (Some(last), Curve::Bls12_381) => last.signature.clone(),
            _ => wrong_key.sign(bytes),
        };
        let order = sign(FencingOrder::new(target).bytes());
        announcement.orders.insert(target, [(hash, order)].into());

        let bytes = consensus(curve, Kind::Attestation, MAINNET, at, 9);
        let signature = sign(&bytes);
        claim.last_signed = Some(LastSigned {
            key: hash,
            bytes,
            signature,
        });
        claim.highest_level = Level::new(level);
    }
    announcement
}

/// Hands an announcement directly to a node, and returns the one that it responds with.
async fn exchange(
    world: &World,
    host: &Host,
    key: Fingerprint,
    announcement: &Announcement,
) -> Option<Announcement> {
    let listener = world.network.listener(&host.address())?;
    let message = PeerMessage {
        boot: Boot::default(),
        body: codec::encode(announcement).ok()?,
    };
    let request = PeerRequest {
        kind: RequestKind::Announcement,
        message,
    };

    let handler = listener.service.handle_discovery((key, None), request);
    let answer = listener.process.run(handler).await?.ok()?;
    codec::decode(&answer.body).ok()
}
