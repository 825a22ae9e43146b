//! `quorate watermarks`: exports high watermarks, as a backup or for octez-signer, and raises them.

use std::path::{Path, PathBuf};

use clap::{Subcommand, ValueEnum};
use node::admin::WatermarkExport;
use node::exit::{Exit, ExitError};
use rules::state::Chains;
use tezos::PublicKeyHash;

use super::shared::key_change::RaiseArgs;
use super::shared::path;
use crate::Result;
use crate::local::{user, with_node};
use crate::operations::key::parse::key_hash;
use crate::operations::watermarks;
use crate::recovery::backups;
use crate::ui::prompt::singular_or_plural;
use crate::ui::{Progress, Text, output};

const EXPORT_EXAMPLES: &str = "\
Examples:
  # Write a backup, and keep only the newest 30
  quorate watermarks export --out ./backups --keep 30

  # Migrate to octez-signer, after disabling the keys
  quorate watermarks export --format octez --out ~/.tezos-signer";

/// Export or raise high watermarks
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Export high watermarks, as a backup or for octez-signer
    #[command(after_help = EXPORT_EXAMPLES)]
    Export(ExportArgs),
    /// Raise a key's high watermark
    ///
    /// Nothing at or below the new watermark will be signed. This can't be undone.
    Raise(RaiseArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct ExportArgs {
    /// Keys to export, by address. Default: all
    #[arg(value_parser = key_hash)]
    keys: Vec<PublicKeyHash>,
    /// `json` for a backup, `octez` for the files of octez-signer
    #[arg(long, value_enum, default_value_t = Format::Json)]
    format: Format,
    /// Directory for the backup, or the base directory of octez-signer. Without it, JSON goes to
    /// standard output
    #[arg(long, value_name = "DIR", value_parser = path::parser())]
    #[arg(required_if_eq("format", "octez"))]
    out: Option<PathBuf>,
    /// Keep only this node's N newest backups in the output directory
    #[arg(long, value_name = "N", requires = "out", conflicts_with_all = ["keys", "data_dir"])]
    keep: Option<usize>,
    /// Export from the data directory of a permanently stopped node, for a recovery
    ///
    /// Like starting the node, this writes to the directory and upgrades data from earlier
    /// versions.
    #[arg(long, value_name = "DIR", value_parser = path::parser())]
    data_dir: Option<PathBuf>,
    /// Also export keys that are still enabled. Never start another signer with these files
    #[arg(long)]
    include_enabled: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Format {
    Json,
    Octez,
}

impl Command {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        match self {
            Self::Export(args) => args.run(config_file),
            Self::Raise(args) => args.run(config_file),
        }
    }
}

impl ExportArgs {
    fn run(self, config_file: &Path) -> Result<()> {
        let mut export = self.read(config_file)?;
        watermarks::select(&mut export, &self.keys)?;

        match self.format {
            Format::Json => self.export_json(config_file, &export),
            Format::Octez => self.export_for_octez(&export),
        }
    }

    fn read(&self, config_file: &Path) -> Result<WatermarkExport> {
        let _progress = Progress::start("Reading the watermarks");
        match &self.data_dir {
            // The main thread keeps its user, because it may have to write where only root can.
            Some(data_dir) => user::on_own_thread(|| watermarks::export_disk(data_dir)),
            None => with_node(config_file, async |node| node.watermarks().await),
        }
    }

    fn export_json(&self, config_file: &Path, export: &WatermarkExport) -> Result<()> {
        if !export.confirmed && !export.from_disk {
            output::warning("no quorum confirmed this export, so there may be higher watermarks");
        }
        for key in export.keys.iter().filter(|key| key.enrolled.enabled) {
            output::warning(&format!(
                "{} is enabled, so its high watermarks will rise",
                key.public_key_hash
            ));
        }

        let Some(dir) = &self.out else {
            return output::json(export);
        };
        write_json(export, dir, self.keep)?;

        // Only a complete export of the running cluster counts as its backup.
        if self.keys.is_empty() && !export.from_disk {
            let recorded = with_node(config_file, async |node| {
                backups::record(&node, export).await
            });
            if let Err(error) = recorded {
                output::warning(&format!(
                    "`quorate status` will not show this backup: {error}"
                ));
            }
        }
        Ok(())
    }

    fn export_for_octez(&self, export: &WatermarkExport) -> Result<()> {
        let Some(dir) = &self.out else {
            return Err(ExitError::new(
                Exit::Config,
                "`--format octez` requires `--out`",
            ));
        };

        watermarks::check_final(export, self.include_enabled)?;
        watermarks::write_octez_files(export, dir)?;
        show_octez_next_steps(export);
        Ok(())
    }
}

fn write_json(export: &WatermarkExport, dir: &Path, keep: Option<usize>) -> Result<()> {
    let file = backups::write(export, dir)?;
    output::line(&format!(
        "wrote the policies and high watermarks of {} {} to {}",
        export.keys.len(),
        singular_or_plural(export.keys.len(), "key", "keys"),
        file.display()
    ));

    let Some(keep) = keep else {
        return Ok(());
    };
    backups::prune(export, dir, keep)
}

fn show_octez_next_steps(export: &WatermarkExport) {
    for key in &export.keys {
        if let Chains::Any { .. } = key.enrolled.policy.chains {
            output::warning(&format!(
                "{} can sign on any chain, but the files cover only the chains that it has already \
                 signed on",
                key.public_key_hash
            ));
        }
    }

    output::print(&Text::plain(
        "Next, make octez-signer's user the owner of these files, and start it with \
         --check-high-watermark.",
    ));
}
