//! Sends secret keys to other nodes, and receives them.
//!
//! **Invariant:** only the admin socket and a confirmed invitation start a delivery. Both name the keys, and the node
//! keys of the receivers. Where these are, and whether they vote, comes from the cluster.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use rules::member::Fingerprint;
use rules::state::NodeStatus;
use status::NodeReport;
use status::words::NEEDS_DEVICE;
use tezos::PublicKeyHash;
use tokio::task::spawn_blocking;

use super::Admin;
use crate::cluster::KeyReceiver;
use crate::keys::delivery::{Delivery, Receipt, Source};
use crate::peers::transport::CallError;

const THRESHOLD_KEY_REFUSAL: &str =
    "it is a shared key, and no share is ever sent; `quorate key check` says what to do";

impl Admin {
    /// Sends keys to the nodes that lack them. Returns what has failed for good; an error may pass.
    pub(super) async fn send_keys(
        &self,
        nodes: &[Fingerprint],
        keys: &[PublicKeyHash],
    ) -> Result<Vec<String>, String> {
        if !self.catch_up(self.cluster.deadline()).await {
            return Err(
                "no majority confirms who is a member, so nothing was sent; see `quorate check`"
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
        let (mut failures, mut unreachable) = (Vec::new(), None);
        for node in voters.iter().filter(|node| !node.votes_only) {
            let name = &node.name;
            for key in keys {
                match self.send_key(node, *key).await {
                    Ok(Ok(())) => {}
                    Ok(Err(reason)) => failures.push(format!(
                        "{name} votes, but cannot sign with {key}: {reason}"
                    )),
                    Err(error) => {
                        unreachable = Some(format!(
                            "{name} does not answer, or runs an earlier version: {error}"
                        ))
                    }
                }
            }
        }
        unreachable.map_or(Ok(failures), Err)
    }

    async fn send_key(
        &self,
        recipient: &NodeReport,
        key: PublicKeyHash,
    ) -> Result<Result<(), String>, CallError> {
        let statuses = self
            .cluster
            .key_status(recipient.id, &[key], self.cluster.deadline())
            .await?;
        let Some(error) = statuses.into_iter().find_map(|status| status.error) else {
            return Ok(Ok(()));
        };
        // Also if this node still has a key file.
        if self.observer.facts().is_in_device(&key) {
            return Ok(Err(if recipient.device_keys.contains(&key) {
                error
            } else {
                NEEDS_DEVICE.to_owned()
            }));
        }
        // Also if this node still has the whole key: it must not reach one more machine.
        if self.observer.facts().shared_keys.contains(&key) {
            return Ok(Err(THRESHOLD_KEY_REFUSAL.to_owned()));
        }
        let step = match Source::find(&self.config, key).await {
            Ok(source) => match self
                .cluster
                .deliver(recipient.id, key, source.offer())
                .await?
            {
                Ok(ready) => source.encrypt(ready).await,
                Err(reason) => Err(reason.into()),
            },
            Err(error) => Err(error),
        };
        match step {
            Ok(step) => {
                tracing::warn!(
                    "the secret key of {key} is sent to {} ({})",
                    recipient.name,
                    recipient.fingerprint
                );
                Ok(self
                    .cluster
                    .deliver(recipient.id, key, step)
                    .await?
                    .map(drop))
            }
            Err(error) => Ok(Err(error.to_string())),
        }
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
        from: u64,
        key: PublicKeyHash,
        step: Delivery,
    ) -> BoxFuture<'static, Result<Receipt, String>> {
        Box::pin(async move {
            self.catch_up(self.cluster.deadline()).await;
            if !self.is_enrolled(&key) {
                return Err(
                    "it does not know that the key is enrolled; run `quorate key send`".to_owned(),
                );
            }
            if self.observer.facts().shared_keys.contains(&key) {
                return Err(THRESHOLD_KEY_REFUSAL.to_owned());
            }
            let receipt = self
                .inbox
                .lock()
                .await
                .receive(&self.config, from, key, step)
                .await;
            let receipt = receipt.map_err(|error| error.to_string())?;
            if let Receipt::Stored = receipt {
                tracing::warn!("the secret key of {key} was received from node {from}");
                let (keyring, within) = (
                    Arc::clone(&self.keyring),
                    self.config.times.operator_deadline,
                );
                let reloaded = spawn_blocking(move || keyring.reload(false, within)).await;
                reloaded
                    .map_err(|error| error.to_string())?
                    .map_err(|error| error.what)?;
                let mut statuses = self.keyring.status(&[key], None).into_iter();
                statuses.try_for_each(|status| status.error.map_or(Ok(()), Err))?;
            }
            Ok(receipt)
        })
    }
}
