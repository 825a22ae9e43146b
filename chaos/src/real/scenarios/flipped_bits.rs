//! Flips one bit in each file of a data directory, each time in a new copy. A node on such a copy
//! must have the same watermarks as before, or refuse to start.
//!
//! The copies run in their own network namespaces, so that they cannot reach the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use checker::history::HighWatermark;
use cli::dev::process::WaitOutcome;
use node::run::audit::monotonic_us;
use raft_store::disk;
use rand::RngExt as _;
use rustix::process::Signal;

use crate::real::audit;
use crate::real::context::ScenarioContext;
use crate::real::copies::{self, ClonedNode};
use crate::real::error::ScenarioError;
use crate::real::machine::{DiskKind, NODES};
use crate::real::requirement::Requirement;
use crate::real::scenario::{SCENARIO_TIMEOUT, Scenario};
use crate::real::world::STEP_TIMEOUT;

pub(crate) const ALL: &[Scenario] = &[Scenario {
    name: "flipped bits in every file",
    text: "A bit is flipped in each file of a data directory, one file at a time. The node either \
           keeps its watermarks or exits with code 65, 66 or 77 (R8).",
    needs: &[
        Requirement::Root,
        Requirement::File("/usr/bin/unshare", "util-linux"),
        Requirement::File("/usr/sbin/ip", "iproute2"),
    ],
    expects_violation: false,
    limit: SCENARIO_TIMEOUT,
    run: |context| Box::pin(flip_bits(context)),
}];

const NAME: &str = "flipped bits in every file";

const CONCURRENT_CLONES: usize = 4;

/// Files of this size or more are tested at several offsets.
const LARGE_FILE_BYTES: usize = 4_096;
const FLIPS_PER_LARGE_FILE: usize = 3;

/// The exit codes for damaged data, a foreign data directory, and a wrong password.
const REFUSAL_EXIT_CODES: [i32; 3] = [65, 66, 77];
/// The exit code for a damaged `shared-keys.json`, which an operator can repair.
const EXIT_REPAIRABLE: i32 = 64;

/// One bit of one file.
#[derive(Clone, Debug)]
struct Bit {
    file: PathBuf,
    byte: usize,
    bit: u8,
}

/// What a node did with a damaged copy.
enum Outcome {
    /// It exited with this code.
    Refused(i32),
    /// It started, and has these watermarks.
    Started(Vec<HighWatermark>),
}

async fn flip_bits(context: &mut ScenarioContext) -> Result<(), ScenarioError> {
    context.start_cluster(DiskKind::Plain).await?;
    let node = context.pick_node(&NODES)?;

    // Restart the node first, so that the database moves its log into tables.
    context.world_mut()?.kill(&[node])?;
    context.world_mut()?.start(&[node])?;
    context.world_mut()?.wait_until_ready(&NODES).await?;
    context.wait_for_signatures(2).await?;

    let began_us = monotonic_us();
    shut_down(context, node).await?;
    let program = write_isolating_wrapper(context, node)?;
    let baseline = {
        let mut cloned = clone_node(context, node, &program, "intact")?;
        cloned.process_mut().start()?;
        Outcome::wait(&mut cloned).await?
    };
    let Outcome::Started(watermarks) = baseline else {
        return Err(ScenarioError::step(
            "the copy without a flipped bit does not start",
        ));
    };

    let bits = pick_bits(context, node)?;
    let mut tally = BTreeMap::<String, BTreeSet<String>>::new();
    for batch in bits.chunks(CONCURRENT_CLONES) {
        let mut clones = Vec::new();
        for (number, bit) in batch.iter().enumerate() {
            let mut cloned = clone_node(context, node, &program, &number.to_string())?;
            bit.flip(&cloned.data_dir())?;
            cloned.process_mut().start()?;
            clones.push((bit, cloned));
        }

        for (bit, mut cloned) in clones {
            let outcome = Outcome::wait(&mut cloned).await?;
            let label = outcome.classify(&watermarks, bit, &cloned)?;
            tally.entry(label).or_default().insert(bit.name());
        }
    }

    let count = bits.len();
    let proof = format!("{count} bits: {}", summarize(&tally));
    let fault = context.record_fault(began_us, NAME, &[node], &proof);

    context.world_mut()?.start(&[node])?;
    context.world_mut()?.wait_until_ready(&NODES).await?;
    context.record_fault_end(fault);
    context.wait_for_signatures(2).await
}

/// Shuts a node down cleanly. Its rollback guard then covers every acknowledged write, so any
/// damage must be detected.
async fn shut_down(context: &mut ScenarioContext, node: u64) -> Result<(), ScenarioError> {
    context.process(node)?.signal(Signal::TERM)?;
    match context
        .world_mut()?
        .wait_for_exit(node, STEP_TIMEOUT)
        .await?
    {
        Some(0) => Ok(()),
        other => Err(ScenarioError::step(format!(
            "node {node} exited with {other:?} on SIGTERM"
        ))),
    }
}

/// Writes a wrapper script that starts a node without network access.
fn write_isolating_wrapper(context: &ScenarioContext, node: u64) -> Result<PathBuf, ScenarioError> {
    let machine = context.world()?.machine(node)?;
    let program = machine.process().program.display();
    let file = context.directory().join("alone");
    let script = format!(
        "#!/bin/sh\nexec unshare --net -- /bin/sh -c 'ip link set lo up && exec \"$@\"' sh '{program}' \"$@\"\n"
    );

    disk::write_atomically(&file, &[script.as_bytes()]).map_err(ScenarioError::file(&file))?;
    let executable = fs::Permissions::from_mode(0o755);
    fs::set_permissions(&file, executable).map_err(ScenarioError::file(&file))?;
    Ok(file)
}

fn clone_node(
    context: &ScenarioContext,
    node: u64,
    program: &Path,
    name: &str,
) -> Result<ClonedNode, ScenarioError> {
    let machine = context.world()?.machine(node)?;
    let directory = context.directory().join(format!("flipped-{name}"));
    if directory.exists() {
        copies::clear(&directory)?;
    }
    ClonedNode::new(machine, &machine.process().data_dir(), &directory, program)
}

/// Draws one bit of each file, and several of long files.
fn pick_bits(context: &mut ScenarioContext, node: u64) -> Result<Vec<Bit>, ScenarioError> {
    let directory = context.process(node)?.data_dir();
    let mut bits = Vec::new();
    for path in copies::files(&directory)? {
        let length = fs::read(&path).map_err(ScenarioError::file(&path))?.len();
        let flips = match length {
            0 => 0,
            1..LARGE_FILE_BYTES => 1,
            _ => FLIPS_PER_LARGE_FILE,
        };

        let file = path.strip_prefix(&directory).unwrap_or(&path).to_owned();
        for _ in 0..flips {
            bits.push(Bit {
                file: file.clone(),
                byte: context.random.random_range(0..length),
                bit: context.random.random_range(0..8),
            });
        }
    }
    Ok(bits)
}

impl Bit {
    fn name(&self) -> String {
        self.file.display().to_string()
    }

    fn flip(&self, directory: &Path) -> Result<(), ScenarioError> {
        let file = directory.join(&self.file);
        let mut bytes = fs::read(&file).map_err(ScenarioError::file(&file))?;

        let Some(byte) = bytes.get_mut(self.byte) else {
            return Err(ScenarioError::step(format!(
                "{} has shrunk",
                file.display()
            )));
        };
        *byte ^= 1_u8.wrapping_shl(self.bit.into());

        disk::write_atomically(&file, &[&bytes]).map_err(ScenarioError::file(&file))
    }
}

impl Outcome {
    /// Waits until the node exits or reports its watermarks.
    async fn wait(cloned: &mut ClonedNode) -> Result<Self, ScenarioError> {
        let process = cloned.process_mut();
        let admin = process.admin()?;
        let check = || async { admin.keys().await.map_err(|error| error.to_string()) };

        let waited = process
            .wait_for_or_exit("the copy to respond or exit", STEP_TIMEOUT, check)
            .await;
        match waited {
            Ok(WaitOutcome::Found(report)) => {
                process.kill()?;
                Ok(Self::Started(audit::watermarks(&report.keys)))
            }
            Ok(WaitOutcome::Exited(status)) => match status.code() {
                Some(code) if REFUSAL_EXIT_CODES.contains(&code) || code == EXIT_REPAIRABLE => {
                    Ok(Self::Refused(code))
                }
                _ => Err(ScenarioError::step(format!(
                    "it exited with {status}: {}",
                    cloned.last_log_line()
                ))),
            },
            Err(error) => Err(ScenarioError::step(format!(
                "{error}: {}",
                cloned.last_log_line()
            ))),
        }
    }

    /// Returns a label for the summary, or an error if this outcome is unacceptable.
    fn classify(
        self,
        watermarks: &[HighWatermark],
        bit: &Bit,
        cloned: &ClonedNode,
    ) -> Result<String, ScenarioError> {
        let location = format!(
            "bit {} of byte {} of {}",
            bit.bit,
            bit.byte,
            bit.file.display()
        );

        match self {
            Self::Refused(EXIT_REPAIRABLE)
                if !bit
                    .file
                    .ends_with(raft_store::data_dir::layout::THRESHOLD_KEYS) =>
            {
                Err(ScenarioError::step(format!(
                    "{location} was flipped, and the node exited with {EXIT_REPAIRABLE}"
                )))
            }
            Self::Refused(code) => Ok(format!("refused with {code}")),
            Self::Started(actual) if actual == watermarks => Ok("made no difference".to_owned()),
            Self::Started(actual) => Err(ScenarioError::step(format!(
                "{location} was flipped, and the node started with watermarks {actual:?} \
                 instead of {watermarks:?}; last log line: {}",
                cloned.last_log_line()
            ))),
        }
    }
}

fn summarize(tally: &BTreeMap<String, BTreeSet<String>>) -> String {
    let mut parts = Vec::new();
    for (label, names) in tally {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        parts.push(format!("{label}: {}", names.join(" ")));
    }
    parts.join("; ")
}
