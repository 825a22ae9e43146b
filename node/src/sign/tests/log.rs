//! Tests the log line that is written for each decision.

use std::io;
use std::sync::Mutex;

use raft_store::types::EntryId;
use rules::NodeId;
use tezos::SecretKey;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;

use super::*;

#[derive(Clone, Default)]
struct LogBuffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for LogBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'writer> MakeWriter<'writer> for LogBuffer {
    type Writer = Self;

    fn make_writer(&'writer self) -> Self {
        self.clone()
    }
}

fn logged_fields(context: &RequestContext<'_>, reply: &Reply) -> serde_json::Value {
    let lines = LogBuffer::default();
    let layer = tracing_subscriber::fmt::layer()
        .json()
        .with_writer(lines.clone());
    let subscriber = tracing_subscriber::registry().with(layer);
    tracing::subscriber::with_default(subscriber, || {
        decision_log::write(context, reply, NodeId(2));
    });
    let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    let line: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (&line["level"], &line["target"]),
        (&"INFO".into(), &"quorate::decision".into())
    );
    line["fields"].clone()
}

#[tokio::test(start_paused = true)]
async fn each_decision_is_logged_without_its_signature_r46() {
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let bytes = attestation(10, 1);
    let request = sign_request(secret.public_key(), bytes.clone());
    let message = SignableMessage::decode(Curve::Ed25519, bytes.clone()).unwrap();
    let mut context = RequestContext::new(&request, Origin::Node(NodeId(3)), Instant::now());
    context.set_message(&message);
    context.entry = Some(EntryId { term: 4, index: 99 });
    context.is_settled_here = true;
    tokio::time::advance(Duration::from_micros(3_217)).await;

    let signature = secret.sign(&bytes);
    let signed = Reply::Signed {
        signature: signature.clone(),
        replayed: false,
    };
    let fields = logged_fields(&context, &signed);
    let expected = serde_json::json!({
        "message": "decision",
        "key": secret.public_key().hash().to_string(),
        "kind": "attestation",
        "chain": "NetXdQprcVkpaWU",
        "block_level": 10,
        "round": 0,
        "digest": message.digest().to_string()[..8],
        "outcome": "signed",
        "node": 2,
        "forwarded_by": 3,
        "term": 4,
        "index": 99,
        "ms": 3.217,
    });
    assert_eq!(fields, expected);
    assert!(!fields.to_string().contains(&signature.to_string()));
}

#[test]
fn refusals_and_failures_are_logged_with_their_reason() {
    let key = TestSigner::deterministic(Curve::Ed25519).key();
    let request = sign_request(&key, attestation(10, 1));
    let mut context = RequestContext::new(&request, Origin::default(), Instant::now());
    context.is_settled_here = true;

    for (reply, outcome, reason) in [
        (context.refuse(Refusal::Disabled), "refused", "disabled"),
        (Failed::TimedOut.into(), "failed", "timeout"),
    ] {
        let fields = logged_fields(&context, &reply);
        assert_eq!(
            (&fields["outcome"], &fields["reason"]),
            (&outcome.into(), &reason.into())
        );
        assert_eq!(fields["block_level"], 10, "{fields}");
    }
}
