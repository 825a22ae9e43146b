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
use crate::operations::parse::key_hash;
use crate::operations::{backups, watermarks};
use crate::ui::output;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Export high watermarks, as a backup or for octez-signer
    Export(ExportArgs),
    /// Raise a high watermark: nothing at or below this level will be signed
    Raise(RaiseArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct ExportArgs {
    /// Keys to export, tz1... to tz4... Default: all
    #[arg(value_parser = key_hash)]
    keys: Vec<PublicKeyHash>,
    /// `json` for a backup, `octez` for the files of octez-signer
    #[arg(long, value_enum, default_value_t = Format::Json)]
    format: Format,
    /// Directory for the backup, or the base directory of octez-signer. Without it, JSON goes to
    /// standard output
    #[arg(long, value_name = "DIR", value_parser = path::parser(), required_if_eq("format", "octez"))]
    out: Option<PathBuf>,
    /// Delete the oldest backups of this node in that directory, and keep N
    #[arg(long, value_name = "N", requires = "out", conflicts_with_all = ["keys", "data_dir"])]
    keep: Option<usize>,
    /// Read the disk of a node that is stopped permanently, for `quorate cluster recover`. Like a start,
    /// this writes to it, and converts the data of earlier versions
    #[arg(long, value_name = "DIR", value_parser = path::parser())]
    data_dir: Option<PathBuf>,
    /// Also export keys that are still enabled. Never start another signer with these files
    #[arg(long, alias = "even-enabled")]
    include_enabled: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum Format {
    Json,
    Octez,
}

impl Command {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let args = match self {
            Self::Export(args) => args,
            Self::Raise(args) => return args.run(file),
        };
        let mut export = match &args.data_dir {
            // This thread keeps its user, because it may have to write where only root can.
            Some(data_dir) => user::on_own_thread(|| watermarks::export_disk(data_dir))?,
            None => with_node(file, async |node| node.watermarks().await)?,
        };

        let is_backup = args.format == Format::Json && args.out.is_some() && args.keys.is_empty();
        args.write(&mut export)?;
        if is_backup && !export.from_disk {
            let told = with_node(file, async |node| backups::record(&node, &export).await);
            if let Err(error) = told {
                output::warning(&format!(
                    "`quorate status` will not show this backup: {error}"
                ));
            }
        }
        Ok(())
    }
}

impl ExportArgs {
    fn write(self, export: &mut WatermarkExport) -> Result<()> {
        watermarks::select(export, &self.keys)?;
        match (self.format, &self.out) {
            (Format::Json, dir) => {
                if !export.confirmed && !export.from_disk {
                    output::warning(
                        "no majority confirmed this, so there may be higher watermarks",
                    );
                }
                for key in export.keys.iter().filter(|key| key.enrolled.enabled) {
                    output::warning(&format!(
                        "{} is enabled, so its high watermarks will rise",
                        key.public_key_hash
                    ));
                }
                match dir {
                    Some(dir) => write_json(export, dir, self.keep),
                    None => output::json(&export),
                }
            }
            (Format::Octez, Some(dir)) => {
                watermarks::check_final(export, self.include_enabled)?;
                watermarks::write_octez_files(export, dir)?;
                show_octez_next_steps(export);
                Ok(())
            }
            (Format::Octez, None) => Err(ExitError::new(Exit::Config, "no directory; use `--out`")),
        }
    }
}

fn write_json(export: &WatermarkExport, dir: &Path, keep: Option<usize>) -> Result<()> {
    let file = backups::write(export, dir)?;
    output::line(&format!(
        "wrote the policies and high watermarks of {} keys to {}",
        export.keys.len(),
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
                "{} may sign on any chain here, but the files only have chains that it has \
                 signed on",
                key.public_key_hash
            ));
        }
    }
    output::line(
        "next: make octez-signer's user the owner of these files, and start it with \
         --check-high-watermark",
    );
}
