//! The Raft messages between nodes, and their serialized forms.

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_bytes::ByteBuf;

use super::{
    CodecError,
    forms::{Form, SerdeForm, form},
};
use crate::types::{Entry, LogId, SnapshotMeta, Types, Vote};

static_assertions::assert_not_impl_any!(AppendEntriesRequest<Types>: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(VoteRequest<Types>: Serialize, DeserializeOwned);

/// A Raft message to another node.
#[derive(Debug, Clone)]
pub enum Request {
    /// Entries, or a heartbeat.
    Append(AppendEntriesRequest<Types>),
    /// A request for a vote.
    Vote(VoteRequest<Types>),
    /// A question whether the node would get a vote. The receiver stores nothing.
    PreVote(VoteRequest<Types>),
    /// A whole snapshot.
    Snapshot {
        /// The leader's vote.
        vote: Vote,
        /// The metadata.
        meta: SnapshotMeta,
        /// The bytes of the state machine.
        data: Vec<u8>,
    },
    /// A request to become the leader.
    TransferLeader(TransferLeaderRequest<Types>),
}

impl Request {
    /// Returns the node that the message claims to come from. The receiver must compare it with the
    /// key of the connection.
    pub fn sender(&self) -> u64 {
        let vote = match self {
            Self::Append(request) => &request.vote,
            Self::Vote(request) | Self::PreVote(request) => &request.vote,
            Self::Snapshot { vote, .. } => vote,
            Self::TransferLeader(request) => request.from_leader(),
        };
        vote.leader_id.voted_for
    }
}

/// The response to a [`Request`].
#[derive(Debug, Clone)]
pub enum Response {
    /// To `Append`.
    Append(AppendEntriesResponse<Types>),
    /// To `Vote` and `PreVote`.
    Vote(VoteResponse<Types>),
    /// To `Snapshot`.
    Snapshot(SnapshotResponse<Types>),
    /// To `TransferLeader`.
    TransferLeader(TransferLeaderResponse<Types>),
}

/// The form of an [`AppendEntriesResponse`].
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendResponseForm {
    Success,
    PartialSuccess(Option<Form<LogId>>),
    Conflict,
    HigherVote(Form<Vote>),
}

/// The form of a [`TransferLeaderResponse`]. The pairs are the expected and the actual value.
#[derive(Debug, Serialize, Deserialize)]
pub enum TransferResponseForm {
    Ok,
    VoteChanged(Form<Vote>, Form<Vote>),
    LogNotFlushed(Option<Form<LogId>>, Option<Form<LogId>>),
}

/// The form of a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
pub enum RequestForm {
    Append(Form<AppendEntriesRequest<Types>>),
    Vote(Form<VoteRequest<Types>>),
    PreVote(Form<VoteRequest<Types>>),
    Snapshot(Form<Vote>, Form<SnapshotMeta>, ByteBuf),
    TransferLeader(Form<TransferLeaderRequest<Types>>),
}

/// The form of a [`Response`].
#[derive(Debug, Serialize, Deserialize)]
pub enum ResponseForm {
    Append(AppendResponseForm),
    Vote(Form<VoteResponse<Types>>),
    Snapshot(Form<Vote>),
    TransferLeader(TransferResponseForm),
}

form!(AppendEntriesRequest<Types>,
    (Form<Vote>, Option<Form<LogId>>, Vec<Form<Entry>>, Option<Form<LogId>>),
r => (
    r.vote.to_form(),
    r.prev_log_id.to_form(),
    r.entries.to_form(),
    r.leader_commit.to_form(),
);
(vote, prev, entries, commit) => Self {
    vote: SerdeForm::from_form(vote)?,
    prev_log_id: SerdeForm::from_form(prev)?,
    entries: SerdeForm::from_form(entries)?,
    leader_commit: SerdeForm::from_form(commit)?,
});

form!(AppendEntriesResponse<Types>, AppendResponseForm,
    Self::Success => AppendResponseForm::Success,
    Self::PartialSuccess(id) => AppendResponseForm::PartialSuccess(id.to_form()),
    Self::Conflict => AppendResponseForm::Conflict,
    Self::HigherVote(vote) => AppendResponseForm::HigherVote(vote.to_form());
    AppendResponseForm::Success => Self::Success,
    AppendResponseForm::PartialSuccess(id) => Self::PartialSuccess(SerdeForm::from_form(id)?),
    AppendResponseForm::Conflict => Self::Conflict,
    AppendResponseForm::HigherVote(vote) => Self::HigherVote(SerdeForm::from_form(vote)?));

form!(VoteRequest<Types>, (Form<Vote>, Option<Form<LogId>>, bool),
r => (r.vote.to_form(), r.last_log_id.to_form(), r.leadership_transfer);
(vote, last, leadership_transfer) => Self {
    vote: SerdeForm::from_form(vote)?,
    last_log_id: SerdeForm::from_form(last)?,
    leadership_transfer,
});

form!(VoteResponse<Types>, (Form<Vote>, bool, Option<Form<LogId>>),
r => (r.vote.to_form(), r.vote_granted, r.last_log_id.to_form());
(vote, vote_granted, last) => Self {
    vote: SerdeForm::from_form(vote)?,
    vote_granted,
    last_log_id: SerdeForm::from_form(last)?,
});

form!(TransferLeaderRequest<Types>, (Form<Vote>, u64, Option<Form<LogId>>),
    r => (r.from_leader().to_form(), *r.to_node_id(), r.last_log_id().map(SerdeForm::to_form));
    (from, to, last) => Self::new(SerdeForm::from_form(from)?, to, SerdeForm::from_form(last)?));

form!(TransferLeaderResponse<Types>, TransferResponseForm,
Ok(()) => TransferResponseForm::Ok,
Err(TransferLeaderError::VoteChanged { expected, actual }) => {
    TransferResponseForm::VoteChanged(expected.to_form(), actual.to_form())
},
Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
    TransferResponseForm::LogNotFlushed(expected.to_form(), actual.to_form())
};
TransferResponseForm::Ok => Ok(()),
TransferResponseForm::VoteChanged(expected, actual) => Err(TransferLeaderError::VoteChanged {
    expected: SerdeForm::from_form(expected)?,
    actual: SerdeForm::from_form(actual)?,
}),
TransferResponseForm::LogNotFlushed(expected, actual) => {
    Err(TransferLeaderError::LogNotFlushed {
        expected: SerdeForm::from_form(expected)?,
        actual: SerdeForm::from_form(actual)?,
    })
});

form!(Request, RequestForm,
    Self::Append(r) => RequestForm::Append(r.to_form()),
    Self::Vote(r) => RequestForm::Vote(r.to_form()),
    Self::PreVote(r) => RequestForm::PreVote(r.to_form()),
    Self::Snapshot { vote, meta, data } => {
        RequestForm::Snapshot(vote.to_form(), meta.to_form(), data.clone().into())
    },
    Self::TransferLeader(r) => RequestForm::TransferLeader(r.to_form());
    RequestForm::Append(form) => Self::Append(SerdeForm::from_form(form)?),
    RequestForm::Vote(form) => Self::Vote(SerdeForm::from_form(form)?),
    RequestForm::PreVote(form) => Self::PreVote(SerdeForm::from_form(form)?),
    RequestForm::Snapshot(vote, meta, data) => Self::Snapshot {
        vote: SerdeForm::from_form(vote)?,
        meta: SerdeForm::from_form(meta)?,
        data: data.into_vec(),
    },
    RequestForm::TransferLeader(form) => Self::TransferLeader(SerdeForm::from_form(form)?));

form!(Response, ResponseForm,
    Self::Append(r) => ResponseForm::Append(r.to_form()),
    Self::Vote(r) => ResponseForm::Vote(r.to_form()),
    Self::Snapshot(r) => ResponseForm::Snapshot(r.vote.to_form()),
    Self::TransferLeader(r) => ResponseForm::TransferLeader(r.to_form());
    ResponseForm::Append(form) => Self::Append(SerdeForm::from_form(form)?),
    ResponseForm::Vote(form) => Self::Vote(SerdeForm::from_form(form)?),
    ResponseForm::Snapshot(vote) => {
        Self::Snapshot(SnapshotResponse::new(SerdeForm::from_form(vote)?))
    },
    ResponseForm::TransferLeader(form) => Self::TransferLeader(SerdeForm::from_form(form)?));
