//! Tests the conversion of replies to HTTP responses, and their encoding between nodes.

use http_body_util::BodyExt as _;
use hyper::header;
use rules::command::{LimitedItem, Refusal};
use tezos::{
    Ballot, ChainId, Curve, Kind, Level, LevelRound, OperationName, PublicKeyHash, Round,
    SecretKey, Signature,
};

use super::*;
use crate::admission::AdmissionError;

mod rows;

pub(crate) use rows::rows;

const KEY: &str = "tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb";

fn key() -> PublicKeyHash {
    KEY.parse().unwrap()
}

fn mainnet() -> ChainId {
    "NetXdQprcVkpaWU".parse().unwrap()
}

fn at(level: u32, round: u32) -> LevelRound {
    LevelRound::new(Level::new(level).unwrap(), Round::new(round).unwrap())
}

fn signature() -> Signature {
    SecretKey::generate(Curve::Ed25519)
        .unwrap()
        .sign(b"a message")
}

async fn body(reply: &Reply) -> String {
    let body = reply
        .to_http()
        .into_body()
        .collect()
        .await
        .unwrap()
        .to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

/// Returns the `msg` of an error trace, and checks the rest of it.
async fn message(reply: &Reply) -> String {
    let trace: serde_json::Value = serde_json::from_str(&body(reply).await).unwrap();
    let [failure] = trace.as_array().unwrap().as_slice() else {
        panic!("{trace}")
    };
    assert_eq!(failure["kind"], "temporary");
    assert_eq!(failure["id"], "failure");
    assert_eq!(failure.as_object().unwrap().len(), 3);
    failure["msg"].as_str().unwrap().to_owned()
}

fn refused(refusal: Refusal) -> Reply {
    Refused {
        key: key(),
        consensus: Some((mainnet(), Kind::Attestation, at(10, 0))),
        refusal,
    }
    .into()
}

#[tokio::test]
async fn every_refusal_and_failure_has_its_status_and_reason_r43() {
    for (reply, status, reason) in rows() {
        let response = reply.to_http();
        assert_eq!(response.status(), status, "{reason}");
        assert_eq!(response.headers()[header::CONTENT_TYPE], "application/json");
        assert_eq!(reply.reason().map(Reason::name), Some(reason), "{reason}");

        let overloaded = matches!(reply, Reply::Failed(Failed::Overloaded(_)));
        assert_eq!(
            response.headers().contains_key(header::RETRY_AFTER),
            overloaded,
            "{reason}"
        );
    }
}

async fn all_messages() -> String {
    let mut messages = String::new();
    for (reply, _, reason) in rows() {
        messages.push_str(&format!("{reason}: {}\n", message(&reply).await));
    }
    messages
}

/// After changing a message, run `make reference` and review the diff.
#[tokio::test]
async fn the_message_reference_is_up_to_date() {
    test_kit::reference::assert_up_to_date(
        "node/src/request/reply/tests/messages.txt",
        &all_messages().await,
    );
}

/// Other programs recognize these phrases, so regenerating the messages must not change them.
#[tokio::test]
async fn refusals_keep_the_phrases_of_octez_signer() {
    let messages = all_messages().await;
    for beginning in [
        "unknown_key: no keys for the source contract",
        "not_authenticated: missing authentication signature field",
        "bad_authentication: invalid authentication signature",
        "kind_not_allowed: magic byte 0x11 not allowed",
        "operation_not_allowed: magic byte 0x03 not allowed",
        "not_bls_key: Request to prove possession is not allowed",
        "below_watermark: attestation level 10 below high watermark 12",
        "below_watermark: attestation level 10 and round 0 not above high watermark (10,1)",
        "conflict: attestation level 10 and round 0 already signed with different data",
    ] {
        assert!(messages.contains(beginning), "{beginning}");
    }
}

#[tokio::test]
async fn a_replayed_signature_has_the_same_response() {
    let signature = signature();
    for replayed in [false, true] {
        let reply = Reply::Signed {
            signature: signature.clone(),
            replayed,
        };
        assert_eq!(reply.to_http().status(), 200);
        assert_eq!(
            body(&reply).await,
            format!("{{\"signature\":\"{signature}\"}}\n")
        );
        assert_eq!(reply.reason().map(Reason::name), None);
    }

    let proven = Reply::Proven {
        proof: signature.clone(),
    };
    assert_eq!(
        body(&proven).await,
        format!("{{\"bls_prove_possession\":\"{signature}\"}}\n")
    );
}

#[test]
fn no_status_means_both_a_refusal_and_a_failure_p4() {
    let refused = [400, 401, 403, 404, 409, 413];
    let failed = [500, 502];

    for (reply, status, reason) in rows() {
        match reply {
            Reply::Refused(_) => assert!(refused.contains(&status), "{reason}"),
            Reply::Failed(_) => assert!(failed.contains(&status), "{reason}"),
            Reply::Signed { .. } | Reply::Proven { .. } => panic!("{reason}"),
        }
    }
}

#[test]
fn an_encoded_reply_keeps_its_type_r21() {
    let signed = Reply::Signed {
        signature: signature(),
        replayed: true,
    };

    for (reply, ..) in rows().into_iter().chain([(signed, 200, "")]) {
        let bytes = raft_store::codec::encode(&reply).unwrap();
        assert_eq!(raft_store::codec::decode::<Reply>(&bytes).unwrap(), reply);
    }
}

#[test]
fn refused_operator_commands_share_one_status_and_reason() {
    for refusal in [
        Refusal::Generation {
            expected: 1,
            actual: 2,
        },
        Refusal::AlreadyEnrolled,
        Refusal::ImportIntoEnabled,
        Refusal::FirstLevelTooLow {
            chain: mainnet(),
            first_level: Level::ZERO,
            watermark: at(1, 0),
        },
        Refusal::AlreadyHigher {
            watermark: at(1, 0),
        },
        Refusal::NoLevelAbove {
            watermark: at(1, 0),
        },
        Refusal::CompanionPolicy,
        Refusal::TooMany {
            item: LimitedItem::Chains,
            count: 2,
            limit: 1,
        },
        Refusal::FormatNotAgreed {
            format: 2,
            agreed: 1,
        },
    ] {
        let reply = refused(refusal);
        assert_eq!(
            (
                reply.to_http().status().as_u16(),
                reply.reason().map(Reason::name)
            ),
            (409, Some("command_refused"))
        );
    }
}
