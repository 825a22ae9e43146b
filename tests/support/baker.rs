//! A baker with an authorized key of its own, for tests that need two.

use std::sync::Arc;

use cli::dev::message::consensus;
use client::{Client, Options};
use tezos::Kind::{Attestation, Block, Preattestation};
use tezos::{Curve, Kind, PublicKey, SecretKey};

use crate::support::checker::Checker;
use crate::support::world::{CHAIN, Outcome, World, level_round, sign_with_retry};

#[derive(Clone)]
pub(crate) struct Baker {
    pub(crate) authorized_key: PublicKey,
    pub(crate) key: PublicKey,
    client: Arc<Client>,
    checker: Arc<Checker>,
}

impl Baker {
    /// Creates and authorizes two bakers, which try the nodes in opposite orders.
    pub(crate) async fn authorized_pair(world: &World, curve: Curve) -> [Self; 2] {
        let bakers = Self::unauthorized_pair(world, curve);
        Self::authorize(world, &bakers.each_ref()).await;
        bakers
    }

    pub(crate) fn unauthorized_pair(world: &World, curve: Curve) -> [Self; 2] {
        Self::pair_for(world, &world.key(curve))
    }

    /// Creates two unauthorized bakers for a key that the test has enrolled itself.
    pub(crate) fn pair_for(world: &World, key: &PublicKey) -> [Self; 2] {
        [[1, 2, 3], [3, 2, 1]].map(|ids| {
            let secret = SecretKey::generate(Curve::Ed25519).unwrap();
            let authorized_key = secret.public_key().clone();
            let nodes = ids.map(|id| world.node(id).signer_url().parse().unwrap());
            let options = Options {
                authentication: Some(secret),
                ..Options::default()
            };
            let client = Client::new(nodes.into(), options);

            Self {
                authorized_key,
                key: key.clone(),
                client: Arc::new(client.unwrap()),
                checker: Arc::clone(&world.checker),
            }
        })
    }

    /// Authorizes exactly these bakers, with a command on node 1.
    pub(crate) async fn authorize(world: &World, bakers: &[&Self]) {
        let hash = bakers[0].key.hash().to_string();
        let options: Vec<_> = bakers
            .iter()
            .map(|baker| format!("--authorized-key={}", baker.authorized_key))
            .collect();

        let mut command = vec!["key", "edit", &hash, "--yes"];
        command.extend(options.iter().map(String::as_str));
        world.quorate(1, &command).await;
    }

    pub(crate) async fn sign(
        &self,
        kind: Kind,
        (level, round): (u32, u32),
        payload: u64,
    ) -> Outcome {
        let message = consensus(
            self.key.curve(),
            kind,
            CHAIN,
            level_round(level, round),
            payload,
        );
        sign_with_retry(&self.client, &self.checker, &self.key, &message).await
    }

    /// Requests every message of a round, as Octez does, and returns the attestation's outcome.
    pub(crate) async fn bake(self, at: (u32, u32), block: u64) -> Outcome {
        // Each baker proposes its own block, but both vote for the same payload.
        let (_, round) = at;
        let payload = u64::from(round);

        self.sign(Block, at, block).await;
        self.sign(Preattestation, at, payload).await;
        self.sign(Attestation, at, payload).await
    }
}
