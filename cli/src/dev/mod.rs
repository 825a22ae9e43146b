//! `quorate dev`: a cluster of three nodes on this machine, and a demo.
//!
//! **Invariant:** nothing here signs, decides or stores. It starts the same processes, and gives
//! them the same commands, as an operator on three machines.

pub mod cluster;
pub mod config;
pub mod deadline;
mod demo;
mod keys;
pub mod message;
pub mod ports;
pub mod process;
mod token;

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

use self::cluster::Cluster;
use self::config::Plan;
use crate::Result;
use crate::ui::output::line as print;

/// Which cluster to run, and whether to stop after the demo.
pub(crate) struct DevOptions {
    pub(crate) dir: Option<PathBuf>,
    pub(crate) signer_port: u16,
    pub(crate) hsm: bool,
    pub(crate) keys: Vec<Curve>,
    pub(crate) demo: bool,
}

/// How long a killed `quorate dev` and its nodes may take to end.
const ENDED_WITHIN: Duration = Duration::from_secs(5);

/// How long a node that was killed stays down.
const RESTART_AFTER: Duration = Duration::from_secs(10);

/// Runs `quorate dev` until Ctrl-C. Call this on the main thread: the kernel kills the nodes when
/// the thread that started them ends.
pub(crate) fn run(options: &DevOptions) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().map_err(ExitError::failed)?;
    runtime.block_on(async {
        let mut signals = Signals::catch().map_err(ExitError::failed)?;
        // Dropping the cluster kills its nodes, whatever it is doing.
        tokio::select! {
            ended = run_cluster(options) => return ended,
            _ = signals.next() => {}
        }
        print("\nAll nodes have stopped.");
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
    let plan = Plan {
        // A separate cluster: nodes with files cannot sign with the keys of nodes with tokens.
        dir: if options.hsm { dir.join("hsm") } else { dir },
        program: env::current_exe().map_err(ExitError::failed)?,
        signer_port: options.signer_port,
        curves: match options.keys.is_empty() {
            true => Curve::ALL.to_vec(),
            false => options.keys.clone(),
        },
        signatures: "auto",
        tokens: if options.hsm {
            vec![1, 2, 3]
        } else {
            Vec::new()
        },
        settings: "",
    };
    print(&format!(
        "Starting three nodes on this machine, in {}",
        plan.dir.display()
    ));
    let mut cluster = Cluster::create(&plan).await?;
    cluster.start().await.map_err(|error| {
        ExitError::failed(format!(
            "{error}\nto begin again with new nodes, delete {}",
            plan.dir.display()
        ))
    })?;
    for node in cluster.nodes() {
        let (id, pid) = (node.id(), node.pid().unwrap_or_default());
        print(&format!(
            "   node {id}: {}, process {pid}",
            node.signer_url()
        ));
    }
    demo::run(&mut cluster).await?;
    if options.demo {
        drop(cluster);
        print("\nAll nodes have stopped. What you can do next:");
        print("   Keep the nodes running and use them: run the same command without `--demo`");
        print("   Install Quorate on three machines: see docs/install.md");
        print("   Move your keys from another signer: see docs/migrate.md");
        return Ok(());
    }
    demo::print_next_steps(&cluster).await?;
    print("\nThe nodes keep running. Press Ctrl-C to stop them.");
    restart_ended(&mut cluster).await
}

/// Starts nodes again that have ended, such as one that the user has killed.
async fn restart_ended(cluster: &mut Cluster) -> Result<()> {
    loop {
        for id in 1..=3 {
            let node = cluster.node(id)?;
            if let Some(status) = node.ended()? {
                if status.code() == Some(Exit::Identity.code().into()) {
                    // It was removed from the cluster, for example.
                    let log = node.log();
                    print(&format!(
                        "Node {id} ended ({status}). It stays stopped, for the reason in {}",
                        log.display()
                    ));
                    continue;
                }
                let seconds = RESTART_AFTER.as_secs();
                print(&format!(
                    "Node {id} ended ({status}). It starts again in {seconds} seconds."
                ));
                sleep(RESTART_AFTER).await;
                node.start()?;
            }
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// Locks the directory until this process and its nodes have ended: they inherit the open file.
async fn lock(dir: &Path) -> Result<File> {
    let path = dir.join("lock");
    let file = File::create(&path).map_err(file_error(&path))?;
    fcntl_setfd(&file, FdFlags::empty()).map_err(ExitError::failed)?;
    let locked = deadline::wait_for("the lock", ENDED_WITHIN, || async {
        file.try_lock().map_err(|error| error.to_string())
    });
    match locked.await {
        Ok(()) => Ok(file),
        Err(_) => Err(ExitError::failed(format!(
            "{} is in use by another `quorate dev`; stop it, or choose another directory with `--dir`",
            dir.display()
        ))),
    }
}

/// Adds the path to an error of the file system.
fn file_error(path: &Path) -> impl FnOnce(io::Error) -> ExitError {
    move |error| ExitError::failed(format!("{}: {error}", path.display()))
}

fn default_dir() -> Result<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let home = env::home_dir().map(|home| home.join(".local/state"));
    let state = state.filter(|dir| dir.is_absolute()).or(home);
    let state =
        state.ok_or_else(|| ExitError::failed("HOME is not set; name a directory with `--dir`"))?;
    Ok(state.join("quorate/dev"))
}
