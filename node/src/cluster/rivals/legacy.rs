//! Talks to nodes up to 0.6.0. They have no cards, only one message about a lost cluster.

use std::sync::Arc;

use raft_store::codec;
use rules::lost_cluster::Orders;
use rules::member::Fingerprint;
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Level, PublicKeyHash};

use super::Rivals;
use super::rule::LocalCluster;
use crate::cluster::not_handled;
use crate::hello::announcement::{Card, Claim};
use crate::peers::transport::{CallError, RequestKind};

#[derive(Debug, Deserialize, Serialize)]
struct LegacyMessage {
    /// The id of the lost cluster.
    cluster: [u8; 16],
    /// The signed orders that the sender knows.
    orders: Orders,
    /// The highest level of each key on each chain, if the sender can never sign again.
    stopped: Option<Vec<(PublicKeyHash, ChainId, Level)>>,
}

impl LegacyMessage {
    /// Returns what a card says about one cluster.
    fn about(cluster: [u8; 16], card: &Card) -> Self {
        let levels = card
            .claims
            .iter()
            .filter_map(|claim| Some((claim.key, claim.chain?, claim.highest?)));
        let has_stopped = card.cluster == Some(cluster) && !card.stopped.is_empty();
        Self {
            cluster,
            orders: card.orders.get(&cluster).cloned().unwrap_or_default(),
            stopped: has_stopped.then(|| levels.collect()),
        }
    }
}

impl Rivals {
    /// Sends the message to a node that has refused a card, and returns what its card would say.
    pub(super) async fn probe_legacy(&self, address: &str, key: Fingerprint) -> Option<Card> {
        let lost = self.with_local_cluster(|local| local.lost_cluster_of(key).map(|(id, _)| id));
        let own = self.own_announcement().await;
        let body = codec::encode(&LegacyMessage::about(lost.or(own.cluster)?, &own)).ok()?;
        let (again, answer) = self.call_stranger(address, RequestKind::Stop, body).await?;
        // The first builds do not answer even this.
        let message = answer
            .ok()
            .and_then(|answer| codec::decode(&answer.body).ok());
        (again == key)
            .then(|| self.with_local_cluster(|local| self.translate_legacy(local, key, message)))
    }

    pub(super) async fn answer_legacy(
        self: &Arc<Self>,
        key: Fingerprint,
        body: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let message: LegacyMessage = codec::decode(body).map_err(not_handled)?;
        let cluster = message.cluster;
        let card =
            self.with_local_cluster(|local| self.translate_legacy(local, key, Some(message)));
        self.on_announcement(key, card).await;
        codec::encode(&LegacyMessage::about(
            cluster,
            &self.own_announcement().await,
        ))
        .map_err(not_handled)
    }

    /// A lost node that runs counts as if it had all keys, and reached the other lost nodes that run.
    fn translate_legacy(
        &self,
        local: &LocalCluster<'_>,
        sender: Fingerprint,
        message: Option<LegacyMessage>,
    ) -> Card {
        let (mut card, mut signed) = (Card::default(), None);
        if let Some(message) = message {
            card.orders.insert(message.cluster, message.orders);
            signed = message.stopped;
        }
        let Some((id, lost)) = local.lost_cluster_of(sender) else {
            return card;
        };
        let own = lost
            .nodes
            .values()
            .find(|it| it.member.fingerprint == sender);
        card.address = own.map(|it| it.member.address.clone()).unwrap_or_default();
        (card.cluster, card.claims) = (Some(id), Claim::all(local.state));
        if let Some(signed) = signed {
            card.stopped.insert(sender);
            let claims = signed.into_iter().filter_map(|(key, chain, level)| {
                let ours = Claim::of(key, local.state.keys.get(&key)?, Some(chain))?;
                let highest = Some(level);
                Some(Claim { highest, ..ours })
            });
            card.claims = claims.collect();
            return card;
        }
        let running = self.refresh_cache(local).into_iter().filter(|verified| {
            verified.content.stopped.is_empty()
                && local
                    .lost_cluster_of(verified.sender)
                    .is_some_and(|(of, _)| of == id)
        });
        card.majority = running
            .map(|verified| verified.sender)
            .chain([sender])
            .collect();
        // A backup has removed nodes without their keys.
        let voters = lost
            .nodes
            .values()
            .filter(|it| it.member.fingerprint != Fingerprint::default());
        if card.majority.len().saturating_mul(2) <= voters.count() {
            card.majority.clear();
        }
        card
    }
}
