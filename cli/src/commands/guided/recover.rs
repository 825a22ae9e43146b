//! The part of `quorate setup` that continues after most nodes are lost.
//!
//! The disk of the last node is exported before it is put aside. While that export or a given backup is in its
//! directory, the recovery is not complete, and `setup` continues it.

use std::fs;
use std::path::{Path, PathBuf};

use node::exit::ExitError;
use node::octez_node::OctezNode;
use node::peers::tls_transport::key_at;
use raft_store::disk;
use status::Status;

use super::baker::other_signer;
use super::keys::{self, Add};
use crate::commands::cluster::recover::{check_off, read_each};
use crate::local::machine::{Machine, run};
use crate::local::output::note;
use crate::local::prompt;
use crate::recovery::{FirstLevels, MARGIN, OldCluster};
use status::words::and;

const DIR: &str = "recovering";

/// The beginning of the name of a backup in that directory.
const GIVEN: &str = "given-";

const UNCHANGED: &str = "nothing was changed.";

/// Asks whether the other nodes are lost, then replaces this one by a node that is in no cluster.
pub(super) async fn leave(
    machine: &Machine,
    add: &Add,
    status: &Status,
    backups: &[PathBuf],
) -> Result<OctezNode, ExitError> {
    let silent = status.nodes.iter().filter(|node| !node.answers());
    note(&format!(
        "{} do not answer, so this machine signs nothing.\nThey may still sign, if only the network is down. Look at them first.\nIf they can come back, start them. Nothing is lost, and this machine continues.",
        and(silent.map(|node| node.describe()))
    ));
    if add.yes || prompt::is_script() {
        return Err(ExitError::failed(
            "only a person can say that they are lost. Run `quorate setup` in a terminal, without --yes.",
        ));
    }
    let (chain, own) = (add.chain(machine).await?, machine.node()?.watermarks().await?);
    let old = OldCluster::new([read_each(backups)?, vec![own]].concat())?;
    let keys = old.enabled();
    check_not_shared(&old)?;
    let check_lost = async || {
        for node in status.nodes.iter().filter(|node| status.me != Some(node.id)) {
            if key_at(&node.address).await == Some(node.fingerprint) {
                return Err(ExitError::failed(format!(
                    "{} runs, so {UNCHANGED} See `quorate check` there.",
                    node.describe()
                )));
            }
        }
        check_off(&old, status).await?;
        check_levels(&old, &chain).await?;
        check_silent(&chain, &keys, false).await
    };
    check_lost().await?;
    add.check_rivals(machine, &keys).await?;
    prompt::require("\nAre the others lost for good? This machine can then sign alone.", false, UNCHANGED).await?;
    ask_off("them", false).await?;
    check_lost().await?;
    close(machine)?;
    machine.stop().await?;
    disk::create_dir(&machine.beside(DIR)).map_err(ExitError::io)?;
    let data_dir = machine.config()?.data_dir;
    run(machine.quorate("watermarks export --out").arg(machine.beside(DIR)).arg("--data-dir").arg(data_dir))?;
    machine.create(&[]).await?;
    Ok(chain)
}

/// Checks that this octez-node is enough to find the first levels.
pub(super) async fn check_levels(old: &OldCluster, chain: &OctezNode) -> Result<(), ExitError> {
    let first = FirstLevels { heads: [chain.head().await?].into(), given: Vec::new(), margin: MARGIN };
    old.enrollments(first).map(drop).map_err(|error| {
        ExitError::failed(format!("{UNCHANGED} This needs `quorate cluster recover`, see operations.md:\n{error}"))
    })
}

/// Refuses to continue with a shared key. One machine would need all of it, and would send it to the next ones.
pub(super) fn check_not_shared(old: &OldCluster) -> Result<(), ExitError> {
    old.shared().next().map(|key| key.public_key_hash).map_or(Ok(()), |key| {
        Err(ExitError::failed(format!(
            "{UNCHANGED} {key} is shared, so one machine cannot sign with it.\nKeep the whole key offline, and see \"Two nodes are lost\" in shared-key.md."
        )))
    })
}

pub(super) async fn ask_off(nodes: &str, yes: bool) -> Result<(), ExitError> {
    let question = format!(
        "\nIf one of {nodes} ever starts again with its old disk, you get slashed.\nAre they off, and will you delete their disks?"
    );
    prompt::require(&question, yes, UNCHANGED).await
}

/// Refuses while the chain has new signatures of the keys: the old nodes may only be out of reach.
pub(super) async fn check_silent(chain: &OctezNode, keys: &[tezos::PublicKeyHash], yes: bool) -> Result<(), ExitError> {
    other_signer(chain, keys, yes).await?.map_or(Ok(()), |other| {
        Err(ExitError::failed(format!(
            "{UNCHANGED}\n{other}\nThe old nodes may still sign. Check the network, or try again in a minute."
        )))
    })
}

/// Keeps backups until they are recovered, in place of earlier ones. So a later `setup` without them does not forget
/// the old nodes.
pub(super) fn remember(machine: &Machine, backups: &[PathBuf]) -> Result<(), ExitError> {
    let (dir, earlier) = (machine.beside(DIR), exports(machine));
    if backups.is_empty() {
        if earlier.iter().any(|file| is_given(file)) {
            note(&format!("This continues the recovery from the backups in {}.", dir.display()));
        }
        return Ok(());
    }
    let backups = read_each(backups)?;
    let store = || {
        disk::create_dir(&dir)?;
        for file in earlier.iter().filter(|file| is_given(file)) {
            disk::remove(file)?;
        }
        backups.iter().enumerate().try_for_each(|(number, backup)| {
            let file = dir.join(format!("{GIVEN}{number}.json"));
            disk::write_atomically(&file, &[&serde_json::to_vec(backup)?])
        })
    };
    store().map_err(ExitError::io)
}

fn is_given(file: &Path) -> bool {
    file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(GIVEN))
}

/// Returns the files of a recovery that is not complete.
pub(super) fn exports(machine: &Machine) -> Vec<PathBuf> {
    let files = fs::read_dir(machine.beside(DIR)).into_iter().flatten().flatten().map(|file| file.path());
    files.filter(|file| file.extension().is_some_and(|extension| extension == "json")).collect()
}

/// Enrolls the keys of the export and of these backups.
pub(super) async fn enroll(machine: &Machine, chain: &OctezNode, backups: &[PathBuf]) -> Result<(), ExitError> {
    machine.found_cluster().await?;
    let (config, exports) = (machine.config()?, exports(machine));
    // That of node.toml is the default. It may have a password, which is no argument.
    let head = (config.octez_node.as_ref() != Some(chain)).then(|| format!("--head={}", chain.setting()));
    run(machine.quorate("cluster recover --yes --watermarks").args(&exports).args(backups).args(head))?;
    let old_nodes = machine.node()?.status().await?.facts.old_nodes;
    if !exports.iter().all(|file| is_given(file)) && old_nodes.iter().any(|old| old.address == config.peers_address) {
        run(machine.quorate("cluster forget --yes").arg(&*config.peers_address))?;
    }
    close(machine)?;
    note("");
    keys::show_first_level(machine, chain, &keys::enabled(machine).await?.0).await
}

/// Puts the export aside.
pub(super) fn close(machine: &Machine) -> Result<(), ExitError> {
    match machine.beside(DIR) {
        dir if dir.exists() => {
            disk::rename(&dir, &disk::free_path(&machine.beside("recovered-"))).map_err(ExitError::io)
        }
        _ => Ok(()),
    }
}
