//! Connects the production device keystore to a simulated hardware signer.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use node::keys::device::{AuthorizedMessage, UpstreamError, UpstreamTransport};
use tezos::message::SignableMessage;
use tezos::{PublicKey, PublicKeyHash, Signature};
use tokio::time::sleep;

use crate::sim::device::DeviceFault;
use crate::sim::environment::Environment;
use crate::sim::fault_point::SimProcess;
use crate::sim::keys::KeyPair;
use crate::sim::signer::{Signers, StoredKey};

/// One process's connection to the device on its machine.
pub(super) struct DeviceWire {
    pub(super) environment: Weak<Environment>,
    pub(super) signers: Arc<Signers>,
    pub(super) process: Arc<SimProcess>,
    pub(super) pairs: Vec<Arc<KeyPair>>,
    /// Held during a request, to detect a node that sends two at once.
    pub(super) busy: tokio::sync::Mutex<()>,
}

impl DeviceWire {
    fn pair(&self, key: PublicKeyHash) -> Result<&Arc<KeyPair>, UpstreamError> {
        self.pairs
            .iter()
            .find(|pair| pair.public().hash() == key)
            .ok_or_else(|| refused(404))
    }

    fn has_fault(&self, fault: DeviceFault) -> bool {
        self.signers.device.lock().fault == Some(fault)
    }

    /// Waits for as long as the device takes to respond, and fails if it is unavailable by then.
    async fn round_trip(&self, extra_delay: Duration) -> Result<(), UpstreamError> {
        let busy = self.busy.try_lock();
        if busy.is_err()
            && let Some(environment) = self.environment.upgrade()
        {
            environment.add_unexplained("a device received two concurrent requests".to_owned());
        }

        while self.has_fault(DeviceFault::Hangs) {
            sleep(Duration::from_millis(20)).await;
        }
        let delay = self.signers.device.lock().delay;
        sleep(delay.saturating_add(extra_delay)).await;

        match self.signers.device.lock().fault {
            Some(DeviceFault::Unplugged) => {
                Err(UpstreamError::NoResponse("connection refused".to_owned()))
            }
            Some(DeviceFault::Locked) => Err(refused(404)),
            _ => Ok(()),
        }
    }
}

impl UpstreamTransport for DeviceWire {
    fn public_key(&self, key: PublicKeyHash) -> BoxFuture<'_, Result<PublicKey, UpstreamError>> {
        async move { Ok(self.pair(key)?.public().clone()) }.boxed()
    }

    fn check<'a>(&'a self, _key: &'a PublicKey) -> BoxFuture<'a, Result<(), UpstreamError>> {
        self.round_trip(Duration::ZERO).boxed()
    }

    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a AuthorizedMessage,
    ) -> BoxFuture<'a, Result<Signature, UpstreamError>> {
        async move {
            let Ok(SignableMessage::Consensus(message)) =
                SignableMessage::decode(key.curve(), message.bytes().to_vec())
            else {
                return Err(refused(400));
            };

            // The watermark rises first, so the message is used up even if the request fails later.
            let may_sign = self
                .signers
                .device
                .lock()
                .advance_watermark(key.hash(), &message);
            if !may_sign {
                return Err(refused(409));
            }

            let extra_delay = if self.has_fault(DeviceFault::RepliesLate) {
                Duration::from_secs(2)
            } else {
                Duration::ZERO
            };
            self.round_trip(extra_delay).await?;

            let stored = StoredKey {
                pair: Arc::clone(self.pair(key.hash())?),
                in_hsm: true,
            };
            match self
                .signers
                .sign(&self.process, &stored, message.bytes())
                .await
            {
                Ok(signature) if !self.has_fault(DeviceFault::LosesReplies) => Ok(signature),
                Ok(_) | Err(_) => Err(UpstreamError::NoResponse("reset".to_owned())),
            }
        }
        .boxed()
    }
}

impl fmt::Display for DeviceWire {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the cable")
    }
}

fn refused(status: u16) -> UpstreamError {
    UpstreamError::Refused {
        status: Some(status),
        text: "no".to_owned(),
    }
}
