//! Tests which preattestations count as proof of another signer.

use rules::command::Edit;
use rules::state::{Chains, WatermarkState};
use tezos::message::SignableMessage;
use tezos::{Curve, LevelRound, Round, SecretKey, Signature};

use super::*;

const CHAIN: ChainId = ChainId::MAINNET;
const CURVES: [Curve; 4] = [
    Curve::Ed25519,
    Curve::Secp256k1,
    Curve::P256,
    Curve::Bls12_381,
];

/// A key that was enrolled with `--head` at level 100.
struct Baker {
    secret: SecretKey,
    key: EnrolledKey,
}

fn level(level: u32) -> Level {
    Level::new(level).unwrap()
}

impl Baker {
    fn new(curve: Curve) -> Self {
        let secret = SecretKey::generate(curve).unwrap();
        let chains = Chains::Listed([(CHAIN, level(130))].into());
        let policy = Edit::default().into_new_policy(chains);

        let mut key = EnrolledKey::new(secret.public_key().clone(), policy, 0);
        key.enabled = true;
        Self { secret, key }
    }

    fn signs_on(&self, chain: ChainId, at: u32, round: u32, content: u64) -> MempoolPreattestation {
        let curve = self.key.public_key.curve();
        let at = LevelRound::new(level(at), Round::new(round).unwrap());

        // Preattestations for tz4 keys have a different tag and omit the slot.
        let tag: &[u8] = if curve == Curve::Bls12_381 {
            &[40]
        } else {
            &[20, 0, 0]
        };
        let level = at.level.get().to_be_bytes();
        let round = at.round.get().to_be_bytes();
        let payload = content.to_be_bytes().repeat(4);
        let bytes = [
            &[0x12],
            &chain.as_bytes()[..],
            &[0; 32],
            tag,
            &level,
            &round,
            &payload,
        ]
        .concat();

        let signature = self.secret.sign(&bytes);
        let Ok(SignableMessage::Consensus(message)) = SignableMessage::decode(curve, bytes) else {
            panic!("no preattestation")
        };
        MempoolPreattestation { message, signature }
    }

    fn signs(&self, at: u32, round: u32, content: u64) -> MempoolPreattestation {
        self.signs_on(CHAIN, at, round, content)
    }

    fn set_watermark(&mut self, at: &MempoolPreattestation, state: WatermarkState) {
        let watermark = HighWatermark {
            level_round: at.message.level_round(),
            state,
            raised_at_s: 0,
        };
        let place = (CHAIN, Kind::Preattestation);
        self.key.watermarks.insert(place, watermark);
    }

    fn grant(&mut self, pending: &MempoolPreattestation) {
        let granted = WatermarkState::Granted {
            digest: pending.message.digest(),
            signature: None,
        };
        self.set_watermark(pending, granted);
    }

    fn is_proved_by(&self, head: u32, pending: MempoolPreattestation) -> bool {
        find_proof(&self.key, level(head), &[pending]).is_some()
    }
}

#[test]
fn a_signature_in_the_observation_period_is_a_proof_r24() {
    for baker in CURVES.map(Baker::new) {
        assert!(baker.is_proved_by(100, baker.signs(103, 0, 0)));
        assert!(baker.is_proved_by(100, baker.signs(200, 0, 0)));
    }
}

#[test]
fn the_last_signatures_of_the_old_signer_prove_nothing_r24() {
    let mut baker = Baker::new(Curve::Ed25519);
    assert!(!baker.is_proved_by(110, baker.signs(112, 0, 0)));
    // The octez-node lies about its head.
    assert!(!baker.is_proved_by(10, baker.signs(102, 0, 0)));

    let imported = baker.signs(129, 1, 0);
    baker.set_watermark(&imported, WatermarkState::Closed);
    assert!(!baker.is_proved_by(10, imported));
    assert!(baker.is_proved_by(10, baker.signs(129, 2, 0)));
}

#[test]
fn only_what_the_cluster_cannot_have_granted_is_a_proof_r24() {
    for mut baker in CURVES.map(Baker::new) {
        let own = baker.signs(200, 1, 0);
        baker.grant(&own);
        assert!(is_last_granted(&baker.key, &own.message));

        for (at, round, content, is_proof) in [
            (200, 1, 0, false),
            (200, 0, 1, false),
            (199, 2, 1, false),
            (200, 1, 1, true),
            (200, 2, 0, true),
            (201, 0, 0, true),
        ] {
            let pending = baker.signs(at, round, content);
            let is_own = is_last_granted(&baker.key, &pending.message);
            assert_eq!(is_own, (at, round, content) == (200, 1, 0));
            let found = baker.is_proved_by(150, pending);
            assert_eq!(found, is_proof, "{at} {round} {content}");
        }
    }
}

#[test]
fn an_invented_preattestation_proves_nothing_r24() {
    for curve in CURVES {
        let baker = Baker::new(curve);
        let other_baker = Baker::new(curve);
        let later = baker.signs(201, 0, 0);
        let with_signature_of = |other: MempoolPreattestation| MempoolPreattestation {
            message: later.message.clone(),
            signature: other.signature,
        };

        let other_chain = baker.signs_on(ChainId(*b"test"), 201, 0, 0);
        for forged in [
            other_baker.signs(201, 0, 0),
            with_signature_of(baker.signs(100, 0, 0)),
            with_signature_of(other_chain.clone()),
            other_chain,
        ] {
            let both = [forged.clone(), later.clone()];
            assert!(!baker.is_proved_by(150, forged));
            let found = find_proof(&baker.key, level(150), &both).unwrap();
            assert_eq!(found.signature, later.signature);
        }
    }
}

#[test]
fn a_tz3_signature_with_a_high_s_is_a_proof_r24() {
    let baker = Baker::new(Curve::P256);
    let mut pending = baker.signs(110, 0, 0);
    let low = p256::ecdsa::Signature::from_slice(pending.signature.as_raw()).unwrap();
    let high = p256::ecdsa::Signature::from_scalars(*low.r(), -*low.s()).unwrap();
    pending.signature = Signature::from_raw(Curve::P256, &high.to_bytes()).unwrap();
    assert!(baker.is_proved_by(100, pending));
}
