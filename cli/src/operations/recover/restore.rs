//! `quorate cluster recover`: lets a new cluster sign with the keys of one that lost its majority.

use std::path::{Path, PathBuf};

use node::admin::{EXPORT_FORMAT, WatermarkExport, check_no_token_has};
use node::config::Config;
use node::exit::ExitError;
use node::octez_node::OctezNode;
use raft_store::replica::system_clock;
use rules::command::{Enrollment, OperatorCommand};
use rules::state::{Chains, Policy, SignatureMode};
use serde_json::Value;
use status::Status;
use status::words::duration;
use tezos::printed::{line, shell};
use tezos::{ChainId, Level};

use super::recover_shared as shared;
use crate::activation::{Clearance, EntryPoint, Preflight};
use crate::commands::args::chain_and_first_level;
use crate::commands::key::signer_files::SignerFile;
use crate::local::{AdminClient, output, with_node};
use crate::migrate;
use crate::recovery::{FirstLevels, MARGIN, OldCluster};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Args {
    /// Backups, and exports of the disks that survived
    #[arg(long, required = true, num_args = 1.., value_name = "FILE", value_parser = crate::path_argument::parser())]
    watermarks: Vec<PathBuf>,
    /// RPC address of an octez-node, for the current level. It must be on Mainnet, or on the chain
    /// before the URL. May be repeated. Default: `octez_node` of the configuration
    #[arg(long, value_name = "[CHAIN=]URL")]
    head: Vec<OctezNode>,
    /// The first level to sign on a chain, instead of asking an octez-node. May be repeated
    #[arg(long, value_name = "CHAIN=LEVEL", value_parser = chain_and_first_level)]
    first_level: Vec<(ChainId, Level)>,
    /// The number of levels to leave out above the highest known one
    #[arg(long, value_name = "LEVELS", default_value_t = MARGIN)]
    margin: u32,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Args {
    pub(super) fn run(mut self, file: &Path) -> Result<(), ExitError> {
        let old = read(&self.watermarks)?;
        let config = Config::load(file)?;
        if self.head.is_empty() && self.first_level.is_empty() {
            self.head.extend(config.octez_node.clone());
        }
        with_node(file, |node| self.recover(&config, node, old))
    }

    async fn recover(
        self,
        config: &Config,
        node: AdminClient,
        old: OldCluster,
    ) -> Result<(), ExitError> {
        check_new(&node.status().await?, &old)?;
        old.check_quorum_lost()?;
        shared::check(config, &node, &old).await?;

        let keys = old.keys_to_activate(&node.keys().await?);
        let clearance = Preflight::new(config, EntryPoint::ManualRecovery, self.yes)?
            .with_octez_nodes(&self.head)
            .recovering(&old)
            .clear_with_prompt(&keys, async || self.confirm(&old).await)
            .await?;

        // Read the head again, because the old nodes may have been signing until the operator answered.
        let first_levels = self.first_levels().await?;
        for result in restore(config, &node, &old, first_levels, &clearance).await? {
            output::line(&result);
        }

        show_old_nodes(&node.status().await?);
        super::change::show_connect(config, "to give your baker these nodes");
        Ok(())
    }

    /// Shows what will be enrolled, and asks the operator to confirm it.
    async fn confirm(&self, old: &OldCluster) -> Result<(), ExitError> {
        for key in old.keys.values().filter(|key| !key.enrolled.enabled) {
            let hash = key.public_key_hash;
            output::note(&format!("{hash} was disabled, and is not enrolled"));
        }
        for enrollment in old.enrollments(self.first_levels().await?)? {
            output::line(&describe(&enrollment));
        }
        output::line(&describe_age(old));
        let nodes: Vec<String> = old
            .voters
            .iter()
            .map(|(id, node)| format!("node {id} at {}", node.address))
            .collect();
        let question = format!(
            "If a node of the old cluster ({}) is running, it signs too, and you get slashed. Are all of \
             them switched off?",
            nodes.join(", ")
        );
        output::confirm(&question, self.yes)
    }

    async fn first_levels(&self) -> Result<FirstLevels, ExitError> {
        let mut heads = Vec::new();
        for node in &self.head {
            heads.push(
                node.head()
                    .await
                    .map_err(|error| error.with_option("--first-level"))?,
            );
        }
        Ok(FirstLevels {
            // Of two octez-nodes, one may be behind.
            heads: migrate::highest(heads),
            given: self.first_level.clone(),
            margin: self.margin,
        })
    }
}

/// Records the old cluster as lost, and enrolls its keys. Returns a line describing the result for each key.
pub(in crate::commands) async fn restore(
    config: &Config,
    node: &AdminClient,
    old: &OldCluster,
    first_levels: FirstLevels,
    clearance: &Clearance,
) -> Result<Vec<String>, ExitError> {
    let reports = node.keys().await?;
    let mut enrollments = old.enrollments(first_levels.clone())?;
    for enrollment in &mut enrollments {
        // A recovery must not wait for an upgrade.
        if enrollment.policy.signatures == SignatureMode::Auto && !reports.auto_signatures_available
        {
            enrollment.policy.signatures = SignatureMode::Recorded;
        }
        if enrollment.policy.signatures == SignatureMode::Deterministic {
            let hash = enrollment.public_key.hash();
            check_no_token_has(hash, &node.key_status(&[hash]).await?)
                .map_err(ExitError::failed)?;
        }
    }

    // A key that is already enabled here isn't enrolled again, so its old levels must be closed separately.
    let mut signed = Vec::new();
    for hash in old.keys.keys().copied() {
        if let Some(key) = reports.enrolled(hash).filter(|key| key.enabled) {
            first_levels.check_above(hash, &key.policy.chains)?;
            let closed = old.closed(hash, &key.policy.chains, &first_levels.heads);
            signed.extend(closed.map(|(chain, level)| (hash, chain, level)));
        }
    }
    shared::remember(config, node, old).await?;

    // The new nodes must look for the old ones before they sign. This can't be undone, so no check comes after it.
    for (id, lost) in old.lost.clone() {
        let signed = std::mem::take(&mut signed);
        node.propose(OperatorCommand::LostCluster {
            id,
            add: Box::new(lost),
            signed,
        })
        .await?;
    }

    let mut results = Vec::new();
    for mut enrollment in enrollments {
        let hash = enrollment.public_key.hash();
        if let Some(enrolled) = reports.enrolled(hash) {
            if enrolled.enabled {
                results.push(format!(
                    "{hash} is already enrolled, and keeps its first level; the levels of the old cluster are closed"
                ));
                continue;
            }
            enrollment.generation = enrolled.generation;
        }
        results.push(format!("enrolled: {}", describe(&enrollment)));
        clearance
            .propose(node, OperatorCommand::Enroll(Box::new(enrollment)))
            .await?;
    }
    Ok(results)
}

/// Reads backups.
pub(in crate::commands) fn read(files: &[PathBuf]) -> Result<OldCluster, ExitError> {
    OldCluster::new(read_each(files)?)
}

/// Reads backups and directories of them, without combining them.
pub(in crate::commands) fn read_each(files: &[PathBuf]) -> Result<Vec<WatermarkExport>, ExitError> {
    let mut all = Vec::new();
    for path in files {
        let inside = std::fs::read_dir(path).map(|dir| dir.flatten().map(|file| file.path()));
        match inside.map(|it| {
            Vec::from_iter(it.filter(|file| file.extension().is_some_and(|it| it == "json")))
        }) {
            Ok(found) if found.is_empty() => {
                return Err(ExitError::failed(format!(
                    "{} has no backup; name the directory that contains the .json files",
                    path.display()
                )));
            }
            Ok(found) => all.extend(std::collections::BTreeSet::from_iter(found)),
            Err(_file) => all.push(path.clone()),
        }
    }
    let exports = all.iter().map(|file| {
        let failed = |what: String| ExitError::failed(format!("{}: {what}", file.display()));
        let SignerFile { name, text, .. } = SignerFile::read(file).map_err(ExitError::failed)?;
        let export: WatermarkExport = serde_json::from_str(&text).map_err(|error| {
            failed(match migrate::quorate::Backup::parse(&name, &text) {
                Ok(_) if let Some(wrong) = wrong_policy(&text) => {
                    format!("{wrong}; correct that, or use another backup")
                }
                Ok(_) if text.contains("\"role\"") => {
                    format!("{}; correct that, or use another backup", line(&error.to_string()))
                }
                Ok(_) => format!(
                    "this backup of an earlier version does not say what the keys may sign; switch off all old nodes \
                     permanently, then run `quorate key enroll KEY --role ROLE --watermarks {} --head \
                     http://127.0.0.1:8732` for each key",
                    shell(format!("quorate:{name}"))
                ),
                Err(_) => {
                    let (line, column) = (error.line(), error.column());
                    format!("not a backup of Quorate: wrong at line {line} column {column}; leave this file out")
                }
            })
        })?;
        if export.format != EXPORT_FORMAT {
            let format = export.format;
            let what = format!("it has format {format}; use the version that wrote it");
            return Err(failed(what));
        }
        Ok(export)
    });
    exports.collect()
}

/// Names the field in the policy of a key that cannot be read. The error of a whole backup does not.
fn wrong_policy(text: &str) -> Option<String> {
    let backup: Value = serde_json::from_str(text).ok()?;
    let mut keys = backup
        .get("keys")?
        .as_array()?
        .iter()
        .filter(|key| key.get("role").is_some());
    let error = keys.find_map(|key| serde_path_to_error::deserialize::<_, Policy>(key).err())?;
    Some(line(&format!(
        "the field `{}` of a key is wrong: {}",
        error.path(),
        error.inner()
    )))
}

/// Checks that a node is in a new cluster.
pub(in crate::commands) fn check_new(status: &Status, old: &OldCluster) -> Result<(), ExitError> {
    let is_lost = |id: &String| old.lost.keys().any(|lost| hex::encode(lost) == *id);
    match &status.cluster_id {
        Some(id) if *id == old.id => Err(ExitError::failed(
            "this node is still in the cluster of the backup; if that cluster has a quorum, there is nothing to \
             recover. Otherwise, start its other nodes, or create a new cluster with new data directories",
        )),
        Some(id) if is_lost(id) => Err(ExitError::failed(
            "the backup is of a cluster that has replaced this one, so nothing was changed. Switch off the nodes of \
             this cluster: they do not know what that one has signed. Then start that one, or give its backup to a new cluster",
        )),
        Some(_) => Ok(()),
        None => Err(ExitError::failed(
            "create a new cluster first, with `quorate cluster bootstrap`",
        )),
    }
}

/// Says which old nodes may still sign.
fn show_old_nodes(status: &Status) {
    if !status.old_nodes.is_empty() {
        output::note(
            "this cluster now looks for the old nodes, and `quorate cluster status` shows them:",
        );
    }
    for old_node in &status.old_nodes {
        output::note(&old_node.problem().to_string());
    }
}

/// Says how old the backups are, and why that matters.
pub(in crate::commands) fn describe_age(old: &OldCluster) -> String {
    let age = duration(system_clock()().as_secs().saturating_sub(old.at_s));
    format!("the newest backup is {age} old; keys that were disabled since then are enabled again")
}

fn describe(enrollment: &Enrollment) -> String {
    let hash = enrollment.public_key.hash();
    match &enrollment.policy.chains {
        Chains::Any { first_level } => {
            format!("{hash} signs on any chain from level {first_level}")
        }
        Chains::Listed(listed) => {
            let chains = listed.iter();
            let chains = chains.map(|(chain, level)| format!("on {chain} from level {level}"));
            format!("{hash} signs {}", chains.collect::<Vec<_>>().join(", "))
        }
    }
}
