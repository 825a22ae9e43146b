//! The narrated demo of `quorate dev`. It plays the part of a baker against the running cluster,
//! and fails if a node doesn't behave as the narration says.

use std::time::Duration;
use std::{io, thread};

use client::ClientError;
use node::exit::ExitError;
use rustix::process::Signal;
use tezos::sanitize::shell_quote;
use tezos::{ChainId, Kind, Level, LevelRound, PublicKey, Round, Signature};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::cluster::Cluster;
use super::deadline::{STEP_TIMEOUT, wait_for};
use super::message::consensus;
use super::process::NodeProcess;
use super::{RESTART_DELAY, baker};
use crate::Result;
use crate::ui::{Progress, Style, Text, output, terminal};

/// A made-up chain, so that no real network accepts the demo's messages.
const CHAIN: ChainId = ChainId(*b"qdev");

const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Two messages with different payloads at the same level and round amount to double signing.
const PAYLOAD: u64 = 0;
const CONFLICTING_PAYLOAD: u64 = 1;

/// Returns the node that has received all the conflicting requests, and now reports them.
pub(super) async fn run(cluster: &mut Cluster) -> Result<u64> {
    let leader = cluster.leader().await?;
    let follower = follower_of(leader);
    let level = next_level(cluster).await?;
    output::print(&Text::plain(
        "\nThis demo acts as your baker, using test keys on a made-up chain.",
    ));

    let attestation = sign_on_leader(cluster, leader, level).await?;
    sign_through_follower(cluster, follower, level).await?;
    try_to_double_sign(cluster, leader, &attestation).await?;

    let attestations = kill_leader(cluster, leader, follower).await?;
    restart_and_verify(cluster, leader, &attestations).await?;
    Ok(leader)
}

/// Keeps the story on the screen until Enter is pressed.
pub(super) async fn wait_for_reader() {
    terminal::discard_input();
    output::line("\nPress Enter to keep baking, and try a failover yourself.");

    // Reading can't be canceled, so it gets a thread that Ctrl-C doesn't have to wait for.
    let (sender, receiver) = oneshot::channel();
    thread::spawn(move || sender.send(io::stdin().read_line(&mut String::new())));
    receiver.await.ok();
}

/// Leaves a healthy cluster behind. A node keeps its refusals only in memory.
pub(super) async fn clear_alarm(cluster: &mut Cluster, id: u64) -> Result<()> {
    let _progress = Progress::start(&format!("Restarting node {id} to clear its alarm"));
    let node = cluster.node(id)?;
    node.signal(Signal::TERM)?;
    node.wait_for_exit(STEP_TIMEOUT).await?;
    node.start()?;
    cluster.wait_until_ready().await?;

    for node in cluster.running() {
        wait_for("fault tolerance", STEP_TIMEOUT, || async {
            let status = cluster
                .status(node)
                .await
                .map_err(|error| error.to_string())?;
            match status.fault_tolerance {
                Some(1..) => Ok(()),
                Some(0) | None => Err(status.signing.to_string()),
            }
        })
        .await?;
    }
    Ok(())
}

pub(super) fn print_nodes(cluster: &Cluster) {
    for node in cluster.nodes() {
        output::line(&format!(
            "   node {}: {}, process {}",
            node.id(),
            node.signer_url(),
            node.pid().unwrap_or_default()
        ));
    }
}

async fn sign_on_leader(cluster: &Cluster, leader: u64, level: Level) -> Result<Attestation> {
    let key = first_key(cluster)?;

    heading(&format!(
        "1. Ask the leader (node {leader}) to sign an attestation"
    ));
    let attestation = Attestation::sign(cluster, leader, key, level).await?;
    print_signature(key, &attestation.signature);
    explain(&format!(
        "Two of the three nodes first stored the high watermark: level {level}, round 0."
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
    // This only shortens the text for display. The advice in it is for a real baker, and would push
    // the first step off the screen.
    let diagnosis = refusal.split(';').next().unwrap_or_default();
    outcome("Refused:", &format!("{diagnosis}."));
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

    for attestation in attestations {
        attestation
            .expect_conflict_refused(cluster, old_leader)
            .await?;
        for node in cluster.running() {
            attestation.expect_same_signature(cluster, node).await?;
        }
    }

    outcome("Refused", "for every key.");
    explain("Retries are safe: all nodes return the same signatures.");
    Ok(())
}

/// Suggests things to try on a cluster that has no baker.
pub(super) async fn print_next_steps(cluster: &Cluster) -> Result<()> {
    let node = cluster.get(1)?;

    heading("Some of the nodes have restarted:");
    print_nodes(cluster);
    heading("What you can do next, in another terminal:");
    suggest("Sign an attestation", &curl_command(cluster, node).await?);
    suggest("Show the cluster's status", &command_on(node, "status"));
    suggest("Open the status page", &node.ops_url());
    explain(
        "The demo keeps baking only in a terminal, so the status will soon report a silent baker.",
    );
    print_further_reading();
    Ok(())
}

/// Suggests things to try while the [baker] is running.
pub(super) async fn print_experiments(cluster: &Cluster) -> Result<()> {
    let leader = cluster.get(cluster.leader().await?)?;
    // The page must stay up when the leader is killed.
    let follower = cluster.get(follower_of(leader.id()))?;

    let program = format!(
        "{} --config {}",
        shell_quote(&follower.program),
        shell_quote(follower.config())
    );

    heading("The demo now bakes on a second test chain. Try these in another terminal:");
    suggest("1. Open the status page", &follower.ops_url());
    suggest(
        "2. Kill the leader",
        &format!("kill -9 {}", leader.pid().unwrap_or_default()),
    );
    explain(&format!(
        "   The demo restarts it after {} seconds.",
        RESTART_DELAY.as_secs()
    ));
    // With the alias, the commands in Quorate's own advice work too.
    suggest(
        "3. Connect your shell to the demo",
        &format!("alias quorate={}", shell_quote(program)),
    );
    suggest("   Then watch the cluster", "quorate status --watch");
    print_further_reading();
    Ok(())
}

async fn curl_command(cluster: &Cluster, node: &NodeProcess) -> Result<String> {
    let key = first_key(cluster)?;
    let attestation = message(key, Kind::Attestation, next_level(cluster).await?, PAYLOAD);
    Ok(format!(
        "curl --noproxy 127.0.0.1 -H content-type:application/json -d '\"{}\"' {}/keys/{}",
        hex::encode(attestation),
        node.signer_url(),
        key.hash()
    ))
}

fn command_on(node: &NodeProcess, command: &str) -> String {
    format!(
        "{} {command} --config {}",
        shell_quote(&node.program),
        shell_quote(node.config())
    )
}

fn first_key(cluster: &Cluster) -> Result<&PublicKey> {
    cluster
        .keys()
        .first()
        .ok_or_else(|| ExitError::failed("the test cluster has no keys"))
}

const fn follower_of(leader: u64) -> u64 {
    if leader == 1 { 2 } else { 1 }
}

/// Concludes a run that stops the cluster after the demo.
pub(super) fn print_closing_note() {
    heading("All nodes have stopped. What you can do next:");
    explain("To keep the cluster running, use `make dev` or `quorate dev`.");
    print_further_reading();
}

pub(super) fn print_further_reading() {
    // The demo usually runs from a checkout, where the manual isn't installed.
    output::line("\nTo install Quorate, follow the installation guide in docs/start/install.md");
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

async fn next_level(cluster: &Cluster) -> Result<Level> {
    cluster.next_level(|chain| chain != baker::CHAIN).await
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
