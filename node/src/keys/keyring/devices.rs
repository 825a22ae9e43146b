//! The keys of this node that are in devices.

use std::collections::{BTreeMap, BTreeSet};

use tezos::PublicKeyHash;

use super::Keyring;
use crate::config::{KeystoreConfig, Times};
use crate::keys::device::{Attempt, DeviceKeystore, Wire};
use crate::keys::{Keystore as _, SignError};

impl Keyring {
    /// Creates a keyring with this device only. Needs a tokio runtime.
    pub fn of_device(wire: Box<dyn Wire>, keys: impl IntoIterator<Item = PublicKeyHash>) -> Self {
        let keyring = Self::default();
        keyring
            .devices
            .set(vec![DeviceKeystore::start(
                wire,
                keys,
                Times::DEVICE_TIMEOUT,
                keyring.changes.clone(),
            )])
            .ok();
        keyring
    }

    pub(super) fn start_devices(&self) {
        // Tables with the same address share one queue.
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for device in self.config.iter().filter_map(KeystoreConfig::device) {
            all.entry((device.address.clone(), device.timeout))
                .or_default()
                .extend(&device.keys);
        }
        let start = |((address, limit), keys)| {
            DeviceKeystore::start(Box::new(address), keys, limit, self.changes.clone())
        };
        self.devices
            .get_or_init(|| all.into_iter().map(start).collect());
    }

    pub(super) fn devices(&self) -> impl Iterator<Item = &DeviceKeystore> {
        self.devices.get().into_iter().flatten()
    }

    /// Returns whether this node has no keystore of any kind.
    pub(crate) fn votes_only(&self) -> bool {
        self.config.is_empty()
            && self.devices().next().is_none()
            && self.stores.get().is_none_or(Vec::is_empty)
            && self.files.public_keys().is_empty()
    }

    /// Returns the keys in devices, each with the message that it has failed although it is ready.
    pub(crate) fn device_keys(&self) -> BTreeMap<PublicKeyHash, Option<Attempt>> {
        self.devices().flat_map(DeviceKeystore::keys).collect()
    }

    /// Describes that failure. The key still has a signer, for the case that no other node can sign.
    pub(crate) fn device_failure(&self, key: &PublicKeyHash) -> Option<SignError> {
        self.devices().find_map(|device| device.failure(key))
    }

    /// Returns the failed device keys that are due for another try.
    pub(crate) fn trial_keys(&self) -> impl Iterator<Item = PublicKeyHash> {
        self.devices().flat_map(DeviceKeystore::trial_keys)
    }

    /// Returns whether `key` is in a device that passes its checks and has no failure.
    pub(crate) fn has_healthy_device(&self, key: &PublicKeyHash) -> bool {
        self.devices().any(|device| device.is_healthy(key))
    }

    pub(super) fn unused_devices(&self) -> impl Iterator<Item = String> {
        let keys = self
            .device_keys()
            .into_keys()
            .filter(|key| self.files.signer(key).is_ok());
        keys.map(|key| {
            format!(
                "a key file has {key} too, so its device is not asked; move that file and a copy of its password to an \
                 offline medium, then run `quorate key reload`"
            )
        })
    }
}
