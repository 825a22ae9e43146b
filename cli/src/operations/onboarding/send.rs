//! Sends secret keys to the nodes that lack them.

use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::ExitError;
use rules::member::Fingerprint;
use status::phrasing::{explain_withheld_keys, join_with_and};
use status::{NodeReport, Status};
use tezos::PublicKeyHash;
use tokio::time::sleep;

use crate::Result;
use crate::local::AdminClient;
use crate::local::machine::Machine;
use crate::operations::arrival::{Arrival, STATUS_INTERVAL};
use crate::operations::key::check::{Readiness, report_readiness};
use crate::operations::key::enrolled;
use crate::operations::next_steps::show_health;
use crate::ui::prompt::singular_or_plural;
use crate::ui::{Progress, Prompt, output};

/// A single key can take minutes, because a receiving HSM generates an RSA wrapping key for it.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);

/// Runs `quorate key send`, which also settles the role of a node that has joined without keys.
pub(crate) async fn run(machine: &Machine, prompt: Prompt) -> Result<()> {
    let status = machine.status().await?;
    let plan = Plan::new(machine, &status).await?;
    for node in plan.recipients.iter().filter(|node| node.role_undecided) {
        output::danger(&format!(
            "{} may be replacing a voting-only node, and is about to receive your keys. `quorate \
             setup --signer none` makes it voting-only, if you run that there beforehand",
            node.name
        ));
    }

    let confirmed_recipients = [];
    carry_out(machine, plan, &confirmed_recipients, prompt).await?;
    show_health(machine).await
}

/// Sends the missing keys, and then shows the cluster's health.
pub(crate) async fn send_and_report(machine: &Machine, prompt: Prompt) -> Result<()> {
    let confirmed_recipients = [];
    send(machine, &confirmed_recipients, prompt).await?;
    show_health(machine).await
}

/// Sends the other nodes the enabled keys that they lack, as a step of another command. Asks first,
/// unless the operator has already `confirmed` all recipients.
pub(crate) async fn send(
    machine: &Machine,
    confirmed: &[Fingerprint],
    prompt: Prompt,
) -> Result<()> {
    let status = machine.status().await?;
    let mut plan = Plan::new(machine, &status).await?;
    // A repeated script must not send the keys that an invitation has held back.
    for node in plan.recipients.extract_if(.., |node| node.role_undecided) {
        plan.failures.push(explain_withheld_keys(&node.name));
    }
    carry_out(machine, plan, confirmed, prompt).await
}

async fn carry_out(
    machine: &Machine,
    plan: Plan<'_>,
    confirmed: &[Fingerprint],
    prompt: Prompt,
) -> Result<()> {
    let node = machine.admin_client()?;
    let Plan {
        recipients,
        keys,
        mut failures,
    } = plan;

    if !recipients.is_empty() {
        if machine.config()?.keystores.is_empty() {
            return Err(ExitError::failed(
                "this is a voting-only node. Run `quorate key send` on a node that has the keys.",
            ));
        }

        let keys = Vec::from_iter(keys);
        let fingerprints: Vec<_> = recipients.iter().map(|node| node.fingerprint).collect();
        if !fingerprints.iter().all(|node| confirmed.contains(node)) {
            confirm(&recipients, &keys, prompt)?;
        }

        failures.extend(tokio::select! {
            failures = node.send_keys(&fingerprints, &keys) => failures?,
            error = until_stalled(&node) => return Err(error),
        });
    }

    if !failures.is_empty() {
        return Err(ExitError::failed(failures.join("\n")));
    }
    Ok(())
}

/// Shows the progress of a delivery, and returns only once there is none.
async fn until_stalled(node: &AdminClient) -> ExitError {
    let mut arrival = Arrival::start("Sending keys to the other nodes");
    while arrival.stalled_for() < STALL_TIMEOUT {
        sleep(STATUS_INTERVAL).await;
        // If the node is gone, the delivery's own request explains that.
        if let Ok(status) = node.status().await {
            arrival.observe(&status);
        }
    }

    ExitError::failed(
        "the keys have stopped arriving. Run `quorate check` to find the cause, and then `quorate \
         key send` to send the rest.",
    )
}

fn confirm(recipients: &[&NodeReport], keys: &[PublicKeyHash], prompt: Prompt) -> Result<()> {
    let names = recipients
        .iter()
        .map(|node| format!("{} at {}", node.name, node.address.without_default_port()));
    let question = format!(
        "\nSend the secret {} of {} to {}?",
        singular_or_plural(keys.len(), "key", "keys"),
        join_with_and(keys),
        join_with_and(names)
    );
    prompt.require(
        &question,
        "nothing was sent. To send the keys later, run: quorate key send",
    )
}

/// Which keys to send where.
#[derive(Default)]
struct Plan<'a> {
    recipients: Vec<&'a NodeReport>,
    keys: BTreeSet<PublicKeyHash>,
    /// The problems that sending can't fix. They don't keep us from sending the rest.
    failures: Vec<String>,
}

impl<'a> Plan<'a> {
    /// Asks every node which keys it lacks, and prints the missing keys that can't be sent.
    async fn new(machine: &Machine, status: &'a Status) -> Result<Self> {
        let node = &machine.admin_client()?;
        let enabled = enrolled::enabled(machine).await?;
        let _progress = Progress::start("Checking the keys on each node");
        let (threshold_keys, full_keys): (Vec<_>, Vec<_>) = enabled
            .into_iter()
            .partition(|key| status.shared_keys.contains(key));
        let (device_keys, sendable_keys): (Vec<_>, Vec<_>) = full_keys
            .into_iter()
            .partition(|key| status.is_in_device(key));
        let mut plan = Self::default();

        let shares = report_readiness(node, &threshold_keys).await;
        if shares == Readiness::NeedsAttention {
            plan.failures
                .push("key shares are never sent. Import each one on its own node.".to_owned());
        }

        let devices = report_readiness(node, &device_keys).await;
        if devices == Readiness::NeedsAttention {
            plan.failures.push(
                "the key is enrolled, but it is in a hardware signer and cannot be sent. Each node \
                 above needs a working device, or must become a voting-only node."
                    .to_owned(),
            );
        }

        for report in node.key_status(&sendable_keys).await? {
            let Some(member) = status
                .nodes
                .iter()
                .find(|node| node.id == report.node && !node.votes_only)
            else {
                // A voting-only node has no keystore, and an unknown node must get no keys.
                continue;
            };
            let missing: Vec<_> = report
                .keys
                .iter()
                .filter(|key| key.error.is_some())
                .map(|key| key.key)
                .collect();
            plan.keys.extend(&missing);

            if report.error.is_some() {
                plan.failures.push(format!(
                    "{} is unreachable. Once it is back, run `quorate key send`.",
                    member.name
                ));
            } else if !missing.is_empty() && status.me == Some(member.id) {
                plan.failures.push(
                    "this node lacks a key. Run `quorate key send` on one that has it.".to_owned(),
                );
            } else if !missing.is_empty() {
                plan.recipients.push(member);
            }
        }
        Ok(plan)
    }
}
