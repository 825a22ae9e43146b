//! Builds the response to `GET /keys`, which lists every key that is enrolled in the cluster or
//! loaded on this node.

use std::collections::{BTreeMap, BTreeSet};

use super::Admin;
use super::types::{KeyPolicyReport, KeyReport, KeyReports};
use crate::facts::{KeyOwners, granted_watermarks, leader_clock};

/// How long after its last signature a key counts as active on a chain.
const ACTIVE_WINDOW_S: u64 = 3600;

pub(super) fn collect(admin: &Admin) -> KeyReports {
    let loaded: BTreeMap<_, _> = admin
        .keyring
        .public_keys()
        .into_iter()
        .map(|key| (key.hash(), key))
        .collect();
    let now_s = leader_clock(&admin.cluster.view().borrow()).as_secs();
    let records = admin.records.records();
    let tallies = records.tallies();
    let records = records.all();
    let owners = KeyOwners::new(&tallies, &records);
    let state = admin.cluster.replica().map(|replica| replica.state());

    let mut keys = loaded.clone();
    if let Some(state) = &state {
        for (hash, key) in &state.keys {
            keys.insert(*hash, key.public_key.clone());
        }
    }

    let mut reports = Vec::new();
    for (hash, public_key) in keys {
        let enrolled = state.as_ref().and_then(|state| state.keys.get(&hash));
        let mut active_chains = BTreeSet::new();
        if let Some(state) = &state
            && let Some(key) = enrolled
        {
            for grant in granted_watermarks(state, hash, key, now_s) {
                if grant.age_s < ACTIVE_WINDOW_S {
                    active_chains.insert(grant.chain);
                }
            }
        }

        reports.push(KeyReport {
            delegate: match enrolled {
                Some(key) => owners.of(hash, key).map(status::BakerLink::address),
                None => owners.registrant(hash),
            },
            active_chains,
            public_key_hash: hash,
            public_key,
            loaded: loaded.contains_key(&hash),
            shared: admin.keyring.share_ring().held_shares(&hash),
            bakers: admin
                .keyring
                .share_ring()
                .held_shares(&hash)
                .map(|_| admin.keyring.share_ring().share_authorized_keys(&hash)),
            enrolled: enrolled.map(KeyPolicyReport::from_key),
        });
    }

    KeyReports {
        keys: reports,
        auto_signatures_available: true,
        bakers: admin.config.signer.bakers.clone(),
        signers: admin
            .config
            .devices()
            .map(|device| device.address.clone())
            .collect(),
        applied: state.map_or(0, |state| state.applied().map_or(0, |id| id.index)),
    }
}
