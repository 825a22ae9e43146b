//! Sends secret keys to other nodes, and receives them.
//!
//! A delivery takes two calls: an offer, and then the encrypted secret. Each carries a `Delivery`
//! and returns a `Receipt`. The `Source` is the sender's key file or HSM, and the `inbox` is the
//! recipient's side of the exchange.
//!
//! **Invariant:** only the admin socket or a confirmed invitation can start a delivery. Both
//! specify the keys and the recipients' fingerprints. The recipients' addresses, and whether they
//! are voters, always come from the cluster.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use rules::NodeId;
use rules::member::Fingerprint;
use rules::state::NodeStatus;
use status::NodeReport;
use status::phrasing::NEEDS_DEVICE_ADVICE;
use tezos::PublicKeyHash;

use super::Admin;
use crate::cluster::KeyReceiver;
use crate::keys::delivery::{Delivery, Receipt, Source};
use crate::peers::transport::CallError;

const THRESHOLD_KEY_REFUSAL: &str = "shares of a threshold key are never sent between nodes; run \
    `quorate key check` for instructions";

impl Admin {
    /// Sends `keys` to those of `nodes` that can't sign with them yet.
    ///
    /// Returns a message for each permanent failure. An `Err` may be transient and is worth a
    /// retry.
    pub(super) async fn send_keys(
        &self,
        nodes: &[Fingerprint],
        keys: &[PublicKeyHash],
    ) -> Result<Vec<String>, String> {
        // A secret can't be taken back, and a stale membership could still list a node that has
        // been removed.
        if !self.catch_up(self.cluster.request_timeout()).await {
            return Err(
                "there is no quorum to confirm the cluster's members, so nothing was sent; run \
                 `quorate check`"
                    .to_owned(),
            );
        }

        let mut voters = self.observer.facts().nodes;
        voters.retain(|node| node.status == NodeStatus::Voter && nodes.contains(&node.fingerprint));
        if voters.len() != nodes.len() || !keys.iter().all(|key| self.is_enrolled(key)) {
            return Err(
                "the nodes or keys have changed, so nothing was sent; run `quorate key send` again"
                    .to_owned(),
            );
        }

        let mut failures = Vec::new();
        let mut unreachable = None;
        for node in voters.iter().filter(|node| !node.votes_only) {
            let name = &node.name;
            for key in keys {
                match self.send_key(node, *key).await {
                    Ok(Ok(())) => {}
                    Ok(Err(reason)) => failures.push(format!(
                        "{name} is a voting member but cannot sign with {key}: {reason}"
                    )),
                    Err(error) => unreachable = Some(format!("{name} is unreachable: {error}")),
                }
            }
        }

        match unreachable {
            Some(error) => Err(error),
            None => Ok(failures),
        }
    }

    /// Delivers one key. The outer error means that the recipient didn't respond, and the inner one
    /// that the key can't be delivered.
    async fn send_key(
        &self,
        recipient: &NodeReport,
        key: PublicKeyHash,
    ) -> Result<Result<(), String>, CallError> {
        let statuses = self
            .cluster
            .key_status(recipient.id, &[key], self.cluster.request_timeout())
            .await?;
        // No error means that the recipient can already sign with the key.
        let Some(error) = statuses.into_iter().find_map(|status| status.error) else {
            return Ok(Ok(()));
        };

        // A key that has moved to a hardware signer is never sent, even if its key file still
        // exists.
        if NodeReport::any_has_in_device(&self.observer.nodes(), &key) {
            return Ok(Err(if recipient.device_keys.contains(&key) {
                error
            } else {
                NEEDS_DEVICE_ADVICE.to_owned()
            }));
        }
        // Likewise, a leftover full copy of a threshold key must not spread to another machine.
        if self.observer.is_threshold_key(&key) {
            return Ok(Err(THRESHOLD_KEY_REFUSAL.to_owned()));
        }

        let source = match Source::find(&self.config, key).await {
            Ok(source) => source,
            Err(error) => return Ok(Err(error.to_string())),
        };

        // The recipient responds to the offer with what we need to encrypt the secret for it.
        let encrypted = match self
            .cluster
            .deliver_key(recipient.id, key, source.offer())
            .await?
        {
            Ok(ready) => source.encrypt(&self.keyring, ready).await,
            Err(reason) => Err(reason.into()),
        };
        let delivery = match encrypted {
            Ok(delivery) => delivery,
            Err(error) => return Ok(Err(error.to_string())),
        };

        tracing::warn!(
            "sending the secret key of {key} to {} ({})",
            recipient.name,
            recipient.fingerprint
        );
        let receipt = self
            .cluster
            .deliver_key(recipient.id, key, delivery)
            .await?;
        Ok(receipt.map(drop))
    }

    /// Checks that `key` is available, regardless of its policy.
    fn check_received_key(&self, key: PublicKeyHash) -> Result<(), String> {
        for status in self.keyring.status(&[key], None) {
            if let Some(error) = status.error {
                return Err(error);
            }
        }
        Ok(())
    }

    fn is_enrolled(&self, key: &PublicKeyHash) -> bool {
        self.cluster
            .replica()
            .is_some_and(|replica| replica.state().keys.contains_key(key))
    }
}

impl KeyReceiver for Admin {
    fn receive(
        self: Arc<Self>,
        from: NodeId,
        key: PublicKeyHash,
        step: Delivery,
    ) -> BoxFuture<'static, Result<Receipt, String>> {
        Box::pin(async move {
            // A new node may not have applied the enrollment yet. Unlike the sender, we can
            // continue without a quorum: keys are never forgotten, so stale state can't make one
            // look enrolled by mistake.
            self.catch_up(self.cluster.request_timeout()).await;
            if !self.is_enrolled(&key) {
                return Err(
                    "the node has not seen the key's enrollment yet; retry with `quorate key send`"
                        .to_owned(),
                );
            }
            if self.observer.is_threshold_key(&key) {
                return Err(THRESHOLD_KEY_REFUSAL.to_owned());
            }

            let receipt = self
                .inbox
                .lock()
                .await
                .receive(&self.config, &self.keyring, from, key, step)
                .await
                .map_err(|error| error.to_string())?;
            if let Receipt::Stored = receipt {
                // A node chooses its own name, so also record its authenticated ID.
                let sender = NodeReport::name_among(&self.observer.nodes(), from);
                tracing::warn!(
                    from = from.0,
                    "received the secret key of {key} from {sender}"
                );
                self.check_received_key(key)?;
            }
            Ok(receipt)
        })
    }
}
