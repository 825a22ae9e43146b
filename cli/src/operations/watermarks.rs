//! `quorate watermarks`: exports high watermarks, as a backup or for octez-signer, and raises them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::commands::args::key_hash;
use clap::{Subcommand, ValueEnum};
use node::admin::WatermarkExport;
use node::exit::{Exit, ExitError};
use node::keys::shared_keys::SharedKeys;
use raft_store::data_dir::DataDir;
use raft_store::disk;
use rules::command::OperatorCommand;
use rules::state::Chains;
use tezos::PublicKeyHash;

use super::key::change::Raise;
use super::key::signer_files::{SIGNER, SignerFile, exists, listed, now};
use crate::local::{output, user, with_node};
use crate::migrate::octez;
use crate::recovery;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Export high watermarks, as a backup or for octez-signer
    Export(Export),
    /// Raise a high watermark: nothing at or below this level will be signed
    Raise(Raise),
}

#[derive(Debug, clap::Args)]
pub(super) struct Export {
    /// Keys to export, tz1... to tz4... Default: all
    #[arg(value_parser = key_hash)]
    keys: Vec<PublicKeyHash>,
    /// `json` for a backup, `octez` for the files of octez-signer
    #[arg(long, value_enum, default_value_t = Format::Json)]
    format: Format,
    /// Directory for the backup, or the base directory of octez-signer. Without it, JSON goes to
    /// standard output
    #[arg(long, value_name = "DIR", value_parser = crate::path_argument::parser(), required_if_eq("format", "octez"))]
    out: Option<PathBuf>,
    /// Delete the oldest backups of this node in that directory, and keep N
    #[arg(long, value_name = "N", requires = "out", conflicts_with_all = ["keys", "data_dir"])]
    keep: Option<usize>,
    /// Read the disk of a node that is stopped permanently, for `quorate cluster recover`. Like a start,
    /// this writes to it, and converts the data of earlier versions
    #[arg(long, value_name = "DIR", value_parser = crate::path_argument::parser())]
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
    pub(super) fn run(self, file: &Path) -> Result<(), ExitError> {
        let args = match self {
            Self::Export(args) => args,
            Self::Raise(args) => return args.run(file),
        };
        let export = match &args.data_dir {
            Some(data_dir) => export_disk(data_dir)?,
            None => with_node(file, async |node| node.watermarks().await)?,
        };
        let (entry, from_disk) = (export.applied, export.from_disk);
        let is_backup = args.format == Format::Json && args.out.is_some() && args.keys.is_empty();
        args.write(export)?;
        if is_backup && !from_disk {
            let command = OperatorCommand::BackedUp { entry };
            let told = with_node(file, async |node| node.propose(command).await);
            if let Err(error) = told {
                output::note(&format!(
                    "warning: `quorate status` will not show this backup: {error}"
                ));
            }
        }
        Ok(())
    }
}

/// Exports a disk as the user of its node. A separate thread becomes that user, because this one may have
/// to write where only root can.
fn export_disk(data_dir: &Path) -> Result<WatermarkExport, ExitError> {
    let export = || {
        user::become_owner_of(data_dir)?;
        let export = recovery::export_disk(&DataDir::open(data_dir, None)?)?;
        Ok(export.with_shared(&SharedKeys::of_disk(data_dir)?))
    };
    user::on_own_thread(export)
}

impl Export {
    fn write(self, mut export: WatermarkExport) -> Result<(), ExitError> {
        let is_enrolled = |hash: &&PublicKeyHash| {
            let mut keys = export.keys.iter();
            keys.any(|key| key.public_key_hash == **hash)
        };
        if let Some(unknown) = self.keys.iter().find(|key| !is_enrolled(key)) {
            return Err(ExitError::failed(format!(
                "{unknown} is not enrolled; see `quorate key list`"
            )));
        }
        if !self.keys.is_empty() {
            export
                .keys
                .retain(|key| self.keys.contains(&key.public_key_hash));
        }
        match (self.format, &self.out) {
            (Format::Json, dir) => {
                if !export.confirmed && !export.from_disk {
                    output::note(
                        "warning: no majority confirmed this, so there may be higher watermarks",
                    );
                }
                for key in export.keys.iter().filter(|key| key.enrolled.enabled) {
                    output::note(&format!(
                        "warning: {} is enabled, so its high watermarks will rise",
                        key.public_key_hash
                    ));
                }
                match dir {
                    Some(dir) => write_json(&export, dir, self.keep),
                    None => output::json(&export),
                }
            }
            (Format::Octez, Some(dir)) => {
                self.check_final(&export)?;
                write_octez_files(&export, dir)
            }
            (Format::Octez, None) => Err(ExitError::new(Exit::Config, "no directory; use `--out`")),
        }
    }

    /// Checks that another signer may continue from these watermarks.
    fn check_final(&self, export: &WatermarkExport) -> Result<(), ExitError> {
        if !export.confirmed {
            return Err(ExitError::failed(
                "no majority confirmed that these are the highest watermarks, so another signer could \
                 sign twice; check `quorate cluster status`, then try again",
            ));
        }
        let enabled = export.keys.iter().filter(|key| key.enrolled.enabled);
        let enabled: Vec<String> = enabled.map(|key| key.public_key_hash.to_string()).collect();
        if enabled.is_empty() {
            return Ok(());
        }
        let keys = enabled.join(", ");
        if self.include_enabled {
            output::note(&format!(
                "warning: still enabled: {keys}. Never start another signer with these files"
            ));
            return Ok(());
        }
        Err(ExitError::failed(format!(
            "still enabled: {keys}. Another signer could sign what this cluster signs after the export; \
             run `quorate key disable` for each key until it says `done`, then export again"
        )))
    }
}

fn write_json(export: &WatermarkExport, dir: &Path, keep: Option<usize>) -> Result<(), ExitError> {
    disk::create_dir(dir).map_err(ExitError::io)?;
    let file = export.write_into(dir).map_err(ExitError::io)?;
    output::line(&format!(
        "wrote the policies and high watermarks of {} keys to {}",
        export.keys.len(),
        file.display()
    ));
    let Some(keep) = keep else {
        return Ok(());
    };
    let mut backups = listed(dir).map_err(ExitError::io)?;
    backups.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with(&export.prefix()) && name.ends_with(".json")
    });
    // The new one always stays.
    let old = backups.len().saturating_sub(keep.max(1));
    for path in backups.iter().take(old) {
        fs::remove_file(path).map_err(ExitError::io)?;
    }
    Ok(())
}

fn write_octez_files(export: &WatermarkExport, dir: &Path) -> Result<(), ExitError> {
    let failed = |what: String| ExitError::failed(format!("{what}\nnothing was written"));
    let mut present = BTreeMap::new();
    for (name, _) in octez::FILES {
        let path = dir.join(name);
        user::check_links(&path)?;
        if exists(&path) {
            let file = SignerFile::read(&path).map_err(failed)?;
            present.insert(name, file);
        }
    }
    let texts = present
        .iter()
        .map(|(name, file)| (*name, file.text.clone()));
    let files = octez::files(&export.keys, &texts.collect()).map_err(failed)?;
    // A signer that still runs would overwrite the files.
    for (name, _) in &files {
        if let Some(present) = present.remove(name) {
            present.check_not_in_use(SIGNER, now()).map_err(failed)?;
        }
    }
    disk::create_dir(dir).map_err(ExitError::io)?;
    for (name, text) in &files {
        let path = dir.join(name);
        disk::write_atomically(&path, &[text.as_bytes()]).map_err(ExitError::io)?;
        output::line(&format!("wrote {}", path.display()));
    }
    for key in &export.keys {
        if let Chains::Any { .. } = key.enrolled.policy.chains {
            output::note(&format!(
                "warning: {} may sign on any chain here, but the files only have chains that it has \
                 signed on",
                key.public_key_hash
            ));
        }
    }
    output::line(
        "next: make octez-signer's user the owner of these files, and start it with \
         --check-high-watermark",
    );
    Ok(())
}
