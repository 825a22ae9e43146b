//! The demo of `quorate dev`: five steps on a running cluster. It does what it prints, and fails if
//! a node breaks a promise.

use std::time::Duration;

use client::ClientError;
use node::exit::ExitError;
use tezos::{ChainId, Kind, Level, LevelRound, PublicKey, Round, Signature};
use tokio::time::Instant;

use super::cluster::Cluster;
use super::deadline::wait_for;
use super::message::consensus;
use super::print;
use crate::Result;

/// A chain that does not exist, so no network accepts these messages.
const CHAIN: ChainId = ChainId(*b"qdev");

const FAILOVER_MAX: Duration = Duration::from_secs(20);

/// Runs the demo.
pub(super) async fn run(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader().await?;
    let follower = if leader == 1 { 2 } else { 1 };
    sign(cluster, leader, follower).await?;
    fail_over(cluster, leader, follower).await
}

async fn sign(cluster: &Cluster, leader: u64, follower: u64) -> Result<()> {
    let level = next_level(cluster).await?;
    let Some(key) = cluster.keys().first() else {
        return Err(ExitError::failed("there is no key"));
    };
    print(&format!(
        "\n1. Ask the leader (node {leader}) to sign an attestation"
    ));
    let attestation = Attestation::sign(cluster, leader, key, level).await?;
    print("   Before signing, a majority of the nodes stored the high watermark:");
    print(&format!("   {}, level {level}, round 0", key.hash()));
    print(&format!("   Signature: {:.24}...", attestation.signature));

    print(&format!(
        "\n2. Ask a follower (node {follower}) to sign a block with each key"
    ));
    for key in cluster.keys() {
        let block = message(key, Kind::Block, level, 0);
        let signature = cluster
            .client(&[follower])?
            .sign(key, &block)
            .await
            .map_err(ExitError::failed)?;
        print(&format!("   {}: {signature:.24}...", key.hash()));
    }
    print("   Your baker can use any node: followers forward requests to the leader.");

    print("\n3. Ask for a different attestation with the same level and round");
    let refusal = attestation.refuse_other(cluster, follower).await?;
    print(&format!("   Refused: {refusal}"));
    print("   If a key signs both, the baker gets slashed.");
    Ok(())
}

async fn fail_over(cluster: &mut Cluster, leader: u64, follower: u64) -> Result<()> {
    let level = next_level(cluster).await?;
    let keys = cluster.keys().to_vec();
    print(&format!("\n4. Kill the leader (node {leader})"));
    cluster.node(leader)?.kill()?;
    let killed = Instant::now();
    let mut attestations = Vec::new();
    for key in &keys {
        let signed = wait_for("a signature after the failover", FAILOVER_MAX, || async {
            let signed = Attestation::sign(cluster, follower, key, level).await;
            signed.map_err(|error| error.to_string())
        });
        attestations.push(signed.await?);
        if attestations.len() == 1 {
            let time = killed.elapsed().as_millis();
            print(&format!(
                "   The next attestation was signed after {time} ms."
            ));
        }
    }
    let new_leader = cluster.leader().await?;
    print(&format!(
        "   Node {new_leader} is the leader now, and all keys keep signing."
    ));

    print(&format!(
        "\n5. Start node {leader} again, and check that nothing was signed twice"
    ));
    cluster.node(leader)?.start()?;
    cluster.ready().await?;
    for node in cluster.nodes() {
        for attestation in &attestations {
            attestation.check(cluster, node.id()).await?;
        }
    }
    print(
        "   Nothing was: all nodes return the same signatures, and refuse different attestations.",
    );
    Ok(())
}

/// An attestation that the cluster has signed, for round 0.
struct Attestation<'a> {
    key: &'a PublicKey,
    level: Level,
    signature: Signature,
}

impl<'a> Attestation<'a> {
    async fn sign(cluster: &Cluster, node: u64, key: &'a PublicKey, level: Level) -> Result<Self> {
        let message = message(key, Kind::Attestation, level, 0);
        let signature = cluster.client(&[node])?.sign(key, &message).await;
        Ok(Self {
            key,
            level,
            signature: signature.map_err(ExitError::failed)?,
        })
    }

    /// Checks that a node returns the same signature again, and signs no different attestation.
    async fn check(&self, cluster: &Cluster, node: u64) -> Result<()> {
        let again = Self::sign(cluster, node, self.key, self.level).await?;
        if again.signature != self.signature {
            let what = format!("node {node} signed the same attestation twice");
            return Err(ExitError::failed(what));
        }
        self.refuse_other(cluster, node).await.map(drop)
    }

    /// Asks for a different attestation, and returns the text of the refusal.
    async fn refuse_other(&self, cluster: &Cluster, node: u64) -> Result<String> {
        let other = message(self.key, Kind::Attestation, self.level, 1);
        match cluster.client(&[node])?.sign(self.key, &other).await {
            Err(ClientError::ErrorResponse {
                status: 409,
                message,
                ..
            }) => Ok(message),
            Err(error) => Err(ExitError::failed(error)),
            Ok(_) => {
                let what = format!(
                    "node {node} signed two attestations for level {}",
                    self.level
                );
                Err(ExitError::failed(what))
            }
        }
    }
}

/// Returns a message for round 0. Messages with another `content` are different blocks or attestations.
fn message(key: &PublicKey, kind: Kind, level: Level, content: u64) -> Vec<u8> {
    let level_round = LevelRound::new(level, Round::ZERO);
    consensus(key.curve(), kind, CHAIN, level_round, content)
}

/// Returns the first level for which no key has signed.
async fn next_level(cluster: &Cluster) -> Result<Level> {
    let reports = cluster.key_reports(cluster.leader().await?).await?;
    let enrolled = reports.iter().filter_map(|key| key.enrolled.as_ref());
    let watermarks = enrolled.flat_map(|key| &key.watermarks);
    let highest = watermarks.map(|watermark| watermark.level).max();
    let next = highest.map_or(Level::new(1), Level::next);
    next.ok_or_else(|| ExitError::failed("no level is left; use another directory with `--dir`"))
}

/// Prints what to do next with the running nodes.
pub(super) async fn print_next_steps(cluster: &Cluster) -> Result<()> {
    let (Some(node), Some(key)) = (cluster.nodes().first(), cluster.keys().first()) else {
        return Ok(());
    };
    let attestation = message(key, Kind::Attestation, next_level(cluster).await?, 0);
    print("\nWhat you can do next, in another terminal:");
    print(&format!(
        "   Sign an attestation: curl --noproxy 127.0.0.1 -H content-type:application/json -d '\"{}\"' {}/keys/{}",
        hex::encode(attestation),
        node.signer_url(),
        key.hash()
    ));
    print(&format!(
        "   Show the status of the cluster: {} cluster status --config {}",
        quote(&node.program),
        quote(&node.config())
    ));
    print(&format!(
        "   See the cluster in your browser: {}",
        node.ops_url()
    ));
    print(
        "   Install Quorate on three machines: see docs/install.md, and docs/migrate.md to move your keys",
    );
    Ok(())
}

/// Quotes a path for a shell.
fn quote(path: &std::path::Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}
