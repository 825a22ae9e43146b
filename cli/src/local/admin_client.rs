//! The client of the admin socket.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::admin::{
    AddressRequest, BootstrapResponse, ErrorBody, KeyReports, NodeKeyStatus, ReloadResponse,
    WatermarkExport,
};
use node::cluster::{MemberSpec, NodeShares, OutstandingGrants};
use node::config::KeystoreConfig;
use node::exit::ExitError;
use node::facts::Roster;
use node::http_client;
use node::peers::invitation::Invitation;
use raft_store::replica::Committed;
use raft_store::types::EntryId;
use rules::command::OperatorCommand;
use rules::member::Fingerprint;
use serde::Serialize;
use serde::de::DeserializeOwned;
use status::{Overview, Status};
use tezos::{PublicKeyHash, Signature};

use crate::Result;

/// A client of the running node on this machine. Each request returns an error if the node is
/// unreachable, refuses, or fails.
#[derive(Debug)]
pub struct AdminClient {
    http: reqwest::Client,
    socket: PathBuf,
}

impl AdminClient {
    /// Creates a client. `deadline` is the node's own deadline for a command.
    pub fn new(socket: &Path, deadline: Duration) -> Result<Self> {
        super::user::check_links(socket)?;
        let http = http_client::builder()
            .unix_socket(socket)
            .timeout(deadline.saturating_mul(2))
            .build()
            .map_err(|error| ExitError::failed(error.to_string()))?;
        Ok(Self {
            http,
            socket: socket.to_owned(),
        })
    }

    /// Makes the node a member of the cluster of these members.
    pub async fn bootstrap(&self, members: &[MemberSpec]) -> Result<BootstrapResponse> {
        let mut result = self.post("/cluster/bootstrap", members).await;
        // Only a cluster that has started has applied something.
        if let Err(error) = &mut result
            && let Ok(status) = self.status().await
            && status.cluster_id.is_some()
            && status.nodes.iter().all(|node| node.applied.is_none())
        {
            error.what.push_str(
                "\nthe cluster of this node has never started. If one of its lines was wrong, stop this \
                 node, run `quorate init --again`, start it, and try again",
            );
        }
        result
    }

    /// Sets the address of another node.
    pub async fn set_address(&self, request: &AddressRequest) -> Result<()> {
        self.post("/cluster/address", request).await
    }

    /// Returns the status of the node, and of all nodes as seen from it.
    pub async fn status(&self) -> Result<Status> {
        self.send(self.http.get(url("/status"))).await
    }

    /// Returns the content of the status page. Versions up to 0.7.0 don't support this request.
    pub async fn overview(&self) -> Result<Overview> {
        self.send(self.http.get(url("/overview"))).await
    }

    /// Returns the nodes and the enabled keys.
    pub async fn roster(&self) -> Result<Roster> {
        self.send(self.http.get(url("/nodes"))).await
    }

    /// Notes the result of a drill.
    pub async fn note_drill(&self, failed: bool) -> Result<()> {
        self.post("/drill", &failed).await
    }

    /// Returns every key that is enrolled or loaded.
    pub async fn keys(&self) -> Result<KeyReports> {
        self.send(self.http.get(url("/keys"))).await
    }

    /// Returns the high watermarks of all keys after one entry.
    pub async fn watermarks(&self) -> Result<WatermarkExport> {
        self.send(self.http.get(url("/watermarks"))).await
    }

    /// Commits a command that doesn't activate a key. A refusal is an error.
    #[expect(clippy::disallowed_methods, reason = "activations are rejected first")]
    pub async fn propose(&self, command: OperatorCommand) -> Result<Committed> {
        if let Some(key) = activated_key(&command) {
            return Err(ExitError::failed(format!(
                "{key} has not passed the preflight check; run the command again"
            )));
        }
        self.propose_unchecked(command).await
    }

    /// Commits any command. Clippy reserves this method for the preflight check's `Clearance`.
    pub(crate) async fn propose_unchecked(&self, command: OperatorCommand) -> Result<Committed> {
        self.post("/commands", &command).await
    }

    /// Waits until no node holds a grant from before an entry, or until the deadline.
    pub async fn outstanding(&self, entry: EntryId) -> Result<OutstandingGrants> {
        self.post("/outstanding", &entry).await
    }

    /// Makes the node reload key files and reconnect to HSMs. `retry_pins` tries rejected PINs
    /// once more.
    pub async fn reload(&self, retry_pins: bool) -> Result<ReloadResponse> {
        self.post("/keys/reload", &retry_pins).await
    }

    /// Returns whether the node has started with these keystores, and could open their files again.
    pub async fn files_open(&self, keystores: &[KeystoreConfig]) -> Result<bool> {
        self.post("/keys/files", &format!("{keystores:?}")).await
    }

    /// Returns whether each node can sign with these keys, and why not.
    pub async fn key_status(&self, keys: &[PublicKeyHash]) -> Result<Vec<NodeKeyStatus>> {
        self.post("/keys/status", keys).await
    }

    /// Returns the shares of each node, or why it does not say. With `delete_old`, each node first deletes the shares
    /// that no node needs any longer.
    pub async fn shares(
        &self,
        delete_old: bool,
    ) -> Result<BTreeMap<u64, Result<NodeShares, String>>> {
        self.post("/keys/shares", &delete_old).await
    }

    /// Returns the proof of possession of a BLS key.
    pub async fn prove(&self, key: PublicKeyHash) -> Result<Signature> {
        self.post("/keys/prove", &key).await
    }

    /// Sends secret keys to the nodes with these node keys. Returns what has failed.
    pub async fn send_keys(
        &self,
        nodes: &[Fingerprint],
        keys: &[PublicKeyHash],
    ) -> Result<Vec<String>> {
        let request = self.http.post(url("/keys/send")).json(&(nodes, keys));
        // HSMs generate an RSA key for each.
        self.send(request.timeout(Duration::from_secs(600))).await
    }

    /// Returns the invitation of the node, if it has one.
    pub async fn invitation(&self) -> Result<Option<Invitation>> {
        self.send(self.http.get(url("/invitation"))).await
    }

    /// Replaces the invitation, unless it differs from the one that was `seen`.
    pub async fn replace_invitation(
        &self,
        seen: Option<&Invitation>,
        new: Option<&Invitation>,
    ) -> Result<()> {
        self.post("/invitation", &[seen, new]).await
    }

    async fn post<A: DeserializeOwned>(
        &self,
        path: &str,
        body: &(impl Serialize + ?Sized),
    ) -> Result<A> {
        self.send(self.http.post(url(path)).json(body)).await
    }

    async fn send<A: DeserializeOwned>(&self, request: reqwest::RequestBuilder) -> Result<A> {
        let response = request
            .send()
            .await
            .map_err(|error| match error.is_connect() {
                true => self.not_connected(&error),
                false => self.lost(&error),
            })?;
        let succeeded = response.status().is_success();
        let body = response.bytes().await.map_err(|error| self.lost(&error))?;
        if succeeded {
            return serde_json::from_slice(&body).map_err(|error| {
                let what =
                    "the node runs another version, so its reply is not understood; restart it";
                ExitError::failed(format!("{what} ({error})"))
            });
        }
        Err(match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(body) => ExitError::failed(body.error),
            Err(_not_json) => ExitError::failed(format!(
                "the node does not know this request; restart it if it still runs an earlier version: {}",
                String::from_utf8_lossy(&body)
            )),
        })
    }

    fn not_connected(&self, error: &reqwest::Error) -> ExitError {
        let (socket, cause) = (self.socket.display(), root_cause(error));
        let kind = cause.downcast_ref().map(io::Error::kind);
        ExitError::failed(match kind == Some(io::ErrorKind::PermissionDenied) {
            true => format!("{socket} belongs to another user; run this command with `sudo`"),
            false => format!(
                "no node runs at {socket}: {cause}; `systemctl status quorate` says why it stopped, and \
                 `systemctl start quorate` starts it (without systemd: `quorate node`)"
            ),
        })
    }

    /// Returns the error for a node that was reached, but sent no valid response.
    fn lost(&self, error: &(dyn Error + 'static)) -> ExitError {
        ExitError::failed(format!(
            "no valid response from the node at {} ({}), so the command may or may not have worked; \
             check with `quorate status` or `quorate key list`, then try again",
            self.socket.display(),
            root_cause(error)
        ))
    }
}

/// Returns the key that a command enrolls or enables.
pub(crate) fn activated_key(command: &OperatorCommand) -> Option<PublicKeyHash> {
    if let OperatorCommand::Enroll(enrollment) = command {
        return Some(enrollment.public_key.hash());
    }
    if let OperatorCommand::Enable { key, .. } = command {
        return Some(*key);
    }
    None
}

/// HTTP needs a host, but the socket is the address.
fn url(path: &str) -> String {
    format!("http://admin{path}")
}

fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}
