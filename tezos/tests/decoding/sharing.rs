//! Tests splitting a key into shares and combining their partial signatures.

use std::collections::{BTreeMap, BTreeSet};

use tezos::{Curve, SecretKey, Sharing, SharingError, Signature};

use crate::cases::{self, bytes, curve, text};

const MESSAGE: &[u8] = b"\x13 an attestation";

fn generate() -> SecretKey {
    SecretKey::generate(Curve::Bls12_381).unwrap()
}

/// Returns the partial signatures of every subset of the holders, including the empty one.
fn partial_signature_subsets(
    shares: &BTreeMap<u64, SecretKey>,
    message: &[u8],
) -> Vec<BTreeMap<u64, Signature>> {
    let mut subsets = vec![BTreeMap::new()];
    for (holder, share) in shares {
        let partial = share.sign(message);
        for mut subset in subsets.clone() {
            subset.insert(*holder, partial.clone());
            subsets.push(subset);
        }
    }
    subsets
}

#[test]
fn any_threshold_of_shares_reproduces_the_full_keys_signature() {
    let key = generate();
    let five = [1, 2, 7, 300, u64::MAX];
    for (threshold, holders) in [(2, &five[..3]), (3, &five), (4, &five)] {
        let holders = BTreeSet::from_iter(holders.iter().copied());
        let (sharing, shares) = Sharing::split(&key, threshold, &holders).unwrap();

        for parts in partial_signature_subsets(&shares, MESSAGE) {
            let expected = (parts.len() >= threshold).then(|| key.sign(MESSAGE));
            assert_eq!(sharing.combine(&parts), expected, "{:?}", parts.keys());
        }

        for (holder, share) in &shares {
            assert_eq!(
                sharing.public_share(*holder).as_ref(),
                Some(share.public_key())
            );
            assert_ne!(share.public_key(), key.public_key());
        }
        assert_eq!(sharing.public_share(0), None);
    }
}

#[test]
fn threshold_signatures_match_taquito() {
    let mut reproduced = 0;
    for entry in cases::group("signatures") {
        let Some(secret) = entry["secret_key"].as_str() else {
            continue;
        };
        if curve(&entry) != Curve::Bls12_381 {
            continue;
        }

        let key = SecretKey::parse(secret).unwrap();
        let (sharing, shares) = Sharing::split(&key, 2, &[1, 2, 3].into()).unwrap();
        for parts in partial_signature_subsets(&shares, &bytes(&entry, "message_hex"))
            .iter()
            .filter(|parts| parts.len() == 2)
        {
            assert_eq!(
                sharing.combine(parts).unwrap().to_string(),
                text(&entry, "signature")
            );
            reproduced += 1;
        }
    }
    assert!(reproduced >= 3);
}

#[test]
fn fewer_shares_than_the_threshold_make_no_signature() {
    let key = generate();
    let (sharing, shares) = Sharing::split(&key, 3, &(1..=5).collect()).unwrap();

    // An attacker with two shares combines them as if the threshold were 2.
    let coefficients: Vec<_> = sharing.coefficients().take(2).cloned().collect();
    let lower = Sharing::new(&coefficients, [1, 2, 3].into()).unwrap();

    let parts = [1, 2].map(|id| (id, shares[&id].sign(MESSAGE))).into();
    assert_ne!(lower.combine(&parts).unwrap(), key.sign(MESSAGE));
}

#[test]
fn shares_from_different_splits_cannot_be_combined() {
    let key = generate();
    let split = || Sharing::split(&key, 2, &[1, 2, 3].into()).unwrap();
    let (old, old_shares) = split();
    let (new, new_shares) = split();
    assert_ne!(old.id(), new.id());
    let parts = [
        (1, old_shares[&1].sign(MESSAGE)),
        (2, new_shares[&2].sign(MESSAGE)),
    ]
    .into();
    assert_ne!(new.combine(&parts).unwrap(), key.sign(MESSAGE));
}

#[test]
fn a_partial_signature_must_be_a_valid_point_from_a_holder() {
    let key = generate();
    let (sharing, shares) = Sharing::split(&key, 2, &[1, 2, 3].into()).unwrap();
    let own = (2, shares[&2].sign(MESSAGE));

    let mut infinity = [0; 96];
    infinity[0] = 0xc0;
    for raw in [infinity, [0xff; 96]] {
        let other = (1, Signature::from_raw(Curve::Bls12_381, &raw).unwrap());
        assert_eq!(sharing.combine(&[other, own.clone()].into()), None);
    }
    assert_eq!(sharing.combine(&[(0, key.sign(MESSAGE)), own].into()), None);
}

#[test]
fn unsafe_split_parameters_are_refused() {
    let key = generate();
    let split = |threshold, holders: &[u64]| {
        Sharing::split(&key, threshold, &holders.iter().copied().collect()).unwrap_err()
    };
    std::assert_matches!(split(2, &[0, 1, 2]), SharingError::Holders);

    for (threshold, count) in [
        (0, 3),
        (1, 3),
        (1, 1),
        (4, 3),
        (2, 4),
        (2, 5),
        (usize::MAX, 3),
    ] {
        let error = split(threshold, &[1, 2, 3, 4, 5][..count]);
        std::assert_matches!(error, SharingError::Threshold, "{threshold} of {count}");
    }

    let tz1 = SecretKey::generate(Curve::Ed25519).unwrap();
    std::assert_matches!(
        Sharing::split(&tz1, 2, &[1, 2, 3].into()),
        Err(SharingError::Curve)
    );
}
