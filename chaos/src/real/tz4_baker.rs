//! Sends the requests of the [standard baker](crate::baker) over HTTP, and records them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use checker::history::Event;
use cli::dev::message::consensus;
use reqwest::RequestBuilder;
use serde::Deserialize;
use test_kit::octez_node::MockOctezNode;
use tezos::authentication::authentication_message;
use tezos::{LevelRound, PublicKey, SecretKey, Signature};
use tokio::time::Instant;

use super::context::ScenarioContext;
use super::error::ScenarioError;
use super::journal::Journal;
use super::test_keys::{BAKER_SECRET, CHAIN, TestKey};
use crate::baker::{BAD_GATEWAY, Request, Response, Signer, Step};

const NODE_HEADER: &str = "x-quorate-node";

pub(crate) struct Tz4Baker {
    http: reqwest::Client,
    url: String,
    pub(super) consensus: PublicKey,
    companion: PublicKey,
    authorized_key: SecretKey,
    signature_version: AtomicU8,
    journal: Arc<Journal>,
    /// Only HAProxy knows which node receives a request, so the history always names this member.
    member: u64,
}

/// One client's requests for one level.
pub(crate) struct LevelRequests<'a> {
    pub(super) baker: &'a Tz4Baker,
    pub(super) at: LevelRound,
    /// Also determines the payload, so that different clients conflict.
    pub(super) client: u64,
    /// The ID of the node that HAProxy should prefer.
    pub(super) node: Option<u64>,
    /// Where to publish the preattestation.
    pub(super) chain: Option<&'a MockOctezNode>,
}

impl Tz4Baker {
    pub(super) fn new(context: &ScenarioContext, member: u64) -> Result<Self, ScenarioError> {
        let keys = context.test_keys();
        let [consensus, companion] = keys.as_slice() else {
            return Err(ScenarioError::step("the baker needs exactly two keys"));
        };

        // Every node's signer URL leads to the same load balancer.
        let url = context.process(member)?.signer_url();
        Ok(Self {
            journal: Arc::clone(&context.journal),
            member,
            ..Self::with_own_journal(&url, consensus, companion)?
        })
    }

    pub(crate) fn with_own_journal(
        url: &str,
        consensus: &TestKey,
        companion: &TestKey,
    ) -> Result<Self, ScenarioError> {
        let http = node::http_client::builder()
            .pool_max_idle_per_host(0)
            .build();
        Ok(Self {
            http: http.map_err(|error| ScenarioError::step(error.to_string()))?,
            url: url.to_owned(),
            consensus: consensus.public_key.clone(),
            companion: companion.public_key.clone(),
            authorized_key: SecretKey::parse(BAKER_SECRET)
                .map_err(|error| ScenarioError::step(error.to_string()))?,
            signature_version: AtomicU8::new(3),
            journal: Arc::default(),
            member: 0,
        })
    }

    pub(crate) const fn requests(&self, at: LevelRound) -> LevelRequests<'_> {
        LevelRequests {
            baker: self,
            at,
            client: 1,
            node: None,
            chain: None,
        }
    }

    pub(super) fn set_signature_version(&self, version: u8) {
        self.signature_version.store(version, Ordering::Relaxed);
    }

    /// Returns how many signing requests have received status 502.
    pub(crate) fn bad_gateways(&self) -> usize {
        let events = self.journal.lines().into_iter().map(|line| line.event);
        events
            .filter(|event| {
                matches!(
                    event,
                    Event::Answered {
                        status: BAD_GATEWAY,
                        ..
                    }
                )
            })
            .count()
    }

    /// Returns the node to which the load balancer is sending requests, if it is up.
    pub(super) async fn entry_node(&self) -> Option<u64> {
        let response = self.get_authorized_keys().send().await.ok()?;
        let name = response.headers().get(NODE_HEADER)?.to_str().ok()?;
        name.strip_prefix('n')?.parse().ok()
    }

    fn get_authorized_keys(&self) -> RequestBuilder {
        self.http.get(format!("{}/authorized_keys", self.url))
    }
}

impl Signer for LevelRequests<'_> {
    async fn send(&self, request: Request, deadline: Instant) -> Response {
        match request {
            Request::AuthorizedKeys => exchange(self.baker.get_authorized_keys(), deadline).await,
            Request::Sign(step) => self.post(step, deadline).await,
        }
    }
}

impl LevelRequests<'_> {
    async fn post(&self, step: Step, deadline: Instant) -> Response {
        let baker = self.baker;
        let key = if step == Step::Companion {
            &baker.companion
        } else {
            &baker.consensus
        };
        let hash = key.hash();
        let bytes = consensus(key.curve(), step.kind(), CHAIN, self.at, self.client);

        let authentication = baker
            .authorized_key
            .sign(&authentication_message(&hash, &bytes));
        let version = baker.signature_version.load(Ordering::Relaxed);
        let url = format!(
            "{}/keys/{hash}?version={version}&authentication={authentication}",
            baker.url
        );
        let mut post = baker.http.post(url).json(&hex::encode(&bytes));
        if let Some(node) = self.node {
            post = post.header(NODE_HEADER, format!("n{node}"));
        }

        let number = baker.journal.next_number();
        baker.journal.record(Event::Asked {
            request: number,
            client: self.client,
            node: baker.member,
            key: hash.to_string(),
            bytes: hex::encode(&bytes),
        });
        let response = exchange(post, deadline).await;
        let signature = parse_signature(&response, key);
        baker.journal.record(Event::Answered {
            request: number,
            status: response.status,
            signature: signature.as_ref().map(Signature::to_string),
            text: response.text.clone(),
        });

        // The chain monitor must recognize this signature as the cluster's own.
        if step == Step::Preattestation
            && let Some((chain, signature)) = self.chain.zip(signature)
        {
            chain.facts().inject(hash, &bytes, &signature);
        }
        response
    }
}

async fn exchange(request: RequestBuilder, deadline: Instant) -> Response {
    let limit = deadline.saturating_duration_since(Instant::now());
    let exchange = async {
        let response = request.timeout(limit).send().await?;
        Ok(Response {
            status: response.status().as_u16(),
            text: response.text().await?,
        })
    };
    exchange
        .await
        .unwrap_or_else(|error: reqwest::Error| Response {
            status: 0,
            text: if error.is_timeout() {
                "no response by the deadline".to_owned()
            } else {
                error.to_string()
            },
        })
}

/// Parses the signature, which the checker verifies later.
fn parse_signature(response: &Response, key: &PublicKey) -> Option<Signature> {
    #[derive(Deserialize)]
    struct Body {
        signature: String,
    }

    let body: Body = serde_json::from_str(&response.text).ok()?;
    Signature::parse(key.curve(), &body.signature).ok()
}
