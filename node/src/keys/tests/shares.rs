//! Tests share files and the trust state for threshold keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rules::NodeId;
use tezos::Sharing;

use super::*;
use crate::keys::share_file::{self, ShareFile, ShareSecret};
use crate::keys::threshold_keys::ThresholdKeys;

/// A format 1 share that version 0.6.0 wrote, encrypted with [`PASSWORD`].
const GOLDEN: &str = include_str!("format-1.share");

fn split(full_key: &SecretKey) -> BTreeMap<NodeId, ShareFile> {
    let (sharing, secrets) = Sharing::split(full_key, 2, &[1, 2, 3].into()).unwrap();
    let file = |holder, secret: SecretKey| ShareFile {
        sharing: sharing.clone(),
        holder,
        split: None,
        possession: full_key
            .prove_possession(full_key.public_key().as_raw())
            .unwrap(),
        secret: ShareSecret::Encrypted(secret.encrypt(PASSWORD.as_bytes()).unwrap()),
    };
    secrets
        .into_iter()
        .map(|(holder, secret)| (NodeId(holder), file(NodeId(holder), secret)))
        .collect()
}

#[test]
fn a_format_1_share_round_trips() {
    let keys = TestKeys::new();
    let share = ShareFile::parse(GOLDEN).unwrap();
    let path = share.store(&keys.key_dir(), None).unwrap();
    assert_eq!(path, keys.key_dir().join(format!("{}.share", share.key())));
    assert_eq!(fs::read_to_string(path).unwrap(), GOLDEN);

    let held = keys
        .load()
        .unwrap()
        .share_ring()
        .held_shares(&share.key())
        .unwrap();
    assert_eq!(
        held.shares[0].to_string(),
        "any 2 of nodes 1, 2 and 3 can sign"
    );
}

#[test]
fn a_format_2_share_round_trips_and_rejects_an_altered_split_number() {
    let keys = TestKeys::new();
    let golden = include_str!("format-2.share");
    let share = ShareFile::parse(golden).unwrap();
    assert_eq!(
        fs::read_to_string(share.store(&keys.key_dir(), None).unwrap()).unwrap(),
        golden
    );

    assert!(
        ShareFile::parse(&golden.replace(r#""number": 1"#, r#""number": 9"#))
            .unwrap_err()
            .contains("`split`")
    );
}

#[test]
fn format_1_records_load_unless_damaged() {
    let keys = TestKeys::new();
    let golden = include_str!("shared-keys-format-1.json");
    let file = keys
        .key_dir()
        .join(raft_store::data_dir::layout::THRESHOLD_KEYS);
    keys.write(&file, golden, 0o600);

    let records = ThresholdKeys::load_from_data_dir(&keys.key_dir()).unwrap();
    let share = ShareFile::parse(include_str!("format-2.share")).unwrap();
    assert_eq!(records.by_key[&share.key()].splits.newest, share.split);
    let authorized_keys = records.authorized_keys(&share.key(), &[]);
    assert!(
        authorized_keys.len() == 1 && golden.matches("edpk").count() == 2,
        "one of two is revoked"
    );

    for damaged in [
        &golden[..golden.len() / 2],
        &golden.replace(r#""format": 1"#, r#""format": 2"#),
    ] {
        keys.write(&file, damaged, 0o600);
        assert!(
            ThresholdKeys::load_from_data_dir(&keys.key_dir())
                .unwrap_err()
                .message
                .contains("is damaged")
        );
    }
}

#[test]
fn a_reload_decrypts_only_what_has_changed() {
    let keys = TestKeys::new();
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let write = || {
        file::write(
            &keys.key_dir(),
            secret.public_key(),
            &secret.encrypt(PASSWORD.as_bytes()).unwrap(),
        )
        .unwrap()
    };
    write();
    let key = ShareFile::parse(GOLDEN).unwrap().key();
    ShareFile::parse(GOLDEN)
        .unwrap()
        .store(&keys.key_dir(), None)
        .unwrap();
    let keyring = keys
        .load()
        .unwrap()
        .with_default_authorized_keys(vec![secret.public_key().clone()]);
    let open = || {
        keyring.reload(PastFailures::Keep, Duration::ZERO).unwrap();
        (
            keyring
                .signer(&secret.public_key().hash(), SignatureMode::Recorded)
                .unwrap(),
            keyring.share_ring().shares(&key).unwrap().remove(0),
        )
    };

    let (signer, share) = open();
    let (cached_signer, cached_share) = open();
    assert!(Arc::ptr_eq(&signer, &cached_signer));
    assert!(Arc::ptr_eq(&share, &cached_share));

    write();
    let (new_signer, _) = open();
    assert!(!Arc::ptr_eq(&signer, &new_signer));

    let KeystoreConfig::File { password, .. } = &keys.sources()[0] else {
        panic!("no key files")
    };
    keys.write(&password.path().unwrap(), "another", 0o600);
    assert_eq!(keyring.check_files().unwrap_err().exit, Exit::Password);
}

#[test]
fn a_share_with_any_changed_field_is_refused() {
    let keys = TestKeys::new();
    let golden: serde_json::Value = serde_json::from_str(GOLDEN).unwrap();
    let path = ShareFile::parse(GOLDEN)
        .unwrap()
        .store(&keys.key_dir(), None)
        .unwrap();
    let other = SecretKey::generate(Curve::Bls12_381).unwrap();
    let encrypted = other.encrypt(PASSWORD.as_bytes()).unwrap();

    for (field, value, reason) in [
        ("/format", 3.into(), "newer format than this version reads"),
        ("/format", 2.into(), "has not signed its `split`"),
        ("/holder", 3.into(), "not the share of its `holder`"),
        ("/holder", 0.into(), "not the share of its `holder`"),
        ("/holders/2", 4.into(), "does not match"),
        (
            "/coefficients/1",
            other.public_key().to_string().into(),
            "does not match",
        ),
        (
            "/possession",
            other.sign(b"").to_string().into(),
            "proof of possession",
        ),
        (
            "/secret",
            encrypted.to_string().into(),
            "not the share of its `holder`",
        ),
        ("/secret", other.reveal().as_str().into(), "invalid at line"),
    ] {
        let mut changed = golden.clone();
        *changed.pointer_mut(field).unwrap() = value;
        keys.write(&path, &changed.to_string(), 0o600);
        let (exit, text) = keys.load_error();
        assert!(
            exit == Exit::Damaged && text.contains(reason) && !text.contains("BLsk"),
            "{field}: {text}"
        );
    }

    for end in 0..GOLDEN.trim_end().len() {
        ShareFile::parse(&GOLDEN[..end]).unwrap_err();
    }
}

#[test]
fn a_share_is_usable_only_by_its_holder_and_with_a_trusted_baker() {
    let keys = TestKeys::new();
    let share = ShareFile::parse(GOLDEN).unwrap();
    share.store(&keys.key_dir(), None).unwrap();
    let baker = SecretKey::generate(Curve::Ed25519).unwrap();
    let shares = |node, authorized_keys: &[PublicKey]| {
        let keyring = keys
            .load()
            .unwrap()
            .with_default_authorized_keys(authorized_keys.to_vec());
        keyring.set_node(node);
        assert!(
            keyring
                .signer(&share.key(), SignatureMode::Recorded)
                .is_err()
        );
        keyring
            .share_ring()
            .shares(&share.key())
            .map(|shares| shares.len())
            .map_err(|error| error.message)
    };

    let authorized_keys = [baker.public_key().clone()];
    assert_eq!(shares(NodeId(1), &authorized_keys), Ok(1));
    assert_eq!(
        shares(NodeId(1), &[]),
        Err(no_authorized_key_message(&share.key()))
    );
    assert_eq!(
        shares(NodeId(2), &authorized_keys),
        Err("this node's share belongs to node 1".to_owned())
    );
}

#[test]
fn storing_a_new_share_keeps_the_older_ones() {
    let keys = TestKeys::new();
    let dir = keys.key_dir();
    let full_key = SecretKey::generate(Curve::Bls12_381).unwrap();
    let key = full_key.public_key().hash();
    let shares = [(); 3].map(|()| split(&full_key).remove(&NodeId(1)).unwrap());
    let order = || -> Vec<_> {
        share_file::read_all(&dir)
            .unwrap()
            .into_iter()
            .map(|(_, file)| shares.iter().position(|share| *share == file).unwrap())
            .collect()
    };

    for share in [&shares[0], &shares[1], &shares[1]] {
        share.store(&dir, None).unwrap();
    }
    assert_eq!(order(), [0, 1]);

    // Changing an old share's password doesn't make it the newest.
    let old = dir.join(format!("{key}.old-1.share"));
    shares[0].store(&dir, Some(&old)).unwrap();
    assert_eq!(order(), [0, 1]);

    // Simulate an import that is killed after its rename, and then repeated.
    raft_store::disk::rename(
        &dir.join(format!("{key}.share")),
        &dir.join(format!("{key}.old-2.share")),
    )
    .unwrap();
    assert_eq!(
        keys.load()
            .unwrap()
            .share_ring()
            .held_shares(&key)
            .unwrap()
            .shares
            .len(),
        2
    );
    shares[2].store(&dir, None).unwrap();
    assert_eq!(order(), [0, 1, 2]);

    shares[0].store(&dir, None).unwrap();
    assert_eq!(order(), [1, 2, 0]);

    let keyring = keys.load().unwrap();
    keyring
        .share_ring()
        .delete_shares(
            &keyring
                .share_ring()
                .held_shares(&key)
                .unwrap()
                .old_split_ids(),
            Duration::ZERO,
        )
        .unwrap();
    assert_eq!(order(), [0]);
    assert_eq!(
        keyring.share_ring().held_shares(&key).unwrap().shares.len(),
        1
    );
}

#[test]
fn records_in_a_future_format_advise_reinstalling() {
    let keys = TestKeys::new();
    let file = keys
        .key_dir()
        .join(raft_store::data_dir::layout::THRESHOLD_KEYS);
    for (text, is_newer) in [(r#"{"format":99}"#, true), (r#"{"format":0}"#, false)] {
        keys.write(&file, text, 0o600);
        let error = ThresholdKeys::load_from_data_dir(&keys.key_dir()).unwrap_err();
        assert_eq!(error.message.contains("reinstall"), is_newer, "{error}");
    }
}

#[test]
fn a_share_in_a_future_format_advises_reinstalling() {
    let keys = TestKeys::new();
    let file = keys.key_dir().join("future.share");
    for (text, is_newer) in [(r#"{"format":99}"#, true), (r#"{"format":0}"#, false)] {
        keys.write(&file, text, 0o600);
        let error = share_file::read_all(&keys.key_dir()).unwrap_err();
        assert_eq!(error.message.contains("reinstall"), is_newer, "{error}");
    }
}
