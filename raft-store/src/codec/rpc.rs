//! The Raft messages that nodes exchange, and their [serialized forms](super::forms).

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use rules::NodeId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_bytes::ByteBuf;

use super::error::CodecError;
use super::forms::{Form, SerdeForm};
use crate::types::{Entry, LogId, SnapshotMeta, Types, Vote};

static_assertions::assert_not_impl_any!(AppendEntriesRequest<Types>: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(VoteRequest<Types>: Serialize, DeserializeOwned);

/// A Raft message to another node.
#[derive(Debug, Clone)]
pub enum Request {
    /// Replicates entries, or serves as a heartbeat if there are none.
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    /// Asks whether the sender would win the receiver's vote. The receiver stores nothing.
    PreVote(VoteRequest<Types>),
    /// Transfers an entire snapshot in one message.
    Snapshot {
        vote: Vote,
        meta: SnapshotMeta,
        data: Vec<u8>,
    },
    /// Announces that the leader is handing over to another node.
    TransferLeader(TransferLeaderRequest<Types>),
}

impl Request {
    /// Returns the node that the message claims to come from. The receiver must check this against
    /// the key that authenticated the connection.
    pub fn sender(&self) -> NodeId {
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
    Append(AppendResponse),
    /// Answers both `Vote` and `PreVote`.
    Vote(VoteResponse<Types>),
    Snapshot(SnapshotResponse<Types>),
    TransferLeader(TransferLeaderResponse<Types>),
}

/// The response to [`Request::Append`]. Unlike openraft's [`AppendResult`], it omits the log IDs
/// that the leader already knows from its request.
#[derive(Debug, Clone)]
pub enum AppendResponse {
    /// The peer has stored every entry in the request.
    Success,
    /// The peer has stored the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The peer lacks the entry that precedes the request.
    Conflict,
    /// The peer rejects the sender as its leader.
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for AppendResponse {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            // `Raft::append_entries` stores a request in full or not at all.
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// The form of an [`AppendResponse`].
#[derive(Debug, Serialize, Deserialize)]
pub enum AppendResponseForm {
    Success,
    PartialSuccess(Option<Form<LogId>>),
    Conflict,
    HigherVote(Form<Vote>),
}

/// The form of a [`TransferLeaderResponse`].
#[derive(Debug, Serialize, Deserialize)]
pub enum TransferResponseForm {
    Ok,
    VoteChanged {
        expected: Form<Vote>,
        actual: Form<Vote>,
    },
    LogNotFlushed {
        expected: Option<Form<LogId>>,
        actual: Option<Form<LogId>>,
    },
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

impl SerdeForm for AppendEntriesRequest<Types> {
    type Form = (
        Form<Vote>,
        Option<Form<LogId>>,
        Vec<Form<Entry>>,
        Option<Form<LogId>>,
    );

    fn to_form(&self) -> Self::Form {
        (
            self.vote.to_form(),
            self.prev_log_id.to_form(),
            self.entries.to_form(),
            self.leader_commit.to_form(),
        )
    }

    fn from_form((vote, prev, entries, commit): Self::Form) -> Result<Self, CodecError> {
        Ok(Self {
            vote: SerdeForm::from_form(vote)?,
            prev_log_id: SerdeForm::from_form(prev)?,
            entries: SerdeForm::from_form(entries)?,
            leader_commit: SerdeForm::from_form(commit)?,
        })
    }
}

impl SerdeForm for AppendResponse {
    type Form = AppendResponseForm;

    fn to_form(&self) -> Self::Form {
        match self {
            Self::Success => AppendResponseForm::Success,
            Self::PartialSuccess(id) => AppendResponseForm::PartialSuccess(id.to_form()),
            Self::Conflict => AppendResponseForm::Conflict,
            Self::HigherVote(vote) => AppendResponseForm::HigherVote(vote.to_form()),
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, CodecError> {
        Ok(match form {
            AppendResponseForm::Success => Self::Success,
            AppendResponseForm::PartialSuccess(id) => {
                Self::PartialSuccess(SerdeForm::from_form(id)?)
            }
            AppendResponseForm::Conflict => Self::Conflict,
            AppendResponseForm::HigherVote(vote) => Self::HigherVote(SerdeForm::from_form(vote)?),
        })
    }
}

impl SerdeForm for VoteRequest<Types> {
    type Form = (Form<Vote>, Option<Form<LogId>>, bool);

    fn to_form(&self) -> Self::Form {
        (
            self.vote.to_form(),
            self.last_log_id.to_form(),
            self.leadership_transfer_from.is_some(),
        )
    }

    fn from_form((vote, last, is_transfer): Self::Form) -> Result<Self, CodecError> {
        let vote = Vote::from_form(vote)?;
        Ok(Self {
            vote,
            last_log_id: SerdeForm::from_form(last)?,
            // The form doesn't say which leader is handing over. The candidate's vote is only a
            // placeholder, which the receiver must replace.
            leadership_transfer_from: is_transfer.then_some(vote),
        })
    }
}

impl SerdeForm for VoteResponse<Types> {
    type Form = (Form<Vote>, bool, Option<Form<LogId>>);

    fn to_form(&self) -> Self::Form {
        (
            self.vote.to_form(),
            self.vote_granted,
            self.last_log_id.to_form(),
        )
    }

    fn from_form((vote, vote_granted, last): Self::Form) -> Result<Self, CodecError> {
        Ok(Self {
            vote: SerdeForm::from_form(vote)?,
            vote_granted,
            last_log_id: SerdeForm::from_form(last)?,
        })
    }
}

impl SerdeForm for TransferLeaderRequest<Types> {
    type Form = (Form<Vote>, NodeId, Option<Form<LogId>>);

    fn to_form(&self) -> Self::Form {
        (
            self.from_leader().to_form(),
            *self.to_node_id(),
            self.last_log_id().map(SerdeForm::to_form),
        )
    }

    fn from_form((from, to, last): Self::Form) -> Result<Self, CodecError> {
        Ok(Self::new(
            SerdeForm::from_form(from)?,
            to,
            SerdeForm::from_form(last)?,
        ))
    }
}

impl SerdeForm for TransferLeaderResponse<Types> {
    type Form = TransferResponseForm;

    fn to_form(&self) -> Self::Form {
        match self {
            Ok(()) => TransferResponseForm::Ok,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferResponseForm::VoteChanged {
                    expected: expected.to_form(),
                    actual: actual.to_form(),
                }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                TransferResponseForm::LogNotFlushed {
                    expected: expected.to_form(),
                    actual: actual.to_form(),
                }
            }
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, CodecError> {
        Ok(match form {
            TransferResponseForm::Ok => Ok(()),
            TransferResponseForm::VoteChanged { expected, actual } => {
                Err(TransferLeaderError::VoteChanged {
                    expected: SerdeForm::from_form(expected)?,
                    actual: SerdeForm::from_form(actual)?,
                })
            }
            TransferResponseForm::LogNotFlushed { expected, actual } => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: SerdeForm::from_form(expected)?,
                    actual: SerdeForm::from_form(actual)?,
                })
            }
        })
    }
}

impl SerdeForm for Request {
    type Form = RequestForm;

    fn to_form(&self) -> Self::Form {
        match self {
            Self::Append(request) => RequestForm::Append(request.to_form()),
            Self::Vote(request) => RequestForm::Vote(request.to_form()),
            Self::PreVote(request) => RequestForm::PreVote(request.to_form()),
            Self::Snapshot { vote, meta, data } => {
                RequestForm::Snapshot(vote.to_form(), meta.to_form(), data.clone().into())
            }
            Self::TransferLeader(request) => RequestForm::TransferLeader(request.to_form()),
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, CodecError> {
        Ok(match form {
            RequestForm::Append(form) => Self::Append(SerdeForm::from_form(form)?),
            RequestForm::Vote(form) => Self::Vote(SerdeForm::from_form(form)?),
            RequestForm::PreVote(form) => Self::PreVote(SerdeForm::from_form(form)?),
            RequestForm::Snapshot(vote, meta, data) => Self::Snapshot {
                vote: SerdeForm::from_form(vote)?,
                meta: SerdeForm::from_form(meta)?,
                data: data.into_vec(),
            },
            RequestForm::TransferLeader(form) => Self::TransferLeader(SerdeForm::from_form(form)?),
        })
    }
}

impl SerdeForm for Response {
    type Form = ResponseForm;

    fn to_form(&self) -> Self::Form {
        match self {
            Self::Append(response) => ResponseForm::Append(response.to_form()),
            Self::Vote(response) => ResponseForm::Vote(response.to_form()),
            Self::Snapshot(response) => ResponseForm::Snapshot(response.vote.to_form()),
            Self::TransferLeader(response) => ResponseForm::TransferLeader(response.to_form()),
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, CodecError> {
        Ok(match form {
            ResponseForm::Append(form) => Self::Append(SerdeForm::from_form(form)?),
            ResponseForm::Vote(form) => Self::Vote(SerdeForm::from_form(form)?),
            ResponseForm::Snapshot(vote) => {
                Self::Snapshot(SnapshotResponse::new(SerdeForm::from_form(vote)?))
            }
            ResponseForm::TransferLeader(form) => Self::TransferLeader(SerdeForm::from_form(form)?),
        })
    }
}
