//! Runs HAProxy on the baker host, with the configuration that a node serves.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use raft_store::disk;

use super::http;
use super::machine::{Machine, machines_named_in};

pub(super) const PROGRAM: &str = "/usr/sbin/haproxy";

/// A response header that tells the judge which node handled the request.
pub(super) const NODE_HEADER: &str = "x-node";

#[derive(Debug, Default)]
pub(super) struct Balancer {
    config: String,
    process: Option<Child>,
}

impl Balancer {
    /// Fetches the configuration from a node, and restarts HAProxy if it has changed.
    pub(super) fn update(&mut self, from: &Machine) -> io::Result<()> {
        let Some(served) = http::request(from.ip(), 7201, "/haproxy.cfg", "") else {
            return Ok(());
        };
        if served.status != 200 || served.body == self.config {
            return Ok(());
        }

        self.config = served.body;
        let config = self
            .config
            .replace("    user haproxy\n    group haproxy\n", "");
        let config = format!("{config}    http-response set-header {NODE_HEADER} %si\n");
        disk::write_atomically(Path::new("./haproxy.cfg"), &[config.as_bytes()])?;

        self.restart()
    }

    fn restart(&mut self) -> io::Result<()> {
        if let Some(mut old) = self.process.take() {
            old.kill()?;
            old.wait()?;
        }

        let log = File::options()
            .create(true)
            .append(true)
            .open("logs/haproxy.log")?;
        let mut haproxy = Command::new(PROGRAM);
        // Without `-n`, HAProxy sizes its connection tables by the limit on open files.
        haproxy
            .args(["-db", "-n", "100", "-f", "haproxy.cfg"])
            .stdin(Stdio::null());
        self.process = Some(haproxy.stdout(log.try_clone()?).stderr(log).spawn()?);
        Ok(())
    }

    /// Returns the machines that are HAProxy's backends, in configuration order.
    pub(super) fn machines(&self) -> Vec<u8> {
        machines_named_in(&self.config).collect()
    }
}
