//! The operator's off-machine storage for the secret key, backups and disk snapshots.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use raft_store::disk;
use tezos::ChainId;

use super::chain::FIRST_LEVEL;
use super::judge::NodeKnowledge;
use super::lab::Lab;
use super::machine::Machine;
use super::step::{Step, Verb};
use super::view::Node;

/// A disk snapshot, along with what the judge knew about its nodes at the time.
#[derive(Debug)]
struct SavedDisk {
    path: String,
    is_earlier: bool,
    known: Vec<(Node, NodeKnowledge)>,
}

/// The contents of the run's `safe` directory.
#[derive(Debug)]
pub(super) struct Safe<'a> {
    lab: &'a Lab,
    /// Oldest first, each with the label of the step that wrote it.
    backups: Vec<(u64, PathBuf)>,
    /// Keyed by the label of the restoring step and the machine number.
    disks: BTreeMap<(u64, u8), SavedDisk>,
}

impl<'a> Safe<'a> {
    /// Writes the secret key, its password and a file for `quorate key apply`.
    pub(super) fn new(lab: &'a Lab) -> io::Result<Self> {
        let public = lab.key.public_key();
        let chain = ChainId::MAINNET;
        let keys = format!(
            "[[key]]\n\
             public_key = \"{public}\"\n\
             chains = {{ {chain} = {FIRST_LEVEL} }}\n\
             authorized_keys = []\n"
        );

        fs::create_dir("safe")?;
        for (path, content) in [
            (
                "safe/secret",
                format!("unencrypted:{}\n", *lab.key.reveal()),
            ),
            (
                "safe/password",
                "the password of the whole key\n".to_owned(),
            ),
            ("safe/keys.toml", keys),
        ] {
            disk::write_atomically(Path::new(path), &[content.as_bytes()])?;
        }

        Ok(Self {
            lab,
            backups: Vec::new(),
            disks: BTreeMap::new(),
        })
    }

    /// Restores the snapshot that was saved for step `label`, if there is one.
    pub(super) fn restore(&self, label: u64, machine: &Machine) -> io::Result<()> {
        let Some(saved) = self.disks.get(&(label, machine.number)) else {
            return Ok(());
        };
        machine.change_disk(Some(&saved.path), saved.is_earlier)?;

        // The new incarnation knows what the old one knew when the snapshot was taken.
        let disk = machine.state().disk;
        let known = saved
            .known
            .iter()
            .cloned()
            .map(|(node, known)| (Node { disk, ..node }, known));
        self.lab.judge.lock().known.extend(known);
        Ok(())
    }

    /// Restores a node twice more if a recovered cluster fences it, because each start is another
    /// chance to win the race against the fencing order.
    pub(super) fn restore_again(&self, label: u64, machine: &Machine) -> io::Result<()> {
        let lab = self.lab;
        lab.observe();

        let Some(saved) = self.disks.get(&(label, machine.number)) else {
            return Ok(());
        };
        let is_fencing_target = saved
            .known
            .iter()
            .any(|(node, _)| lab.judge.lock().is_fencing_target(node));
        if !is_fencing_target || !lab.supports_fencing() {
            return Ok(());
        }

        for _ in 0..2 {
            let has_stopped = lab.wait(6, || machine.status().is_null());
            if has_stopped {
                lab.log(&format!(
                    "m{} has stopped; restoring it again",
                    machine.number
                ));
                self.restore(label, machine)?;
                machine.power(true)?;
            }
        }
        Ok(())
    }

    /// Snapshots the disks that later steps restore to their state after step `label`.
    pub(super) fn save_disks(&mut self, label: u64, later: &[Step]) -> io::Result<()> {
        let lab = self.lab;
        // Shrinking leaves gaps in the labels, so this step also stands in for removed ones.
        let labels = label..later.first().map_or(label, |next| next.label);
        let restores = later
            .iter()
            .filter(|step| step.verb == Verb::Restore && labels.contains(&step.at));

        for step in restores {
            for machine in lab.machines_of(step) {
                self.save_disk(step.label, machine)?;
            }
        }
        Ok(())
    }

    fn save_disk(&mut self, restore_label: u64, machine: &Machine) -> io::Result<()> {
        let state = machine.state();
        let mut known = self.lab.judge.lock().known.clone();
        known.retain(|node, _| node.machine == machine.number && node.disk == state.disk);

        let saved = SavedDisk {
            path: format!("safe/disk-{restore_label}-{}", machine.number),
            is_earlier: state.is_earlier,
            known: known.into_iter().collect(),
        };
        machine.save_disk(&saved.path)?;
        self.disks.insert((restore_label, machine.number), saved);
        Ok(())
    }

    /// Copies new backups off the machines, so that they survive a lost disk.
    pub(super) fn keep_backups(&mut self, label: u64) -> io::Result<()> {
        let dirs = self
            .lab
            .machines
            .iter()
            .filter_map(|machine| fs::read_dir(machine.dir.join("backups")).ok());
        let mut files: Vec<_> = dirs.flatten().flatten().collect();
        files.sort_by_cached_key(|file| {
            file.metadata()
                .and_then(|metadata| metadata.modified())
                .ok()
        });

        for file in files {
            let safe = Path::new("safe").join(file.file_name());
            if safe
                .extension()
                .is_some_and(|extension| extension == "json")
                && !safe.exists()
            {
                fs::copy(file.path(), &safe)?;
                self.backups.push((label, safe));
            }
        }
        Ok(())
    }

    /// Returns the path of the latest backup as of step `label`, or a nonexistent path.
    pub(super) fn backup(&self, label: u64) -> String {
        match self.backups.iter().rfind(|(written, _)| *written <= label) {
            Some((_, path)) => path.display().to_string(),
            None => "no-backup.json".to_owned(),
        }
    }
}
