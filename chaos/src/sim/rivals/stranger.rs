//! A stranger that reaches the peer ports. It lies, and replays the signatures that the nodes show to it.

use std::sync::Arc;

use cli::dev::message::consensus;
use node::cluster::{Card, LastSigned};
use node::peers::transport::{PeerMessage, PeerRequest, RequestKind};
use raft_store::codec;
use raft_store::hello::Boot;
use rules::lost_cluster::StopOrder;
use rules::member::Fingerprint;
use tezos::{Curve, Kind, Level};
use tokio::time::sleep;

use crate::sim::dice::{Dice, RngStream};
use crate::sim::drills::ms;
use crate::sim::host::Host;
use crate::sim::keys::pair;
use crate::sim::plan::{MAINNET, level_round};
use crate::sim::world::World;

/// Shows ten cards a second to each node, until it is dropped. It has the `stolen` key, or a new one for each card.
pub(super) async fn send_forgeries(
    world: &Arc<World>,
    hosts: &[Arc<Host>],
    stolen: Option<Fingerprint>,
) {
    let mut dice = Dice::new(world.plan.seed, RngStream::Nemesis, 7);
    let mut received = vec![Card::default()];
    loop {
        for host in hosts {
            let key = stolen.unwrap_or_else(|| Fingerprint(dice.bytes()));
            // Mostly the newest card, whose signature another node may not have applied yet.
            let known = if dice.chance(700) {
                received.last()
            } else {
                dice.one_of(&received)
            };
            let announcement = forge(known.cloned().unwrap_or_default(), key, &mut dice);
            received.extend(exchange(world, host, key, &announcement).await);
        }
        sleep(ms(100)).await;
    }
}

/// Makes a card of the cluster that of a rival which was there first.
fn forge(mut announcement: Card, key: Fingerprint, dice: &mut Dice) -> Card {
    let target = announcement.cluster.unwrap_or_default();
    announcement.address = std::net::SocketAddr::from(([192, 0, 2, 200], 7101)).into();
    announcement.majority = [key].into();
    announcement.members.clear();
    if dice.chance(500) {
        announcement.cluster = Some([0; 16]);
    }
    announcement.stopped.extend(dice.chance(100).then_some(key));
    for claim in &mut announcement.claims {
        claim.is_new = false;
        let level = claim.highest.unwrap_or(claim.first).get().saturating_add(5);
        let (curve, hash) = (claim.key.curve(), claim.key);
        let Some((other, at)) = pair(curve, 2)
            .zip(level_round(level, 0))
            .filter(|_| dice.chance(300))
        else {
            continue;
        };
        // BLS takes real time.
        let sign = |bytes: &[u8]| match (&claim.last, curve) {
            (Some(last), Curve::Bls12_381) => last.signature.clone(),
            _ => other.sign(bytes),
        };
        let order = sign(StopOrder::new(target).bytes());
        announcement.orders.insert(target, [(hash, order)].into());
        let bytes = consensus(curve, Kind::Attestation, MAINNET, at, 9);
        let signature = sign(&bytes);
        claim.last = Some(LastSigned {
            key: hash,
            bytes,
            signature,
        });
        claim.highest = Level::new(level);
    }
    announcement
}

async fn exchange(
    world: &World,
    host: &Host,
    key: Fingerprint,
    announcement: &Card,
) -> Option<Card> {
    let listener = world.network.listener(&host.address())?;
    let message = PeerMessage {
        boot: Boot::default(),
        body: codec::encode(announcement).ok()?,
    };
    let request = PeerRequest {
        kind: RequestKind::Card,
        message,
    };
    let answering = listener
        .process
        .tasks()
        .spawn(listener.service.meet((key, None), request));
    let answer = listener
        .process
        .unless_ended(answering)
        .await
        .ok()?
        .ok()?
        .ok()?;
    codec::decode(&answer.body).ok()
}
