//! The narrated demo of `quorate dev`. It plays the part of a baker against the running cluster,
//! and fails if a node doesn't behave as the narration says.

use std::time::Duration;

use client::ClientError;
use node::exit::ExitError;
use tezos::sanitize::shell_quote;
use tezos::{ChainId, Kind, Level, LevelRound, PublicKey, Round, Signature};
use tokio::time::Instant;

use super::cluster::Cluster;
use super::deadline::wait_for;
use super::message::consensus;
use crate::Result;
use crate::ui::{Progress, Style, Text, output};

/// A made-up chain, so that no real network accepts the demo's messages.
const CHAIN: ChainId = ChainId(*b"qdev");

const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Two messages with different payloads at the same level and round amount to double signing.
const PAYLOAD: u64 = 0;
const CONFLICTING_PAYLOAD: u64 = 1;

pub(super) async fn run(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader().await?;
    let follower = if leader == 1 { 2 } else { 1 };
    let level = next_level(cluster).await?;
    output::print(&Text::plain(
        "\nThis demo acts as your baker, using test keys on a made-up chain.",
    ));

    let attestation = sign_on_leader(cluster, leader, level).await?;
    sign_through_follower(cluster, follower, level).await?;
    try_to_double_sign(cluster, follower, &attestation).await?;

    let attestations = kill_leader(cluster, leader, follower).await?;
    restart_and_verify(cluster, leader, &attestations).await
}

async fn sign_on_leader(cluster: &Cluster, leader: u64, level: Level) -> Result<Attestation> {
    let Some(key) = cluster.keys().first() else {
        return Err(ExitError::failed("the test cluster has no keys"));
    };

    heading(&format!(
        "1. Ask the leader (node {leader}) to sign an attestation"
    ));
    let attestation = Attestation::sign(cluster, leader, key, level).await?;
    print_signature(key, &attestation.signature);
    explain(&format!(
        "Before signing, a quorum (two of the three nodes) stored the key's new high watermark: \
         level {level}, round 0."
    ));
    Ok(attestation)
}

async fn sign_through_follower(cluster: &Cluster, follower: u64, level: Level) -> Result<()> {
    heading(&format!(
        "2. Ask a follower (node {follower}) to sign a block with each key"
    ));
    for key in cluster.keys() {
        let block = message(key, Kind::Block, level, PAYLOAD);
        let signature = cluster
            .client(&[follower])?
            .sign(key, &block)
            .await
            .map_err(ExitError::failed)?;
        print_signature(key, &signature);
    }
    explain("Followers forward requests to the leader, so your baker can use any node.");
    Ok(())
}

async fn try_to_double_sign(cluster: &Cluster, node: u64, signed: &Attestation) -> Result<()> {
    heading("3. Try to double sign: a different attestation for the same level and round");
    let refusal = signed.expect_conflict_refused(cluster, node).await?;
    outcome("Refused:", &refusal);
    explain("Signing both would get a real baker slashed. The watermark prevents that.");
    Ok(())
}

/// Returns the attestations that the remaining nodes signed while the old leader was down.
async fn kill_leader(
    cluster: &mut Cluster,
    leader: u64,
    follower: u64,
) -> Result<Vec<Attestation>> {
    let level = next_level(cluster).await?;

    heading(&format!("4. Kill the leader (node {leader})"));
    let _progress = Progress::start("Waiting for a new leader");
    cluster.node(leader)?.kill()?;
    let killed_at = Instant::now();

    let mut attestations = Vec::new();
    for key in cluster.keys() {
        let attestation = wait_for(
            "a signature after the failover",
            FAILOVER_TIMEOUT,
            || async {
                Attestation::sign(cluster, follower, key, level)
                    .await
                    .map_err(|error| error.to_string())
            },
        )
        .await?;

        if attestations.is_empty() {
            let elapsed_ms = killed_at.elapsed().as_millis();
            outcome(
                "Signed",
                &format!("the next attestation {elapsed_ms} ms later."),
            );
        }
        attestations.push(attestation);
    }

    let new_leader = cluster.leader().await?;
    explain(&format!(
        "Node {new_leader} took over as leader, and every key is still signing."
    ));
    Ok(attestations)
}

async fn restart_and_verify(
    cluster: &mut Cluster,
    old_leader: u64,
    attestations: &[Attestation],
) -> Result<()> {
    heading(&format!(
        "5. Restart node {old_leader} and try to double sign what it missed"
    ));
    let _progress = Progress::start(&format!("Waiting for node {old_leader} to rejoin"));
    cluster.node(old_leader)?.start()?;
    cluster.wait_until_ready().await?;

    for node in cluster.nodes() {
        for attestation in attestations {
            attestation
                .expect_same_signature(cluster, node.id())
                .await?;
            attestation
                .expect_conflict_refused(cluster, node.id())
                .await?;
        }
    }

    outcome("Refused", "by all three nodes.");
    explain("Retrying the original requests is safe: all nodes return the same signatures.");
    Ok(())
}

/// Suggests things to try while the cluster is running.
pub(super) async fn print_next_steps(cluster: &Cluster) -> Result<()> {
    let (Some(node), Some(key)) = (cluster.nodes().first(), cluster.keys().first()) else {
        return Ok(());
    };

    let attestation = message(key, Kind::Attestation, next_level(cluster).await?, PAYLOAD);
    let sign = format!(
        "curl --noproxy 127.0.0.1 -H content-type:application/json -d '\"{}\"' {}/keys/{}",
        hex::encode(attestation),
        node.signer_url(),
        key.hash()
    );
    let status = format!(
        "{} status --config {}",
        shell_quote(&node.program),
        shell_quote(node.config())
    );

    heading("What you can do next, in another terminal:");
    suggest("Sign an attestation", &sign);
    suggest("Show the cluster's status", &status);
    suggest("Open the status page", &node.ops_url());
    explain(
        "Expect the status to report problems: the demo tried to double sign, and has no baker.",
    );
    print_further_reading();
    Ok(())
}

/// Concludes a run that stops the cluster after the demo.
pub(super) fn print_closing_note() {
    heading("All nodes have stopped. What you can do next:");
    explain("To keep the cluster running, use `make dev` or `quorate dev`.");
    print_further_reading();
}

fn print_further_reading() {
    // The demo usually runs from a checkout, where the manual isn't installed.
    explain("To install Quorate or migrate from another signer, start with README.md");
}

/// An attestation that the cluster has signed at round 0.
struct Attestation {
    key: PublicKey,
    level: Level,
    signature: Signature,
}

impl Attestation {
    async fn sign(cluster: &Cluster, node: u64, key: &PublicKey, level: Level) -> Result<Self> {
        let message = message(key, Kind::Attestation, level, PAYLOAD);
        let signature = cluster
            .client(&[node])?
            .sign(key, &message)
            .await
            .map_err(ExitError::failed)?;
        Ok(Self {
            key: key.clone(),
            level,
            signature,
        })
    }

    async fn expect_same_signature(&self, cluster: &Cluster, node: u64) -> Result<()> {
        let retry = Self::sign(cluster, node, &self.key, self.level).await?;
        if retry.signature != self.signature {
            return Err(ExitError::failed(format!(
                "node {node} returned a different signature for the same attestation"
            )));
        }
        Ok(())
    }

    /// Requests a conflicting attestation, and returns the node's reason for refusing it.
    async fn expect_conflict_refused(&self, cluster: &Cluster, node: u64) -> Result<String> {
        let conflicting = message(
            &self.key,
            Kind::Attestation,
            self.level,
            CONFLICTING_PAYLOAD,
        );
        match cluster.client(&[node])?.sign(&self.key, &conflicting).await {
            Err(ClientError::ErrorResponse {
                status: 409,
                message,
                ..
            }) => Ok(message),
            Err(error) => Err(ExitError::failed(error)),
            Ok(_) => Err(ExitError::failed(format!(
                "node {node} signed two attestations for level {}",
                self.level
            ))),
        }
    }
}

fn message(key: &PublicKey, kind: Kind, level: Level, payload: u64) -> Vec<u8> {
    let level_round = LevelRound::new(level, Round::ZERO);
    consensus(key.curve(), kind, CHAIN, level_round, payload)
}

/// Returns the level above all watermarks, which include those of previous runs.
async fn next_level(cluster: &Cluster) -> Result<Level> {
    let reports = cluster.key_reports(cluster.leader().await?).await?;
    let highest = reports
        .iter()
        .filter_map(|key| key.enrolled.as_ref())
        .flat_map(|key| &key.watermarks)
        .map(|watermark| watermark.level)
        .max();

    let next = match highest {
        Some(level) => level.next(),
        None => Level::new(1),
    };
    next.ok_or_else(|| {
        ExitError::failed(
            "a test key has reached the highest possible level; create a new cluster with `--dir`",
        )
    })
}

fn heading(text: &str) {
    output::print(&Text::new(Style::Heading, format!("\n{text}")));
}

fn explain(text: &str) {
    output::print(&Text::plain(format!("   {text}")));
}

fn outcome(verdict: &str, detail: &str) {
    output::print(
        &Text::new(Style::Success, format!("   {verdict}"))
            .then(Style::Plain, format!(" {detail}")),
    );
}

fn print_signature(key: &PublicKey, signature: &Signature) {
    outcome("Signed", &format!("by {}: {signature:.24}...", key.hash()));
}

fn suggest(action: &str, command: &str) {
    output::print(&Text::plain(format!("   {action}: ")).then(Style::Command, command));
}
