//! A three-node cluster on this machine, for `quorate dev` and the end-to-end tests.
//!
//! **Invariant:** this module never signs, makes signing decisions or stores watermarks. It starts
//! the same processes and runs the same commands as an operator would on three machines.

mod baker;
pub mod cluster;
pub mod config;
pub mod deadline;
mod demo;
mod keys;
pub mod message;
pub mod ports;
pub mod process;
mod token;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use node::exit::{Exit, ExitError};
use node::run::Signals;
use raft_store::disk;
use rustix::io::{FdFlags, fcntl_setfd};
use tezos::Curve;
use tokio::time::sleep;

use self::baker::Baker;
use self::cluster::Cluster;
use self::config::Plan;
use self::deadline::Deadline;
use crate::Result;
use crate::local::machine::Machine;
use crate::recovery::backups;
use crate::ui::{Progress, Style, Text, output, prompt, screen};

/// Which cluster to run, and whether to stop after the demo.
pub(crate) struct DevOptions {
    pub(crate) dir: Option<PathBuf>,
    pub(crate) signer_port: u16,
    pub(crate) hsm: bool,
    pub(crate) keys: Vec<Curve>,
    pub(crate) demo: bool,
}

/// How long to wait for a previous `quorate dev` and its nodes to exit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a killed node stays down, which gives the user time to observe the outage.
const RESTART_DELAY: Duration = Duration::from_secs(10);

const STILL_RUNNING: &str = "\nThe cluster is still running. Press Ctrl-C to stop it.";

/// Runs `quorate dev` until Ctrl-C. Call this on the main thread, because the kernel kills the
/// nodes when the thread that started them exits.
pub(crate) fn run(options: &DevOptions) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()
        .map_err(|error| ExitError::failed(format!("cannot start the async runtime: {error}")))?;
    runtime.block_on(async {
        let mut signals = Signals::catch()
            .map_err(|error| ExitError::failed(format!("cannot catch signals: {error}")))?;

        // A signal cancels `run_cluster`, which drops the cluster and thereby kills its nodes.
        tokio::select! {
            result = run_cluster(options) => return result,
            _ = signals.next() => {}
        }
        output::line("\nAll nodes have stopped.");
        demo::print_further_reading();
        Ok(())
    })
}

async fn run_cluster(options: &DevOptions) -> Result<()> {
    let dir = match &options.dir {
        Some(dir) => dir.clone(),
        None => default_dir()?,
    };
    disk::create_dir(&dir).map_err(ExitError::failed)?;
    let dir = dir.canonicalize().map_err(file_error(&dir))?;
    let _lock = lock(&dir).await?;

    // A script uses the cluster as a test fixture, and expects only its own requests.
    let is_interactive = !options.demo && prompt::has_terminal() && !screen::new().is_piped();
    let mut cluster = start(&plan(options, dir, is_interactive)?).await?;
    let alarmed_node = demo::run(&mut cluster).await?;

    if options.demo {
        drop(cluster);
        demo::print_closing_note();
        return Ok(());
    }

    if !is_interactive {
        demo::clear_alarm(&mut cluster, alarmed_node).await?;
        demo::print_next_steps(&cluster).await?;
        output::line(STILL_RUNNING);
        return supervise(&mut cluster).await;
    }

    demo::wait_for_reader().await;
    demo::clear_alarm(&mut cluster, alarmed_node).await?;
    let config_file = cluster.get(1)?.config();
    backups::back_up(&Machine { config_file }).await;

    let baker = Baker::new(&cluster).await?;
    demo::print_experiments(&cluster).await?;
    output::line(STILL_RUNNING);
    tokio::try_join!(baker.run(), supervise(&mut cluster)).map(drop)
}

fn plan(options: &DevOptions, dir: PathBuf, is_interactive: bool) -> Result<Plan> {
    let mut plan = Plan {
        dir,
        program: env::current_exe().map_err(|error| {
            ExitError::failed(format!("cannot find the quorate executable: {error}"))
        })?,
        signer_port: options.signer_port,
        curves: options.keys.clone(),
        signatures: Some("auto"),
        role: None,
        tokens: Vec::new(),
        settings: "",
    };

    // A person gets the kind of key that we recommend. Scripts and `--hsm` exercise every curve.
    if plan.curves.is_empty() && is_interactive && !options.hsm {
        plan.curves = vec![Curve::Bls12_381];
        plan.role = Some("consensus");
    } else if plan.curves.is_empty() {
        plan.curves = Curve::ALL.to_vec();
    }
    if options.hsm {
        // Use a separate cluster, because a later run without `--hsm` couldn't access these keys.
        plan.dir.push("hsm");
        // The IDs of the nodes that keep their keys in a SoftHSM token: all three.
        plan.tokens = vec![1, 2, 3];
    }
    Ok(plan)
}

async fn start(plan: &Plan) -> Result<Cluster> {
    let dir = plan.dir.display();
    output::print(
        &Text::new(Style::Heading, "Starting a three-node cluster")
            .then(Style::Plain, " in ")
            .then(Style::Verbatim, dir.to_string()),
    );

    let progress = Progress::start("Preparing the test keys");
    let mut cluster = Cluster::create(plan).await?;
    progress.update("Waiting for the nodes to start", None);
    cluster.start().await.map_err(|error| {
        ExitError::failed(format!(
            "{error}\nto start over with a new cluster, delete {dir}"
        ))
    })?;
    drop(progress);

    demo::print_nodes(&cluster);
    Ok(cluster)
}

/// Restarts nodes that exit, so that the user can experiment with killing them.
async fn supervise(cluster: &mut Cluster) -> Result<()> {
    let mut restarts = BTreeMap::new();
    loop {
        for id in 1..=3 {
            let node = cluster.node(id)?;
            if restarts.get(&id).is_some_and(Deadline::has_expired) {
                restarts.remove(&id);
                node.start()?;
                let pid = node.pid().unwrap_or_default();
                output::line(&format!("Node {id} has restarted as process {pid}."));
            }

            // `try_wait` returns each exit only once, so a node left stopped isn't reported again.
            let Some(status) = node.try_wait()? else {
                continue;
            };
            let exited = Text::new(Style::Warning, format!("Node {id} exited ({status}). "));

            // A node that was removed from the cluster, or lost its data, would only exit again.
            if status.code() == Some(Exit::Identity.code().into()) {
                output::print(
                    &exited
                        .then(Style::Plain, "It won't be restarted. For the reason, see ")
                        .then(Style::Verbatim, node.log().display().to_string()),
                );
                continue;
            }

            let notice = format!("It will restart in {} seconds.", RESTART_DELAY.as_secs());
            output::print(&exited.then(Style::Plain, notice));
            restarts.insert(id, Deadline::after(RESTART_DELAY));
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// Locks the directory until this process and all of its nodes have exited.
async fn lock(dir: &Path) -> Result<File> {
    let path = dir.join("lock");
    let file = File::create(&path).map_err(file_error(&path))?;
    // Clear close-on-exec so that the nodes inherit the lock.
    fcntl_setfd(&file, FdFlags::empty()).map_err(|errno| file_error(&path)(errno.into()))?;

    let _progress = Progress::countdown("Waiting for the previous run to exit", LOCK_TIMEOUT);
    let locked = deadline::wait_for("the lock", LOCK_TIMEOUT, || async {
        file.try_lock().map_err(|error| error.to_string())
    })
    .await;
    if locked.is_err() {
        return Err(ExitError::failed(format!(
            "{} is in use by another `quorate dev`; stop it, or choose another directory with \
             `--dir`",
            dir.display()
        )));
    }
    Ok(file)
}

/// Adds the path to an I/O error.
fn file_error(path: &Path) -> impl FnOnce(io::Error) -> ExitError {
    move |error| ExitError::failed(format!("{}: {error}", path.display()))
}

fn default_dir() -> Result<PathBuf> {
    let state_dir = env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|dir| dir.is_absolute())
        .or_else(|| env::home_dir().map(|home| home.join(".local/state")))
        .ok_or_else(|| ExitError::failed("HOME is not set; specify a directory with `--dir`"))?;
    Ok(state_dir.join("quorate/dev"))
}
