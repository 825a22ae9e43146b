//! HAProxy on the baker's machine, with the configuration that a node serves.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use raft_store::disk;

use super::http;
use super::machine::{Machine, machines_named_in};

pub(super) const PROGRAM: &str = "/usr/sbin/haproxy";

/// The header with the address of the node that has answered. Only the judge needs it.
pub(super) const NODE_HEADER: &str = "x-node";

#[derive(Debug, Default)]
pub(super) struct Balancer {
    config: String,
    process: Option<Child>,
}

impl Balancer {
    /// Fetches the configuration from a node, and restarts HAProxy. Changes nothing if the node has none.
    pub(super) fn update(&mut self, from: &Machine) -> io::Result<()> {
        let served = http::request(from.ip(), 7201, "/haproxy.cfg", "");
        let Some(served) = served.filter(|it| it.status == 200 && it.body != self.config) else {
            return Ok(());
        };
        self.config = served.body;
        let config = self
            .config
            .replace("    user haproxy\n    group haproxy\n", "");
        let config = format!("{config}    http-response set-header {NODE_HEADER} %si\n");
        disk::write_atomically(Path::new("./haproxy.cfg"), &[config.as_bytes()])?;
        if let Some(mut old) = self.process.take() {
            old.kill().and_then(|()| old.wait())?;
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open("logs/haproxy.log")?;
        let mut haproxy = Command::new(PROGRAM);
        // Without a limit, it prepares for as many connections as it may open files.
        haproxy
            .args(["-db", "-n", "100", "-f", "haproxy.cfg"])
            .stdin(Stdio::null());
        self.process = Some(haproxy.stdout(log.try_clone()?).stderr(log).spawn()?);
        Ok(())
    }

    /// Returns the machines that HAProxy asks, in its order.
    pub(super) fn machines(&self) -> Vec<u8> {
        machines_named_in(&self.config).collect()
    }
}
