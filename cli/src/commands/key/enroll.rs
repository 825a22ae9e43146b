//! `quorate key enroll`: lets the cluster sign with a key.

use std::path::Path;

use node::config::Config;
use node::octez_node::TypedAddress;
use rules::change::Intent;

use crate::Result;
use crate::commands::shared::args::{AllowFarAhead, OverrideStop, PolicyArgs};
use crate::commands::shared::key_change::print_done;
use crate::local::old_signer::OldSigner;
use crate::local::{AdminClient, with_node};
use crate::operations::key::check;
use crate::operations::key::enroll::{Enroll, Enrolled};
use crate::operations::key::parse::KeyRef;
use crate::operations::key::watermark_sources::WatermarkSource;
use crate::ui::{Prompt, Style, Text, output};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct EnrollArgs {
    /// Public key, or the hash of a key that this node knows
    ///
    /// Multiple keys get the same first level and policy. For a companion key, use `--companion`.
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<KeyRef>,
    /// Companion key to enroll along with a tz4 key
    #[arg(long, value_name = "KEY")]
    companion: Option<KeyRef>,
    /// Start signing 30 levels above the head of this octez-node
    ///
    /// Stop the old signer first. The nodes watch for it in the meantime, so node.toml must have an
    /// `octez_node` for the same chain.
    ///
    /// Default for new keys: `octez_node` in node.toml, unless another option sets the first level.
    #[arg(
        long,
        value_name = "[CHAIN=]ADDRESS",
        conflicts_with_all = ["chains", "any_chain_from"]
    )]
    head: Option<TypedAddress>,
    /// Import the previous signer's high watermarks. Can be repeated
    ///
    /// To read a file or directory, use `octez-baker:PATH` (which every baker has), `octez:PATH`,
    /// `signatory:PATH`, `tacoinfra:PATH` or `dynamodb:PATH`. For a Quorate backup, use
    /// `quorate:FILE`. To enter a watermark manually, use `CHAIN=LEVEL` (all rounds),
    /// `CHAIN=LEVEL/ROUND` or `KIND:CHAIN=LEVEL`.
    ///
    /// The highest watermark wins. Without `--chain`, the key is allowed to sign on the chains of
    /// these watermarks.
    #[arg(
        long = "watermarks",
        value_name = "SIGNER:PATH|[KIND:]CHAIN=LEVEL[/ROUND]"
    )]
    watermarks: Vec<WatermarkSource>,
    /// Check that the signer at this `http://` or `tcp://` address is stopped. The usual local
    /// ports are always checked
    #[arg(long, value_name = "URL")]
    old_signer: Vec<OldSigner>,
    #[command(flatten)]
    policy: PolicyArgs,
    /// Fail unless the key is still at generation N (0 for a new key)
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    #[command(flatten)]
    stop: OverrideStop,
    #[command(flatten)]
    far_ahead: AllowFarAhead,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl EnrollArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = Config::load(config_file)?;
        let mut enroll = Enroll {
            keys: self.keys,
            companion: self.companion,
            head: None,
            watermarks: self.watermarks,
            old_signer: self.old_signer,
            policy: self.policy.into_edit(),
            generation: self.generation,
            intent: Intent {
                resume: self.stop.resume(),
                ..self.far_ahead.intent()
            },
            prompt: Prompt::new(self.yes),
        };

        with_node(config_file, async |node| {
            if let Some(head) = &self.head {
                let monitored = config.monitored_chain().into_iter().collect();
                enroll.head = Some(head.for_keys_on(&monitored).await);
            }
            let enrolled = enroll.run(&config, &node).await?;
            if self.json {
                return print_json(&enrolled);
            }

            print_summary(&enrolled);
            print_availability(&node, &enrolled).await;
            Ok(())
        })
    }
}

/// Prints `unchanged` if nothing was committed, one log entry if a single key was requested, and
/// otherwise an array, even if only one of the keys changed. Scripts may rely on each shape.
fn print_json(enrolled: &Enrolled) -> Result<()> {
    match enrolled.committed.as_slice() {
        [] => output::json(&serde_json::json!({ "unchanged": true })),
        [entry] if enrolled.keys.len() == 1 => output::json(entry),
        entries => output::json(&entries),
    }
}

fn print_summary(enrolled: &Enrolled) {
    match enrolled.committed.len() {
        0 => output::line("nothing to change: already enrolled"),
        1 => print_done("the key is enrolled"),
        count => print_done(&format!("{count} keys are enrolled")),
    }

    for key in &enrolled.enrollments {
        if let Some(command) = status::voting_command(key.public_key.hash(), &key.policy) {
            output::eprint(
                &Text::plain("To let this key vote, run ")
                    .then(Style::Command, format!("`{command}`")),
            );
        }
    }
}

async fn print_availability(node: &AdminClient, enrolled: &Enrolled) {
    let readiness = check::report_readiness(node, &enrolled.keys).await;
    if readiness == check::Readiness::NeedsAttention {
        return;
    }

    let has_voting_only_node = node
        .status()
        .await
        .is_ok_and(|status| status.nodes.iter().any(|node| node.votes_only));
    let nodes = if has_voting_only_node {
        "Every node with a keystore"
    } else {
        "Every node"
    };
    let keys = if enrolled.keys.len() == 1 {
        "this key"
    } else {
        "these keys"
    };
    output::line(&format!("{nodes} can sign with {keys}."));
}
