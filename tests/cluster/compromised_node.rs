//! Tests that honest nodes sanitize the text in a compromised peer's hellos and errors before they
//! log or display it.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use node::peers::peer_table::NumberedHello;
use node::peers::pins::PinSet;
use node::peers::tls_transport::TlsTransport;
use node::peers::transport::{
    CallError, Peer, PeerMessage, PeerRequest, PeerService, RequestKind, Transport as _,
};
use node::peers::trust::PeerTrust;
use raft_store::codec;
use raft_store::data_dir::DataDir;
use raft_store::hello::Boot;
use raft_store::identity::ClusterState;
use rules::NodeId;
use rules::member::Fingerprint;
use serde_json::{Value, json};
use test_kit::hostile::{MARK, TEXT, is_unescaped};
use test_kit::wait_for;
use tezos::{Curve, PublicKeyHash};
use tokio::net::TcpListener;

use crate::support::raw;
use crate::support::world::{PATIENCE, World};

/// Where the compromised node puts its hostile text.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Diagnostics,
    DistrustReason,
    Address,
    Error,
}

#[derive(Debug)]
struct CompromisedNode {
    dir: DataDir,
    key: PublicKeyHash,
    stage: Mutex<Stage>,
    sequence: AtomicU64,
}

impl CompromisedNode {
    /// Replies with a modified copy of the caller's own hello, so that the other fields are valid.
    fn reply(&self, body: &[u8]) -> Result<Vec<u8>, CallError> {
        let NumberedHello { mut hello, .. } = codec::decode(body).unwrap();
        let ClusterState::Bound(binding) = self.dir.cluster() else {
            panic!("no cluster")
        };
        hello.fingerprint = self.dir.fingerprint();
        hello.boot = self.dir.boot();
        hello.address = binding.members[&binding.me].address.clone();

        let last = json!({ "reason": "disabled", "kind": TEXT, "text": TEXT, "sender": TEXT, "count": 9, "age_s": 0 });
        let diagnostics = json!({
            "settings": { TEXT: TEXT, "octez_node": TEXT },
            "faults": [
                { "fault": "setting", "name": TEXT, "error": TEXT },
                { "fault": "keystore", "error": TEXT },
                { "fault": "certificate", "path": TEXT, "hours": 100 },
            ],
            "unsigned": [{ "last": last, "asked": self.key, "generation": 1, "kind": "block", "in_a_row": 9, "levels": [], "attribution": "accepted", "streak_age_s": 0 }],
        });
        hello
            .raw_extensions
            .insert(0, diagnostics.to_string().into_bytes());
        hello
            .raw_extensions
            .insert(1, json!({ "blind": TEXT }).to_string().into_bytes());

        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let encode =
            |trust, hello| codec::encode(&(trust, NumberedHello { sequence, hello })).unwrap();
        let stage = *self.stage.lock().unwrap();
        match stage {
            Stage::Diagnostics => Ok(encode(PeerTrust::Trusted, hello)),
            Stage::DistrustReason => Ok(encode(PeerTrust::Foreign(TEXT.to_owned()), hello)),
            Stage::Address => {
                // The text isn't a valid address, so it has to be patched into the encoded hello.
                let placeholder = format!("{}:1", "x".repeat(TEXT.len()));
                hello.address = placeholder.parse().unwrap();
                let mut body = codec::verify(&encode(PeerTrust::Trusted, hello))
                    .unwrap()
                    .to_vec();
                let start = body
                    .windows(placeholder.len())
                    .position(|window| window == placeholder.as_bytes())
                    .unwrap();
                body[start..start + TEXT.len()].copy_from_slice(TEXT.as_bytes());
                Ok(codec::encode(&UnprefixedBytes(body)).unwrap())
            }
            Stage::Error => Err(CallError::unknown(TEXT)),
        }
    }
}

/// Bytes that are encoded without their length.
struct UnprefixedBytes(Vec<u8>);

impl serde::Serialize for UnprefixedBytes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeTuple as _;

        let mut tuple = serializer.serialize_tuple(self.0.len())?;
        for byte in &self.0 {
            tuple.serialize_element(byte)?;
        }
        tuple.end()
    }
}

impl PeerService for CompromisedNode {
    fn check(&self, _: Peer, _: RequestKind, _: Boot) -> Result<(), CallError> {
        Ok(())
    }

    fn handle(
        &self,
        _: Peer,
        request: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        let body = match request.kind {
            RequestKind::Hello => self.reply(&request.message.body),
            RequestKind::Watch => return Box::pin(std::future::pending()),
            _ => Err(CallError::not_handled(TEXT)),
        };
        Box::pin(std::future::ready(body.map(|body| PeerMessage {
            boot: self.dir.boot(),
            body,
        })))
    }

    fn handle_discovery(
        &self,
        _: (Fingerprint, Option<IpAddr>),
        _: PeerRequest,
    ) -> BoxFuture<'static, Result<PeerMessage, CallError>> {
        Box::pin(std::future::ready(Err(CallError::not_handled(TEXT))))
    }
}

/// Asserts that a node's log, command output and HTTP pages are sanitized. Returns all of them
/// except the log.
async fn checked_outputs(world: &World, node: u64) -> String {
    let mut all = vec![std::fs::read_to_string(world.node(node).log()).unwrap()];
    for args in [
        "status",
        "status --verbose",
        "cluster status",
        "check",
        "key check",
        "key list",
        "key send --yes",
    ] {
        let args: Vec<_> = args.split(' ').collect();
        let (_, output) = world.run_command(node, &args).await;
        all.push(output);
    }

    for path in [
        "/",
        "/baking",
        "/readyz",
        "/metrics",
        "/haproxy.cfg",
        "/status",
    ] {
        let text = raw::exchange(world.node(node).ports().ops, &raw::get(path))
            .await
            .body;
        let forbidden = match path {
            "/haproxy.cfg" | "/metrics" => MARK,
            _ => "\n<MARK>",
        };
        assert!(!text.contains(forbidden), "{text}");
        assert!(path != "/" || !text.contains("<MARK>"), "{text}");
        all.push(text);
    }

    let (_, json) = world.run_command(node, &["status", "--json"]).await;
    let status: Value = serde_json::from_str(&json).unwrap();
    for problem in status["problems"].as_array().unwrap() {
        assert!(!problem["commands"].to_string().contains(MARK), "{problem}");
    }

    for text in &all {
        assert!(!is_unescaped(text), "{text}");
    }
    all[1..].concat()
}

#[tokio::test]
async fn text_from_a_peer_is_sanitized_in_every_output() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let compromised = world.followers().await[0];
    let honest = world.leader().await;
    world.kill(compromised);

    // Take the killed node's place, using its identity and address.
    let dir = DataDir::open(&world.node(compromised).data_dir(), None).unwrap();
    let ClusterState::Bound(binding) = dir.cluster() else {
        panic!("no cluster")
    };
    let listener = TcpListener::bind(&*binding.members[&NodeId(compromised)].address)
        .await
        .unwrap();
    let transport = TlsTransport::new(dir.identity().key(), listener).unwrap();
    let pins = PinSet::new(
        binding
            .members
            .iter()
            .map(|(id, member)| (member.fingerprint, *id))
            .collect(),
    );

    let service = Arc::new(CompromisedNode {
        dir,
        key: world.key(Curve::Ed25519).hash(),
        stage: Mutex::new(Stage::Diagnostics),
        sequence: 1.into(),
    });
    tokio::spawn(
        transport
            .serve(pins, Arc::<CompromisedNode>::clone(&service))
            .unwrap(),
    );

    for (stage, expected) in [
        (Stage::Diagnostics, "is not working: a MARK"),
        (Stage::DistrustReason, "is not trusted: a MARK"),
        (Stage::Address, "is unreachable"),
        (Stage::Error, "Last error: a MARK"),
    ] {
        *service.stage.lock().unwrap() = stage;
        let check = || async {
            let all = checked_outputs(&world, honest).await;
            if all.contains(expected) {
                Ok(())
            } else {
                Err(all)
            }
        };
        wait_for(expected, PATIENCE, check).await.unwrap();
    }
}
