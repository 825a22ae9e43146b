//! Reports every key that is enrolled or loaded.

use std::collections::BTreeMap;

use super::Admin;
use super::types::{KeyPolicyReport, KeyReport, KeyReports};
use crate::facts::{leader_clock, signed};

/// How long after its last signature a key counts as active on a chain.
const ACTIVE_WINDOW_S: u64 = 3600;

pub(super) fn of(admin: &Admin) -> KeyReports {
    let loaded: BTreeMap<_, _> = admin
        .keyring
        .public_keys()
        .into_iter()
        .map(|key| (key.hash(), key))
        .collect();
    let auto_signatures_available = admin.cluster.supports_format(rules::command::AUTO_FORMAT);
    let now_s = leader_clock(&admin.cluster.view().borrow()).as_secs();
    let state = admin.cluster.replica().map(|replica| replica.state());
    let mut keys = loaded.clone();
    keys.extend(
        state
            .iter()
            .flat_map(|state| &state.keys)
            .map(|(hash, key)| (*hash, key.public_key.clone())),
    );
    let reports = keys.into_iter().map(|(hash, public_key)| {
        let enrolled = state.as_ref().and_then(|state| state.keys.get(&hash));
        let signed = state
            .iter()
            .zip(enrolled)
            .flat_map(|(state, key)| signed(state, (hash, key), now_s));
        KeyReport {
            active_chains: signed
                .filter(|(.., age_s)| *age_s < ACTIVE_WINDOW_S)
                .map(|(chain, ..)| chain)
                .collect(),
            public_key_hash: hash,
            public_key,
            loaded: loaded.contains_key(&hash),
            shared: admin.keyring.holding(&hash),
            bakers: admin
                .keyring
                .holding(&hash)
                .map(|_| admin.keyring.bakers(&hash)),
            enrolled: enrolled.map(KeyPolicyReport::of),
        }
    });
    KeyReports {
        keys: reports.collect(),
        auto_signatures_available,
        bakers: admin.config.signer.bakers.clone(),
        signers: admin
            .config
            .devices()
            .map(|device| device.address.clone())
            .collect(),
        applied: state.map_or(0, |state| state.applied().map_or(0, |id| id.index)),
    }
}
