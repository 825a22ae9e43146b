//! The connection over which `quorate drill` sees what the clients of another node get, while its own node is frozen.
//!
//! The command has the key of its node. It uses the peer port, because a firewall may open no other one between nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use raft_store::identity::NodeKey;
use status::NodeReport;
use tokio::net::TcpStream;
use tokio::sync::broadcast::Receiver;
use tokio::time::timeout;
use tokio_rustls::{client, server};

use super::addresses::Addresses;
use super::guests::{read, write};
use super::resolver::Resolver;
use super::tls::{OwnKey, drill_client_config};
use super::tls_transport::connect;
use crate::metrics::Answer;

/// A node without an answer says that after this time.
const PAUSE: Duration = Duration::from_millis(200);
/// A node that says nothing for this time has failed.
const SILENCE: Duration = Duration::from_secs(2);

/// Sends each answer, until the command hangs up.
pub(super) async fn serve(
    mut stream: server::TlsStream<TcpStream>,
    mut answers: Receiver<Answer>,
) -> io::Result<()> {
    loop {
        let answer = timeout(PAUSE, answers.recv())
            .await
            .ok()
            .transpose()
            .map_err(io::Error::other)?;
        if timeout(SILENCE, write(&mut stream, &answer))
            .await?
            .is_err()
        {
            return Ok(());
        }
    }
}

/// The answers of one node.
#[derive(Debug)]
pub struct Answers(client::TlsStream<TcpStream>);

impl Answers {
    /// Connects to a node. No later answer is left out.
    pub async fn of(node: &NodeReport, own: &NodeKey) -> io::Result<Self> {
        let config =
            OwnKey::new(own).and_then(|key| drill_client_config(&key, node.id, node.fingerprint));
        let config = Arc::new(config.map_err(io::Error::other)?);
        let resolver = Resolver::shared(&node.address)?;
        let mut answers = Self(connect(config, &resolver, &Addresses::default(), SILENCE).await?);
        answers.next().await?;
        Ok(answers)
    }

    /// Returns the next answer, or `None` after a moment without one. It must not be canceled.
    pub async fn next(&mut self) -> io::Result<Option<Answer>> {
        timeout(SILENCE, read(&mut self.0)).await?
    }
}
