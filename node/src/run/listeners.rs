//! Binds the node's sockets.
//!
//! They are all bound before the node joins its cluster, so that a port conflict stops the node
//! before its peers start relying on it.

use std::io;
use std::net::SocketAddr;

use rustix::io::Errno;
use tokio::net::{TcpListener, UnixListener};

use crate::admin;
use crate::config::Config;
use crate::exit::{Exit, ExitError};

pub(super) struct Listeners {
    pub(super) peers: TcpListener,
    pub(super) signer: TcpListener,
    pub(super) ops: TcpListener,
    pub(super) admin: UnixListener,
}

impl Listeners {
    pub(super) async fn bind(config: &Config) -> Result<Self, ExitError> {
        let socket = config.admin_socket();
        Ok(Self {
            peers: bind("peers.listen", config.peers_listen).await?,
            signer: bind("signer.listen", config.signer.listen).await?,
            ops: bind("ops.listen", config.ops_listen).await?,
            // The data directory is locked, so an existing socket is stale.
            admin: admin::bind(&socket).map_err(|error| {
                ExitError::io(format!("cannot listen on {}: {error}", socket.display()))
            })?,
        })
    }
}

async fn bind(field: &str, address: SocketAddr) -> Result<TcpListener, ExitError> {
    TcpListener::bind(address)
        .await
        .map_err(|error| bind_error(field, address, &error))
}

fn bind_error(field: &str, address: SocketAddr, error: &io::Error) -> ExitError {
    let ip = address.ip();
    let port = address.port();
    let advice = match Errno::from_io_error(error) {
        Some(Errno::ADDRNOTAVAIL) => format!(
            "this machine doesn't have {ip}, so check its network or VPN first. If the address \
             has changed for good, run `quorate setup`, or correct {field}"
        ),
        Some(Errno::AFNOSUPPORT) => "turn on IPv6 in the kernel, or use an IPv4 address".to_owned(),
        Some(Errno::ACCESS) => "use a port above 1023".to_owned(),
        _ => format!("find the process that is using the port with `ss -ltnp 'sport = :{port}'`"),
    };

    // Startup retries I/O errors, but waiting won't make a privileged port available.
    let exit = if error.kind() == io::ErrorKind::PermissionDenied {
        Exit::Config
    } else {
        Exit::Io
    };
    let text = format!("cannot listen on {address} ({field}): {error}; {advice}");
    ExitError::new(exit, text)
}
