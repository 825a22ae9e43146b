//! What the operator keeps in a safe place: the secret key, backups, and copies of disks.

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

/// A copy of a disk.
#[derive(Debug)]
struct SavedDisk {
    path: String,
    is_earlier: bool,
    known: Vec<(Node, NodeKnowledge)>,
}

/// The directory `safe`.
#[derive(Debug)]
pub(super) struct Safe<'a> {
    lab: &'a Lab,
    /// The backups in the order of their age, each with the label of the step that wrote it.
    backups: Vec<(u64, PathBuf)>,
    /// By the label of the step that restores it, and its machine.
    disks: BTreeMap<(u64, u8), SavedDisk>,
}

impl<'a> Safe<'a> {
    /// Creates the files with the key.
    pub(super) fn new(lab: &'a Lab) -> io::Result<Self> {
        let (public, chain) = (lab.key.public_key(), ChainId::MAINNET);
        let keys =
            format!("[[key]]\npublic_key = \"{public}\"\nchains = {{ {chain} = {FIRST_LEVEL} }}\n");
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

    /// Gives a machine the disk that was saved for a step, if there is one.
    pub(super) fn restore(&self, label: u64, machine: &Machine) -> io::Result<()> {
        if let Some(saved) = self.disks.get(&(label, machine.number)) {
            machine.change_disk(Some(&saved.path), saved.is_earlier)?;
            let (disk, known) = (machine.state().disk, saved.known.iter().cloned());
            let known = known.map(|(node, known)| (Node { disk, ..node }, known));
            self.lab.judge.lock().known.extend(known);
        }
        Ok(())
    }

    /// Restores a node twice more if a recovered cluster stops it. Each start is a race with that order.
    pub(super) fn restore_again(&self, label: u64, machine: &Machine) -> io::Result<()> {
        let (lab, saved) = (self.lab, self.disks.get(&(label, machine.number)));
        lab.observe();
        let mut nodes = saved.into_iter().flat_map(|saved| &saved.known);
        let is_fencing_target = nodes.any(|(node, _)| lab.judge.lock().is_fencing_target(node));
        for _ in 0..2 {
            if is_fencing_target
                && lab.supports_fencing()
                && lab.wait(6, || machine.status().is_null())
            {
                lab.log(&format!(
                    "m{} has stopped, and is restored again",
                    machine.number
                ));
                self.restore(label, machine)?;
                machine.power(true)?;
            }
        }
        Ok(())
    }

    /// Saves the disks that a later step restores to this moment.
    pub(super) fn save_disks(&mut self, label: u64, later: &[Step]) -> io::Result<()> {
        let now = label..later.first().map_or(label, |next| next.label);
        for step in later
            .iter()
            .filter(|step| step.verb == Verb::Restore && now.contains(&step.at))
        {
            for machine in step
                .machines
                .iter()
                .filter_map(|number| self.lab.machine(*number))
            {
                let (state, mut known) = (machine.state(), self.lab.judge.lock().known.clone());
                known.retain(|node, _| (node.machine, node.disk) == (machine.number, state.disk));
                let saved = SavedDisk {
                    path: format!("safe/disk-{}-{}", step.label, machine.number),
                    is_earlier: state.is_earlier,
                    known: known.into_iter().collect(),
                };
                machine.save_disk(&saved.path)?;
                self.disks.insert((step.label, machine.number), saved);
            }
        }
        Ok(())
    }

    /// Copies new backups to the safe place.
    pub(super) fn keep_backups(&mut self, label: u64) -> io::Result<()> {
        let dirs = self
            .lab
            .machines
            .iter()
            .filter_map(|it| fs::read_dir(it.dir.join("backups")).ok());
        let mut files: Vec<_> = dirs.flatten().flatten().collect();
        files.sort_by_cached_key(|file| file.metadata().and_then(|it| it.modified()).ok());
        for file in files {
            let safe = Path::new("safe").join(file.file_name());
            if safe.extension().is_some_and(|it| it == "json") && !safe.exists() {
                fs::copy(file.path(), &safe)?;
                self.backups.push((label, safe));
            }
        }
        Ok(())
    }

    /// Returns the last backup that existed after a step.
    pub(super) fn backup(&self, label: u64) -> String {
        let last = self.backups.iter().rfind(|(written, _)| *written <= label);
        last.map_or_else(
            || "no-backup.json".to_owned(),
            |(_, path)| path.display().to_string(),
        )
    }
}
