//! Requests that one node asks another to carry out, usually a follower asking the leader.
//!
//! This module defines the wire format, `client` sends the requests, and `handler` serves them. The
//! receiver never forwards a request again, so nodes that disagree about the leader can't create a
//! loop.

mod client;
mod handler;

use std::time::Duration;

use rules::command::OperatorCommand;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

pub(super) use self::handler::{ForwardHandler, StopRecordSource};
use crate::keys::delivery::Delivery;
use crate::request::{PartialSignRequest, SignerRequest};

/// The longest timeout that a node accepts for a peer's request.
const TIMEOUT_MAX: Duration = Duration::from_mins(1);

#[derive(Deserialize, Serialize)]
pub(super) struct ForwardedRequest {
    /// The time until the sender's deadline. It is relative because the nodes' clocks can differ.
    remaining: Duration,
    action: ForwardedAction,
}

/// What the receiver should do. The order of the variants is part of the wire format.
#[derive(Deserialize, Serialize)]
pub(super) enum ForwardedAction {
    /// Sign a message or prove possession of a key. Returns `Reply`.
    Sign(SignerRequest),
    /// Report whether these keys are usable. Returns `Vec<KeyStatus>`.
    KeyStatus(Vec<PublicKeyHash>),
    /// Commit an operator's command. Returns `Result<Committed, CommitError>`.
    Propose(OperatorCommand),
    /// Confirm leadership with a quorum, then report the last applied index. Returns
    /// `Result<Option<u64>, CommitError>`.
    ReadBarrier,
    /// Handle one step of a key transfer. Returns `Result<Receipt, String>`.
    ReceiveKey(PublicKeyHash, Delivery),
    /// Create partial signatures. Returns `Result<PartialsBySplit, String>`.
    SignPartial(PartialSignRequest),
    /// Report key shares. Returns `NodeShares`.
    Shares { delete_old: bool },
    /// Report why these keys were disabled. Returns `StopRecords`.
    StopRecords(Vec<PublicKeyHash>),
}
