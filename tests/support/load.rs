//! Keeps requesting signatures while a test does something else.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use client::Client;
use tezos::{Curve, PublicKey};
use tokio::task::JoinHandle;

use crate::support::checker::Checker;
use crate::support::world::{World, attestation, rounds, try_sign, wait_for_signatures};

/// Bakers that keep requesting signatures in the background.
#[derive(Default)]
pub(crate) struct SigningLoad {
    signed: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    bakers: Vec<JoinHandle<()>>,
}

impl SigningLoad {
    /// Starts one baker for each curve's key.
    pub(crate) fn start(world: &World, curves: &[Curve]) -> Self {
        let mut load = Self::default();
        for curve in curves {
            let baker = bake(
                world.client(&[1, 2, 3]),
                (Arc::clone(&world.checker), world.key(*curve)),
                Arc::clone(&load.signed),
                Arc::clone(&load.stop),
            );
            load.bakers.push(tokio::spawn(baker));
        }
        load
    }

    pub(crate) async fn wait_for_progress(&self) {
        wait_for_signatures(&self.signed, 20).await;
    }

    /// Stops the bakers, and fails the test if one of them panicked.
    pub(crate) async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        for baker in self.bakers {
            baker.await.unwrap();
        }
    }
}

/// Requests attestations for successive rounds until `stop` is set. Panics if one isn't signed.
pub(crate) async fn bake(
    client: Client,
    (checker, key): (Arc<Checker>, PublicKey),
    signed: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
) {
    for at in rounds(5) {
        if stop.load(Ordering::Relaxed) {
            return;
        }

        let message = attestation(&key, at, 0);
        try_sign(&client, &checker, &key, &message)
            .await
            .signature();
        signed.fetch_add(1, Ordering::Relaxed);
    }
}
