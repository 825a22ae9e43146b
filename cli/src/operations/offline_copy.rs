//! Chooses the directory for the operator's copy of secret keys, which must outlast the nodes.

use std::os::unix::fs::MetadataExt as _;
use std::path::{self, Path, PathBuf};

use node::exit::{Exit, ExitError};
use node::input::expand_path_argument;
use raft_store::disk::{self, durability};

use crate::Result;
use crate::local::user;
use crate::ui::{output, prompt};

/// Asks until the answer is a directory that passes `check`, and creates it.
pub(super) async fn ask_for_directory(check: impl Fn(&Path) -> Result<()>) -> Result<PathBuf> {
    prompt::ask("Directory for the copy", None, "--no-key", async |text| {
        let dir = expand_path_argument(text).map_err(ExitError::failed)?;
        user::check_links(&dir)?;
        if !dir.is_absolute() || dir.is_file() {
            return Err(ExitError::failed("Type the full path of a directory."));
        }
        check(&dir)?;

        disk::create_dir(&dir)?;
        Ok(dir)
    })
    .await
}

/// Refuses storage that loses files, and warns if we can't tell that it keeps them.
pub(super) fn check_is_durable(dir: &Path) -> Result<()> {
    let Err(risk) = durability::check(dir) else {
        return Ok(());
    };
    let doubt = format!(
        "copy in {} may not survive a reboot, because {}",
        dir.display(),
        risk.reason
    );

    // An offline computer often runs a live system, whose overlay is in memory that we can't see.
    let is_overlay = risk.has_old_files;
    if risk.is_certain || is_overlay {
        let advice = if is_overlay {
            "Mount removable storage, a disk or a volume, and choose a directory there."
        } else {
            "Choose removable storage, or a directory on this machine's disk from which you then move \
             the copy."
        };
        let message = format!("A {doubt}. {advice}");
        return Err(ExitError::new(Exit::Config, message));
    }

    output::danger(&format!(
        "the {doubt}. Make sure that you have the keys on offline storage before you rely on them."
    ));
    Ok(())
}

/// Warns if a copy in `dir` would be lost together with this node.
pub(super) fn warn_if_on_own_disk(dir: &Path, data_dir: &Path) {
    if is_on_own_disk(dir, data_dir) {
        output::warning(&format!(
            "{} is on this node's own disk, so that copy of the keys would be lost with the node. \
             Check that your removable storage is mounted, or move the copy afterward.",
            dir.display()
        ));
    }
}

/// Returns whether `dir` is on the root file system or that of `local_dir`, as it is if the removable
/// storage isn't mounted.
pub(super) fn is_on_own_disk(dir: &Path, local_dir: &Path) -> bool {
    let own_devices = [local_dir, Path::new("/")].map(device_of);
    device_of(dir).is_some_and(|device| own_devices.contains(&Some(device)))
}

/// Identifies the file system on which a directory is, or would be created.
fn device_of(dir: &Path) -> Option<u64> {
    path::absolute(dir)
        .ok()?
        .ancestors()
        .find_map(|dir| Some(dir.metadata().ok()?.dev()))
}
