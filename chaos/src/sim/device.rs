//! The device of a machine, behind the real keystore. It refuses each repeated message, and may lose an answer.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use node::keys::device::{Allowed, Wire, WireError};
use tezos::message::SignableMessage;
use tezos::{ChainId, Kind, LevelRound, PublicKey, PublicKeyHash, Signature};
use tokio::time::sleep;

use super::environment::Environment;
use super::fault_point::ProcessRun;
use super::keys::KeyPair;
use super::signer::Signers;

/// What is wrong with a device, beside the faults of all signers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum DeviceFault {
    Unplugged,
    Locked,
    Hangs,
    /// This and the next ones pass each check.
    Refuses,
    LosesReplies,
    RepliesLate,
}

/// What outlives the processes of the machine.
#[derive(Debug, Default)]
pub(super) struct Device {
    pub(super) fault: Option<DeviceFault>,
    pub(super) delay: Duration,
    watermarks: BTreeMap<(PublicKeyHash, ChainId, Kind), LevelRound>,
}

impl Device {
    pub(super) fn new(delay: Duration) -> Self {
        Self {
            delay,
            ..Self::default()
        }
    }
}

/// The way from one process to the device.
pub(super) struct DeviceWire {
    pub(super) environment: Weak<Environment>,
    pub(super) signers: Arc<Signers>,
    pub(super) process: Arc<ProcessRun>,
    pub(super) pairs: Vec<Arc<KeyPair>>,
    pub(super) busy: tokio::sync::Mutex<()>,
}

fn refused(status: u16) -> WireError {
    WireError::Refused {
        status: Some(status),
        text: "no".to_owned(),
    }
}

impl DeviceWire {
    fn pair(&self, key: PublicKeyHash) -> Result<&Arc<KeyPair>, WireError> {
        self.pairs
            .iter()
            .find(|pair| pair.public().hash() == key)
            .ok_or_else(|| refused(404))
    }

    fn has(&self, fault: DeviceFault) -> bool {
        self.signers.device.lock().fault == Some(fault)
    }

    /// Takes the time of a request.
    async fn work(&self, more: Duration) -> Result<(), WireError> {
        let busy = self.busy.try_lock();
        if let Some(environment) = self.environment.upgrade().filter(|_| busy.is_err()) {
            environment.add_unexplained("a device got two requests at the same time".to_owned());
        }
        while self.has(DeviceFault::Hangs) {
            sleep(Duration::from_millis(20)).await;
        }
        let delay = self.signers.device.lock().delay;
        sleep(delay.saturating_add(more)).await;
        match self.signers.device.lock().fault {
            Some(DeviceFault::Unplugged) => Err(WireError::Silent("connection refused".to_owned())),
            Some(DeviceFault::Locked) => Err(refused(404)),
            _ => Ok(()),
        }
    }
}

impl Wire for DeviceWire {
    fn public_key(&self, key: PublicKeyHash) -> BoxFuture<'_, Result<PublicKey, WireError>> {
        async move { Ok(self.pair(key)?.public().clone()) }.boxed()
    }

    fn check<'a>(&'a self, _key: &'a PublicKey) -> BoxFuture<'a, Result<(), WireError>> {
        self.work(Duration::ZERO).boxed()
    }

    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a Allowed,
    ) -> BoxFuture<'a, Result<Signature, WireError>> {
        async move {
            let Ok(SignableMessage::Consensus(message)) =
                SignableMessage::decode(key.curve(), message.bytes().to_vec())
            else {
                return Err(refused(400));
            };
            let (place, at) = (
                (key.hash(), message.chain(), message.kind()),
                message.level_round(),
            );
            if self.has(DeviceFault::Refuses)
                || self.signers.device.lock().watermarks.get(&place) >= Some(&at)
            {
                return Err(refused(409));
            }
            self.signers.device.lock().watermarks.insert(place, at);
            self.work(Duration::from_secs(if self.has(DeviceFault::RepliesLate) {
                2
            } else {
                0
            }))
            .await?;
            let signed = self
                .signers
                .sign(
                    &self.process,
                    (self.pair(key.hash())?, true),
                    message.bytes(),
                )
                .await;
            signed
                .ok()
                .filter(|_| !self.has(DeviceFault::LosesReplies))
                .ok_or_else(|| WireError::Silent("reset".to_owned()))
        }
        .boxed()
    }
}

impl fmt::Display for DeviceWire {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the cable")
    }
}
