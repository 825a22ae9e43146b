//! Keeps baking after the demo, so that a person can watch the cluster and make it fail over.

use std::time::Duration;

use client::{Client, ClientError};
use futures_util::future::{join_all, select_ok};
use node::exit::ExitError;
use status::BLOCK_TIME_S;
use tezos::{ChainId, Kind, Level, LevelRound, PublicKey, Round};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::cluster::Cluster;
use super::message::consensus;
use crate::Result;
use crate::local::http::get;
use crate::ui::{Progress, Style, Text, output};

/// The baker has a made-up chain to itself, so it never raises a watermark that a script
/// relies on.
pub(super) const CHAIN: ChainId = ChainId(*b"qbak");

const LEVELS_PER_BLOCK: u32 = 10;
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Baker {
    client: Client,
    keys: Vec<PublicKey>,
    /// Each node's ID and the URL of its ops port.
    nodes: Vec<(u64, String)>,
    first_level: Level,
}

impl Baker {
    pub(super) async fn new(cluster: &Cluster) -> Result<Self> {
        Ok(Self {
            client: cluster.client(&cluster.running())?,
            keys: cluster.keys().to_vec(),
            nodes: cluster
                .nodes()
                .iter()
                .map(|node| (node.id(), node.ops_url()))
                .collect(),
            first_level: cluster.next_level(|chain| chain == CHAIN).await?,
        })
    }

    /// Bakes until it is dropped. It reports only missed levels and new leaders, so that the
    /// suggestions stay on the screen.
    pub(super) async fn run(self) -> Result<()> {
        let mut ticks = interval(Duration::from_secs(BLOCK_TIME_S));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut reported_leader = None;
        let progress = Progress::start("Baking");

        for level in std::iter::successors(Some(self.first_level), |level| level.next()) {
            ticks.tick().await;
            progress.update(&format!("Baking at level {level}"), None);
            let started_at = Instant::now();
            if let Err(error) = self.bake(level).await {
                let missed = Text::new(Style::Warning, format!("Missed level {level}: "));
                output::print(&missed.then(Style::Plain, explain(&error)));
                reported_leader = None;
                continue;
            }

            let elapsed_ms = started_at.elapsed().as_millis();
            if let Some(leader) = self.leader().await
                && reported_leader != Some(leader)
            {
                reported_leader = Some(leader);
                let detail =
                    format!(" level {level} in {elapsed_ms} ms. Node {leader} is the leader.");
                output::print(&Text::new(Style::Success, "Signed").then(Style::Plain, detail));
            }
        }
        Err(ExitError::failed("the test chain has run out of levels"))
    }

    /// A key that fails, perhaps because the user has disabled it, doesn't hold up the others.
    async fn bake(&self, level: Level) -> Result<(), ClientError> {
        let results = join_all(self.keys.iter().map(|key| self.bake_with(key, level))).await;
        results.into_iter().collect()
    }

    async fn bake_with(&self, key: &PublicKey, level: Level) -> Result<(), ClientError> {
        let block = level
            .get()
            .is_multiple_of(LEVELS_PER_BLOCK)
            .then_some(Kind::Block);
        for kind in block
            .into_iter()
            .chain([Kind::Preattestation, Kind::Attestation])
        {
            let payload = 0;
            let message = consensus(
                key.curve(),
                kind,
                CHAIN,
                LevelRound::new(level, Round::ZERO),
                payload,
            );
            self.client.sign(key, &message).await?;
        }
        Ok(())
    }

    /// Unlike [`Cluster::leader`], this doesn't wait for a node that is down or frozen.
    async fn leader(&self) -> Option<u64> {
        let probes = self.nodes.iter().map(|(id, url)| {
            Box::pin(async move {
                match get(&format!("{url}/leader"), None).await {
                    Ok(response) if response.status == 200 => Ok(*id),
                    Ok(_) | Err(_) => Err(()),
                }
            })
        });
        let (leader, _) = timeout(LEADER_TIMEOUT, select_ok(probes))
            .await
            .ok()?
            .ok()?;
        Some(leader)
    }
}

fn explain(error: &ClientError) -> String {
    if matches!(error, ClientError::AllNodesFailed { .. }) {
        return "no node could sign. A quorum takes two of the three nodes.".to_owned();
    }
    error.to_string()
}
