//! Fetches a cluster's health for display on the baker host, from the node that knows it best.
//!
//! A node's view is *partial* if the node is cut off, behind, starting or stopping, so that its
//! peers know better. Its *outlook* rates the headline as good, a warning or bad.
//!
//! **Invariant:** no problem in the result has a fix or a command that a node has sent. Headlines,
//! diagnoses and summaries are the node's own text.

use std::cmp::Reverse;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use node::facts::Roster;
use node::input::parse_untrusted_json;
use status::phrasing::duration;
use status::{BLOCK_TIME_S, Headline, Outlook, Overview};
use tokio::time::timeout;

use super::nodes;
use super::record::{ConnectionRecord, Node};
use crate::local::http::get;

/// How long the other nodes get once one has given a full view. Without this wait, `--watch` would
/// keep switching to whichever node was fastest.
const GRACE: Duration = Duration::from_millis(500);

/// After three levels without an attestation, the headline reports a gap.
const RECENT_ATTESTATION_S: u64 = 3 * BLOCK_TIME_S;

pub(crate) struct Health {
    pub(crate) source: Node,
    pub(crate) view: View,
}

pub(crate) enum View {
    Overview(Box<Overview>),
    Basic(BasicView),
}

/// The little that we can learn from a node whose overview we can't decode.
pub(crate) struct BasicView {
    pub(crate) roster: Roster,
    /// Whether `GET /baking` fails. We don't show its reason, which contains commands.
    pub(crate) is_alerting: bool,
}

impl Health {
    /// Returns `None` if no node of the cluster responds.
    pub(crate) async fn fetch(record: &ConnectionRecord) -> Option<Self> {
        Self::fetch_within(record, Duration::MAX).await
    }

    /// Ignores the nodes that take longer than `limit` to respond.
    pub(crate) async fn fetch_within(record: &ConnectionRecord, limit: Duration) -> Option<Self> {
        let mut pending: FuturesUnordered<_> = record
            .nodes
            .iter()
            .map(|node| timeout(limit, Self::fetch_from(node, record)))
            .collect();

        let mut responses = Vec::new();
        let mut wait = Duration::MAX;
        while let Ok(Some(response)) = timeout(wait, pending.next()).await {
            let Ok(Some(health)) = response else { continue };
            if !health.is_partial() {
                wait = GRACE;
            }
            responses.push(health);
        }

        // Full views rank first, so that a cut-off node can't make a working cluster look down, and
        // then overviews, which reveal more. Among equals, prefer bad news, because a single node
        // may be the only one to see a slashing risk. The name keeps the choice stable.
        responses.into_iter().min_by_key(|health| {
            let is_basic = matches!(health.view, View::Basic(_));
            (
                health.is_partial(),
                is_basic,
                Reverse(health.outlook()),
                Reverse(health.is_stake_at_risk()),
                health.source.name.clone(),
            )
        })
    }

    async fn fetch_from(node: &Node, record: &ConnectionRecord) -> Option<Self> {
        // The address may belong to another cluster by now, whose health says nothing about ours.
        let ops = node.ops_address();
        let roster = nodes::roster(&ops).await.ok()?;
        if nodes::is_other_cluster(record, &roster) {
            return None;
        }

        let response = get(&format!("http://{ops}/overview"), None).await.ok()?;
        let view = match parse_untrusted_json::<Overview>(response.body.as_bytes()) {
            Ok(overview) => View::Overview(Box::new(overview.for_baker_host(node.page_url()))),
            // The node may run a later version than this host.
            Err(_) => {
                let baking = get(&format!("http://{ops}/baking"), None).await.ok()?;
                View::Basic(BasicView {
                    roster,
                    is_alerting: baking.status != 200,
                })
            }
        };
        Some(Self {
            source: node.clone(),
            view,
        })
    }

    fn outlook(&self) -> Outlook {
        match &self.view {
            View::Overview(overview) => overview.headline.outlook,
            View::Basic(basic) => basic.headline().outlook,
        }
    }

    fn is_stake_at_risk(&self) -> bool {
        match &self.view {
            View::Overview(overview) => overview.is_stake_at_risk(),
            View::Basic(_) => false,
        }
    }

    fn is_partial(&self) -> bool {
        match &self.view {
            View::Overview(overview) => overview.is_partial,
            View::Basic(basic) => !nodes::has_quorum(&basic.roster),
        }
    }
}

impl BasicView {
    /// The outlook is never good, because we can't see missed attestations or lesser problems.
    pub(crate) fn headline(&self) -> Headline {
        let (outlook, title) = if !nodes::has_quorum(&self.roster) {
            (Outlook::Bad, "no reachable node has a quorum".to_owned())
        } else if self.is_alerting {
            (
                Outlook::Bad,
                "the cluster reports an urgent problem".to_owned(),
            )
        } else {
            (Outlook::Warning, self.describe_last_attestation())
        };
        Headline::new(
            outlook,
            &title,
            "the nodes run a different version of Quorate, so see their status page for problems \
             and missed attestations",
        )
    }

    fn describe_last_attestation(&self) -> String {
        let ages_s = self.roster.keys.iter().filter_map(|key| key.attested_s);
        match ages_s.min() {
            Some(age_s) if age_s < RECENT_ATTESTATION_S => {
                format!("last attestation signed {} ago", duration(age_s))
            }
            Some(age_s) => format!("no attestation for {}", duration(age_s)),
            None => "no attestation has been signed yet".to_owned(),
        }
    }
}

/// The headline for when [`Health::fetch`] finds no node.
pub(crate) fn unreachable_headline() -> Headline {
    Headline::new(Outlook::Bad, "this host cannot reach the cluster", "")
}

#[cfg(test)]
mod tests {
    use axum::{Json, Router, routing};
    use serde_json::json;
    use status::{Code, Problem, Severity};
    use tokio::net::TcpListener;

    use super::*;

    /// Starts a mock node that has a quorum and reports one urgent problem.
    async fn node_reporting(name: &str, code: Code, severity: Severity) -> Node {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ops_port = listener.local_addr().unwrap().port();
        let signer = "127.0.0.1:6732";
        let roster = json!({
            "nodes": [{ "name": name, "signer": signer, "ops_port": ops_port, "answers": true }],
            "https": false, "deadline_ms": 1000, "log_format": 4, "active_log_format": 4, "keys": [],
        });
        let overview = json!({
            "headline": Headline::new(Outlook::Bad, "bad news", ""),
            "problems": [Problem::new(code, severity, "A problem")],
            "settling": false, "keys": [], "omitted_keys": 0, "nodes": [], "links": [],
            "bakers": [], "unsigned": [], "footer": "",
        });

        let routes = Router::new()
            .route("/nodes", routing::get(Json(roster)))
            .route("/overview", routing::get(Json(overview)));
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Node {
            name: name.parse().unwrap(),
            signer: signer.parse().unwrap(),
            ops_port,
            fingerprint: None,
        }
    }

    #[tokio::test]
    async fn missed_attestations_do_not_hide_a_slashing_risk_on_another_node() {
        let berlin = node_reporting("berlin", Code::BakerSilent, Severity::Now).await;
        let paris = node_reporting("paris", Code::Rival, Severity::Stake).await;
        let record = ConnectionRecord::new(
            "127.0.0.1:6732".parse().unwrap(),
            [berlin, paris.clone()].into(),
        );

        let health = Health::fetch(&record).await.unwrap();
        assert!(matches!(health.view, View::Overview(_)));
        assert_eq!(health.source, paris);
    }
}
