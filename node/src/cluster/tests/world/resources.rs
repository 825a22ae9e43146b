//! The ports and data directories of the nodes.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raft_store::data_dir::{DataDir, DataDirError};
use test_kit::wait_for;
use tokio::net::{TcpListener, TcpSocket};

use super::TIMEOUT;
use crate::cluster::{Cluster, Setup};
use crate::config::{Snapshots, Times};
use crate::exit::ExitError;
use crate::peers::tls_transport::TlsTransport;

/// The wall clock advances by a second whenever it is read, so that tests can raise levels quickly.
static CLOCK: AtomicU64 = AtomicU64::new(1_700_000_000);

pub(super) fn reserve_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket
}

/// Listens as soon as the port is free, which may be a moment after the last node has ended.
pub(super) async fn listen(address: SocketAddr) -> TcpListener {
    let bind = || async {
        TcpListener::bind(address)
            .await
            .map_err(|error| error.to_string())
    };
    wait_for(&format!("{address} to be free"), TIMEOUT, bind)
        .await
        .unwrap()
}

pub(super) async fn start_node(
    data_dir: DataDir,
    listener: TcpListener,
) -> Result<Cluster, ExitError> {
    let address = listener.local_addr().unwrap().to_string();
    let transport = TlsTransport::new(data_dir.identity().key(), listener).unwrap();
    Cluster::start(Setup {
        data_dir,
        transport,
        times: Times::default(),
        snapshots: Snapshots::default(),
        clock: Arc::new(|| Duration::from_secs(CLOCK.fetch_add(1, Ordering::Relaxed))),
        audit: None,
        address: address.parse().unwrap(),
    })
    .await
}

/// Waits until a data directory is no longer in use. The last task of a node ends a moment after
/// the node.
pub(super) async fn wait_until_unlocked(directory: &Path) {
    let is_unlocked = || async { fs::File::open(directory).unwrap().try_lock().is_ok() };
    wait_for(
        &format!("{} to be closed", directory.display()),
        TIMEOUT,
        is_unlocked,
    )
    .await
    .unwrap();
}

/// Opens and closes a data directory, which increases its boot counter.
pub(in crate::cluster::tests) fn increment_boot_counter(
    directory: &Path,
) -> Result<(), DataDirError> {
    DataDir::open(directory, None).map(drop)
}
