//! Pins the wire format of every extension, because nodes of different versions run together during
//! an upgrade.

use std::time::Duration;

use rules::member::{Fingerprint, Member};
use rules::{ClusterId, NodeId};
use tezos::{Curve, Digest, Level, Signature};

use super::announcement::{Announcement, Claim, LastSigned};
use super::baseline::{Baseline, ExpandError};
use super::*;
use crate::keys::device::AttemptOutcome;
use crate::keys::share::{HeldShares, ShareReport};
use crate::peers::candidate_filter::tests::hello;

fn golden_bytes() -> BTreeMap<u8, Vec<u8>> {
    let diagnostics = concat!(
        r#"{"name":"paris","checks":{},"settings":{},"is_scraped":false,"ports":null,"#,
        r#""drill":{"passed_at_s":null,"failed":false},"faults":[],"unsigned":[],"#,
        r#""speed":{"signed":0,"total_us":0,"slowest_us":0},"fsync_us":null,"#,
        r#""trips_ms":{"2":40},"far":[],"#,
        r#""shared":{},"whole_keys":[],"retired":[],"extra_bakers":[]}"#,
    );
    let tallies = r#"{"chain":[0,null],"bakers":{},"keys":{}}"#;
    let records = r#"{"records":{"findings":{}},"blind":"offline"}"#;
    let binary = [
        (2, "017319f3d301020304040404040404040404040404040404"),
        (
            3,
            "01bd0494990115000000000000000000000000000000000000000000012005050505050505050505\
             0505050505050505050505050505050505050505050502030102030300",
        ),
        (5, ""),
        (
            6,
            "01d49411720106060606060606060606060606060606060606060606060606060606060606060107\
             070707070707070707070707070707076e313a373130310101076e313a3731303106060606060606\
             06060606060606060606060606060606060606060606060606010606060606060606060606060606\
             06060606060606060606060606060606060600000115000000000000000000000000000000000000\
             00000000010a010b0000",
        ),
        (
            7,
            "016c0b788d0115000000000000000000000000000000000000000000020102610308080808080808\
             08080808080808080808080808080808080808080808080808080808080808080808080808080808\
             08080808080808080808080808080808080808080808080808080808080808080808080808080808\
             0808080808080808080401076e313a37313031060606060606060606060606060606060606060606\
             06060606060606060606061e",
        ),
        (
            8,
            "01265dee650115000000000000000000000000000000000000000000010920050505050505050505\
             050505050505050505050505050505050505050505050501",
        ),
        (9, ""),
        (10, "019adadb16010001020001030400"),
        (
            11,
            "01b8bacab10115000000000000000000000000000000000000000000",
        ),
        (
            12,
            "01b8bacab10115000000000000000000000000000000000000000000",
        ),
        (16, "01a66ca81001"),
    ];

    let mut encoded = BTreeMap::from([
        (0, diagnostics.into()),
        (1, records.into()),
        (17, tallies.into()),
    ]);
    encoded.extend(binary.map(|(tag, digits)| (tag, hex::decode(digits).unwrap())));
    encoded
}

fn golden_values() -> Extensions {
    let key = PublicKeyHash::from_bytes(&[0; 21]).unwrap();
    let digest = Digest([5; 32]);
    let share = ShareReport {
        id: digest,
        threshold: 2,
        holders: [1, 2, 3].map(NodeId).into(),
        holder: NodeId(3),
    };
    let last = LastSigned {
        key,
        bytes: vec![1, 2],
        signature: Signature::from_raw(Curve::Bls12_381, &[8; 96]).unwrap(),
    };
    let member = Member {
        address: "n1:7101".parse().unwrap(),
        fingerprint: Fingerprint([6; 32]),
    };
    let claim = Claim {
        key,
        chain: None,
        enabled: true,
        first_level: Level::new(10).unwrap(),
        highest_level: Level::new(11),
        is_new: false,
        last_signed: None,
    };
    let announcement = Announcement {
        cluster: Some(ClusterId([7; 16])),
        address: member.address.clone(),
        members: [(NodeId(1), member.clone())].into(),
        reachable_quorum: [member.fingerprint].into(),
        claims: vec![claim],
        ..Announcement::default()
    };

    Extensions {
        diagnostics: Some(NodeDiagnostics {
            name: Some("paris".parse().unwrap()),
            round_trips_ms: [(NodeId(2), 40)].into(),
            ..NodeDiagnostics::default()
        }),
        records: Some(RecordsReport {
            records: SharedRecords::default(),
            unmonitored_reason: Some("offline".to_owned()),
        }),
        trusted_boots: [(
            NodeId(2),
            Boot {
                counter: 3,
                nonce: [4; 16],
            },
        )]
        .into(),
        shares: [(
            key,
            HeldShares {
                shares: vec![share],
                has_whole_key: false,
            },
        )]
        .into(),
        stuck: true,
        announcements: vec![Arc::new(VerifiedAnnouncement {
            sender: member.fingerprint,
            content: announcement,
        })],
        signing_history: Some(SigningHistory {
            signed: vec![SignatureRecord { last, era: 4 }],
            probed_minutes: vec![(member, 30)],
        }),
        device_keys: [(
            key,
            Some(FailedAttempt {
                entry: 9,
                message: digest,
                outcome: AttemptOutcome::Pending,
            }),
        )]
        .into(),
        is_voting_only: true,
        latency: Some(Latency {
            disk: Duration::from_secs(1),
            keystore: Some(Duration::from_secs(2)),
            rtts: [(NodeId(3), Duration::from_secs(4))].into(),
        }),
        trial_keys: [key].into(),
        deterministic_keys: [key].into(),
        chain_access: ChainAccess::Failing,
        tallies: None,
    }
}

#[test]
fn every_extension_keeps_its_wire_format() {
    assert_eq!(golden_values().encode(), golden_bytes());

    let (decoded, errors) = Extensions::decode(&golden_bytes());
    assert_eq!(errors, DecodeErrors::new());
    assert_eq!(decoded.encode(), golden_bytes());
}

#[test]
fn compressed_hellos_keep_their_wire_format() {
    let baseline = Baseline::new("1st request".into(), "1st response".into());
    let request = baseline.compress_request(b"2nd request", 48).unwrap();
    assert_eq!(
        hex::encode(&request),
        "0118aecc04201ec311c09a9f54ef343fa562dfc9b224dc1b5a0d064d7909838ae987803f72210103\
         326e640308020000"
    );
    assert_eq!(baseline.expand_request(&request).unwrap(), b"2nd request");

    let reply = baseline.compress_reply(b"2nd response").unwrap();
    assert_eq!(hex::encode(&reply), "0119b52bc70103326e640309");
    assert_eq!(baseline.expand_reply(&reply).unwrap(), b"2nd response");
}

#[test]
fn a_compressed_request_needs_the_same_baseline_in_both_directions() {
    let compressed = Baseline::new("request".into(), "reply".into())
        .compress_request(b"next", 0)
        .unwrap();
    for (request, reply) in [("other", "reply"), ("request", "other")] {
        let expanded = Baseline::new(request.into(), reply.into()).expand_request(&compressed);
        std::assert_matches!(expanded, Err(ExpandError::UnknownBaseline));
    }
}

#[test]
fn padding_and_unknown_tags_are_ignored() {
    let mut hello = hello(2, None, None);
    pad(&mut hello, 3);
    assert_eq!(hello.raw_extensions, [(4, vec![0, 0, 0])].into());

    hello.raw_extensions.insert(255, vec![1]);
    let (decoded, errors) = Extensions::decode(&hello.raw_extensions);
    assert!(errors.is_empty());
    assert_eq!(decoded.encode(), Extensions::default().encode());
}

#[test]
fn a_malformed_extension_does_not_affect_the_others() {
    for tag in [
        Tag::Note,
        Tag::Records,
        Tag::TrustedBoots,
        Tag::Shares,
        Tag::Announcements,
        Tag::SigningHistory,
        Tag::DeviceKeys,
        Tag::Latency,
        Tag::TrialKeys,
        Tag::DeterministicKeys,
        Tag::ChainAccess,
        Tag::Tallies,
    ] {
        let mut encoded = golden_bytes();
        encoded.get_mut(&tag.into()).unwrap().pop();
        let (decoded, errors) = Extensions::decode(&encoded);
        assert_eq!(Vec::from_iter(errors.into_keys()), [tag]);

        // It counts as absent, which for the trusted boots means that the peer trusts nobody.
        encoded.remove(&tag.into());
        assert_eq!(decoded.trusted_boots.is_empty(), tag == Tag::TrustedBoots);
        for (tag, empty) in Extensions::default().encode() {
            encoded.entry(tag).or_insert(empty);
        }
        assert_eq!(decoded.encode(), encoded);
    }
}
