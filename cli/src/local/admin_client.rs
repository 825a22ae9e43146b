//! The client for the local node's admin API, which is JSON over HTTP on a Unix socket.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::admin::{
    AddressRequest, BootstrapResponse, CommandContext, ErrorBody, KeyReports, NodeKeyStatus,
    ReloadResponse, WatermarkExport,
};
use node::cluster::{MemberSpec, NodeShares, OutstandingGrants};
use node::config::KeystoreConfig;
use node::exit::ExitError;
use node::facts::{NodeNames, Roster};
use node::http_client::{self, root_cause};
use node::peers::invitation::Invitation;
use raft_store::replica::Committed;
use raft_store::types::EntryId;
use reqwest::StatusCode;
use rules::NodeId;
use rules::change::StopRecords;
use rules::command::OperatorCommand;
use rules::member::Fingerprint;
use serde::Serialize;
use serde::de::DeserializeOwned;
use status::{Overview, Status};
use tezos::{ChainId, PublicKeyHash, Signature};

use crate::Result;
use crate::ui::Progress;

/// A client of the running node on this machine. Each request returns an error if the node is
/// unreachable, refuses, or fails.
#[derive(Debug)]
pub struct AdminClient {
    http: reqwest::Client,
    socket: PathBuf,
}

impl AdminClient {
    /// Creates a client. `deadline` is the node's own time limit for a command. We wait longer than
    /// that, so that the operator sees the node's explanation rather than a bare timeout.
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

    /// Forms a cluster from these members, which must include the local node.
    pub async fn bootstrap(&self, members: &[MemberSpec]) -> Result<BootstrapResponse> {
        let _progress = Progress::start("Waiting for the cluster to form");
        let mut result = self.post("/cluster/bootstrap", members).await;

        // If no node has applied an entry, the cluster never started and can safely be recreated.
        if let Err(error) = &mut result
            && let Ok(status) = self.status().await
            && status.cluster_id.is_some()
            && status.nodes.iter().all(|node| node.applied.is_none())
        {
            error.message.push_str(
                "\nthis node's cluster has never started. If a member's address or fingerprint \
                 was wrong, stop this node, run `quorate init --again`, start it, and try again",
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
        let mut status: Status = self.send(self.http.get(url("/status"))).await?;
        status.report_unsupported_version();
        Ok(status)
    }

    /// Returns the content of the status page.
    pub async fn overview(&self) -> Result<Overview> {
        self.send(self.http.get(url("/overview"))).await
    }

    /// Returns the nodes and the enabled keys.
    pub async fn roster(&self) -> Result<Roster> {
        self.send(self.http.get(url("/nodes"))).await
    }

    /// Tells the node what the nodes of a lost cluster were called.
    pub(crate) async fn name_old_nodes(&self, names: &NodeNames) -> Result<()> {
        self.post("/cluster/old-names", names).await
    }

    /// Tells the cluster whose keys these are, so that it can watch that baker before they attest.
    pub(crate) async fn name_baker(
        &self,
        baker: PublicKeyHash,
        keys: &[PublicKeyHash],
    ) -> Result<()> {
        self.post("/keys/baker", &(baker, keys)).await
    }

    /// Records the result of a drill.
    pub async fn record_drill(&self, failed: bool) -> Result<()> {
        self.post("/drill", &failed).await
    }

    /// Returns every key that is enrolled or loaded.
    pub async fn keys(&self) -> Result<KeyReports> {
        self.send(self.http.get(url("/keys"))).await
    }

    /// Returns the high watermarks of all keys, as of a single log entry.
    pub async fn watermarks(&self) -> Result<WatermarkExport> {
        self.send(self.http.get(url("/watermarks"))).await
    }

    /// Returns what the nodes know about why these keys were disabled.
    pub(crate) async fn stop_records(&self, keys: &[PublicKeyHash]) -> Result<StopRecords> {
        self.post("/keys/stops", keys).await
    }

    /// Commits a command that needs no review. A refusal is an error.
    #[expect(
        clippy::disallowed_methods,
        reason = "all other commands are rejected first"
    )]
    pub async fn propose(&self, command: OperatorCommand) -> Result<Committed> {
        if command.needs_review() {
            return Err(ExitError::failed(format!(
                "internal error: `{command}` has not passed the preflight check"
            )));
        }
        self.propose_unchecked(&command, &CommandContext::default())
            .await
    }

    /// Commits any command. Clippy reserves this method for the preflight check's `Clearance`.
    pub(crate) async fn propose_unchecked(
        &self,
        command: &OperatorCommand,
        context: &CommandContext,
    ) -> Result<Committed> {
        let _progress = Progress::start("Waiting for a quorum to commit the change");
        let context = serde_json::to_string(context).map_err(ExitError::failed)?;
        let request = self.http.post(url("/commands")).json(command);
        self.send(request.header(CommandContext::HEADER, context))
            .await
    }

    /// Waits until no node holds a grant from before an entry, or until the deadline.
    pub async fn wait_for_outstanding_grants(&self, entry: EntryId) -> Result<OutstandingGrants> {
        let _progress = Progress::start("Waiting for signatures in progress to finish");
        self.post("/outstanding", &entry).await
    }

    /// Makes the node reload key files and reconnect to HSMs. It doesn't retry a rejected PIN,
    /// because that could lock the HSM.
    pub async fn reload(&self) -> Result<ReloadResponse> {
        let retry_pins = false;
        self.post_reload(retry_pins).await
    }

    /// Like [`Self::reload`], but tries each rejected PIN once more.
    pub async fn reload_and_retry_pins(&self) -> Result<ReloadResponse> {
        let retry_pins = true;
        self.post_reload(retry_pins).await
    }

    async fn post_reload(&self, retry_pins: bool) -> Result<ReloadResponse> {
        let _progress = Progress::start("Reloading the keystores");
        self.post("/keys/reload", &retry_pins).await
    }

    /// Makes the node check its files and update its status. Returns whether they are intact.
    pub(crate) async fn check_files(&self) -> Result<bool> {
        self.send(self.http.post(url("/files/check"))).await
    }

    /// Returns whether the node was started with these keystores and can still open their files.
    pub async fn can_open_key_files(&self, keystores: &[KeystoreConfig]) -> Result<bool> {
        // The node only compares this text with the `Debug` output of its own keystores. If another
        // version formats them differently, it answers no, and the caller opens the files itself.
        self.post("/keys/files", &format!("{keystores:?}")).await
    }

    /// Returns whether each node can sign with these keys, and why not.
    pub async fn key_status(&self, keys: &[PublicKeyHash]) -> Result<Vec<NodeKeyStatus>> {
        let _progress = Progress::start("Checking the keys on every node");
        self.post("/keys/status", keys).await
    }

    /// Returns the shares of each node, or the reason why they couldn't be listed.
    pub async fn shares(&self) -> Result<BTreeMap<NodeId, Result<NodeShares, String>>> {
        let delete_old = false;
        self.post("/keys/shares", &delete_old).await
    }

    /// Makes each node delete the shares that are no longer needed, and returns the remaining ones.
    pub async fn delete_old_shares(&self) -> Result<BTreeMap<NodeId, Result<NodeShares, String>>> {
        let delete_old = true;
        self.post("/keys/shares", &delete_old).await
    }

    /// Returns the plain proof of possession of a BLS key.
    pub async fn prove_possession(&self, key: PublicKeyHash) -> Result<Signature> {
        self.post("/keys/prove", &key).await
    }

    /// Returns the proof with which `baker` can register `key` on `chain`, from protocol 027 on.
    pub async fn prove_registration(
        &self,
        key: PublicKeyHash,
        chain: ChainId,
        baker: PublicKeyHash,
    ) -> Result<Signature> {
        self.post("/keys/prove-registration", &(key, chain, baker))
            .await
    }

    /// Sends secret keys to the nodes with these fingerprints. Returns a message for each failure.
    ///
    /// This has no timeout, because only the caller can see whether the keys are still arriving.
    pub async fn send_keys(
        &self,
        nodes: &[Fingerprint],
        keys: &[PublicKeyHash],
    ) -> Result<Vec<String>> {
        let request = self.http.post(url("/keys/send")).json(&(nodes, keys));
        self.send(request.timeout(Duration::MAX)).await
    }

    /// Returns the invitation of the node, if it has one.
    pub async fn invitation(&self) -> Result<Option<Invitation>> {
        self.send(self.http.get(url("/invitation"))).await
    }

    /// Replaces the invitation if it still equals `seen`, so that concurrent changes are not lost.
    /// If `new` is `None`, revokes the invitation regardless of `seen`.
    pub async fn replace_invitation(
        &self,
        seen: Option<&Invitation>,
        new: Option<&Invitation>,
    ) -> Result<()> {
        self.post("/invitation", &[seen, new]).await
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &(impl Serialize + ?Sized),
    ) -> Result<T> {
        self.send(self.http.post(url(path)).json(body)).await
    }

    async fn send<T: DeserializeOwned>(&self, request: reqwest::RequestBuilder) -> Result<T> {
        let _progress = Progress::start("Waiting for the local node to respond");
        let response = match request.send().await {
            Ok(response) => response,
            Err(error) if error.is_connect() => return Err(self.connect_error(&error)),
            Err(error) => return Err(self.unknown_outcome(&error)),
        };
        let status = response.status();
        let body = response
            .bytes()
            .await
            .map_err(|error| self.unknown_outcome(&error))?;
        parse_response(status, &body)
    }

    fn connect_error(&self, error: &reqwest::Error) -> ExitError {
        let socket = self.socket.display();
        let cause = root_cause(error);

        let problem = match cause.downcast_ref().map(io::Error::kind) {
            Some(io::ErrorKind::PermissionDenied) => {
                return ExitError::failed(format!(
                    "{socket} belongs to another user; run this command with `sudo`"
                ));
            }
            Some(io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
                format!("the node is not running (nothing is listening on {socket})")
            }
            _ => format!("cannot connect to the node at {socket}: {cause}"),
        };
        // It isn't always safe to start the node, and `check` knows when.
        ExitError::failed(format!(
            "{problem}; to find out why, and how to start it, run `quorate check`"
        ))
    }

    /// Builds the error for a request that may have reached the node, but got no complete response.
    fn unknown_outcome(&self, error: &reqwest::Error) -> ExitError {
        ExitError::failed(format!(
            "no valid response from the node at {} ({}), so the command may or may not have \
             worked; check with `quorate status` or `quorate key list`, then try again",
            self.socket.display(),
            root_cause(error)
        ))
    }
}

fn parse_response<T: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<T> {
    if !status.is_success() {
        return Err(parse_error_response(body));
    }
    serde_json::from_slice(body).map_err(|error| {
        ExitError::failed(format!(
            "cannot parse the node's response ({error}); it is probably running a different \
             version of Quorate, so restart it"
        ))
    })
}

fn parse_error_response(body: &[u8]) -> ExitError {
    match serde_json::from_slice::<ErrorBody>(body) {
        Ok(body) => ExitError::failed(body.error),
        Err(_not_json) => ExitError::failed(format!(
            "the node does not support this request; if it is still running an earlier version, \
             finish the upgrade. {}",
            String::from_utf8_lossy(body)
        ).trim_end()),
    }
}

/// The host name is a placeholder, because every request goes to the socket.
fn url(path: &str) -> String {
    format!("http://admin{path}")
}
