//! `quorate key enroll`: lets the cluster sign with a key.

use std::path::Path;

use node::config::Config;
use node::octez_node::OctezNode;

use crate::Result;
use crate::commands::shared::args::PolicyArgs;
use crate::local::old_signer::OldSigner;
use crate::local::{AdminClient, with_node};
use crate::operations::key::check;
use crate::operations::key::enroll::{Enroll, Enrolled};
use crate::operations::key::watermark_sources::WatermarkSource;
use crate::operations::parse::KeyRef;
use crate::ui::{Prompt, output};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct EnrollArgs {
    /// Public key, or the hash of a key that this node knows. Several keys get the same first level and policy;
    /// for a companion key, use `--companion`
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<KeyRef>,
    /// The companion key of a tz4 key. It gets the same first level, and the role companion
    #[arg(long, value_name = "KEY")]
    companion: Option<KeyRef>,
    /// Take the first level from an octez-node: 30 levels above its head. Stop the old signer first
    ///
    /// The octez-node must be on Mainnet, or on the chain before the URL:
    /// `--head NetX...=http://127.0.0.1:8732`
    #[arg(
        long,
        value_name = "[CHAIN=]URL",
        conflicts_with_all = ["chains", "any_chain_from"]
    )]
    head: Option<OctezNode>,
    /// High watermarks of the previous signer: its files (`octez:DIR`, ...) or `CHAIN=LEVEL`. May be
    /// repeated
    ///
    /// Files: `octez-baker:PATH`, which every baker has, `octez:PATH`, `signatory:PATH`, `tacoinfra:PATH` or
    /// `dynamodb:PATH`, each a file or a directory, or `quorate:FILE`, a backup. By hand: `CHAIN=LEVEL` for a whole level, `CHAIN=LEVEL/ROUND`, or
    /// `KIND:CHAIN=LEVEL`. The highest watermark counts. Without `--chain`, the key may sign on the
    /// chains of these watermarks
    #[arg(
        long = "watermarks",
        alias = "import",
        value_name = "SIGNER:PATH|[KIND:]CHAIN=LEVEL[/ROUND]"
    )]
    watermarks: Vec<WatermarkSource>,
    /// Address of the old signer, http://... or tcp://..., to check that it is off. The usual ports of this
    /// machine are always checked
    #[arg(long, value_name = "URL")]
    old_signer: Vec<OldSigner>,
    #[command(flatten)]
    policy: PolicyArgs,
    /// Fail if the key has changed since generation N; 0 for a new key
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl EnrollArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let enroll = Enroll {
            keys: self.keys,
            companion: self.companion,
            head: self.head,
            watermarks: self.watermarks,
            old_signer: self.old_signer,
            policy: self.policy.edit(),
            generation: self.generation,
            prompt: Prompt::new(self.yes),
        };

        let config = Config::load(file)?;
        with_node(file, async |node| {
            let enrolled = enroll.run(&config, &node).await?;
            report(&node, enrolled, self.json).await
        })
    }
}

async fn report(node: &AdminClient, enrolled: Enrolled, json: bool) -> Result<()> {
    let Enrolled {
        keys,
        enrollments,
        committed,
    } = enrolled;
    match committed.as_slice() {
        [] if json => return output::json(&serde_json::json!({ "unchanged": true })),
        [one] if json && keys.len() == 1 => return output::json(one),
        several if json => return output::json(&several),
        [] => output::line("nothing to change: the key is already enrolled like this"),
        [_] => output::line("done: the key is enrolled"),
        several => output::line(&format!("done: {} keys are enrolled", several.len())),
    }
    for key in &enrollments {
        if let Some(command) = status::voting_command(key.public_key.hash(), &key.policy) {
            output::note(&format!("to let this key vote and stake, run `{command}`"));
        }
    }
    if check::print_missing(node, &keys).await {
        let keys = if keys.len() == 1 { "it" } else { "them" };
        let has_voter = node
            .status()
            .await
            .is_ok_and(|it| it.nodes.iter().any(|node| node.votes_only));
        output::line(&format!(
            "every node {}can sign with {keys}",
            if has_voter { "with a keystore " } else { "" }
        ));
    }
    Ok(())
}
