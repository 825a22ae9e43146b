//! Stable serialized representations, or *forms*, of the openraft types that are stored on disk.
//!
//! Most forms are tuples, which bincode encodes exactly like a struct with the same fields.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use rules::NodeId;
use rules::command::Proposal;
use rules::member::Member;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::CodecError;
use crate::types::{Entry, LogId, Membership, SnapshotMeta, StoredMembership, Vote};

// A new openraft release could reorder these types' fields, so they must never be serialized
// directly. The assertions fail to compile if its `serde` feature is enabled.
static_assertions::assert_not_impl_any!(Vote: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(LogId: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(Entry: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(StoredMembership: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(openraft::BasicNode: Serialize, DeserializeOwned);

/// Converts an openraft type to and from a representation whose layout we control.
pub trait SerdeForm: Sized {
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;

    fn from_form(form: Self::Form) -> Result<Self, CodecError>;
}

/// The serialized representation of `T`.
pub type Form<T> = <T as SerdeForm>::Form;

/// The form of an [`EntryPayload`].
#[derive(Debug, Serialize, Deserialize)]
pub enum PayloadForm {
    /// An empty entry, such as the one that a new leader appends.
    Blank,
    Normal(Proposal),
    Membership(Form<Membership>),
}

impl<T: SerdeForm> SerdeForm for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form)
    }

    fn from_form(form: Self::Form) -> Result<Self, CodecError> {
        form.map(T::from_form).transpose()
    }
}

impl<T: SerdeForm> SerdeForm for Vec<T> {
    type Form = Vec<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.iter().map(T::to_form).collect()
    }

    fn from_form(form: Self::Form) -> Result<Self, CodecError> {
        form.into_iter().map(T::from_form).collect()
    }
}

impl SerdeForm for Vote {
    type Form = (u64, NodeId, bool);

    fn to_form(&self) -> Self::Form {
        let LeaderId { term, voted_for } = self.leader_id;
        (term, voted_for, self.committed)
    }

    fn from_form((term, voted_for, committed): Self::Form) -> Result<Self, CodecError> {
        Ok(Self {
            leader_id: LeaderId { term, voted_for },
            committed,
        })
    }
}

impl SerdeForm for LogId {
    // A term has at most one leader, so the leader's node ID isn't needed.
    type Form = (u64, u64);

    fn to_form(&self) -> Self::Form {
        (self.leader_id.term, self.index)
    }

    fn from_form((term, index): Self::Form) -> Result<Self, CodecError> {
        Ok(Self {
            leader_id: CommittedLeaderId { term },
            index,
        })
    }
}

impl SerdeForm for Membership {
    type Form = (Vec<BTreeSet<NodeId>>, BTreeMap<NodeId, Member>);

    fn to_form(&self) -> Self::Form {
        let voters = self.get_joint_config().clone();
        let nodes = self
            .nodes()
            .map(|(&id, member)| (id, member.clone()))
            .collect();
        (voters, nodes)
    }

    fn from_form((voters, nodes): Self::Form) -> Result<Self, CodecError> {
        if voters.iter().any(BTreeSet::is_empty) {
            return Err(CodecError::Membership("a voter set is empty".to_owned()));
        }
        Self::new(voters, nodes).map_err(|error| CodecError::Membership(error.to_string()))
    }
}

impl SerdeForm for StoredMembership {
    type Form = (Option<Form<LogId>>, Form<Membership>);

    fn to_form(&self) -> Self::Form {
        (self.log_id().to_form(), self.membership().to_form())
    }

    fn from_form((log_id, membership): Self::Form) -> Result<Self, CodecError> {
        Ok(Self::new(
            SerdeForm::from_form(log_id)?,
            SerdeForm::from_form(membership)?,
        ))
    }
}

impl SerdeForm for EntryPayload<Proposal, Membership> {
    type Form = PayloadForm;

    fn to_form(&self) -> Self::Form {
        match self {
            Self::Blank => PayloadForm::Blank,
            Self::Normal(proposal) => PayloadForm::Normal(proposal.clone()),
            Self::Membership(membership) => PayloadForm::Membership(membership.to_form()),
        }
    }

    fn from_form(form: Self::Form) -> Result<Self, CodecError> {
        Ok(match form {
            PayloadForm::Blank => Self::Blank,
            PayloadForm::Normal(proposal) => Self::Normal(proposal),
            PayloadForm::Membership(form) => Self::Membership(SerdeForm::from_form(form)?),
        })
    }
}

impl SerdeForm for Entry {
    type Form = (Form<LogId>, PayloadForm);

    fn to_form(&self) -> Self::Form {
        (self.log_id.to_form(), self.payload.to_form())
    }

    fn from_form((id, payload): Self::Form) -> Result<Self, CodecError> {
        Ok(Self {
            log_id: SerdeForm::from_form(id)?,
            payload: SerdeForm::from_form(payload)?,
        })
    }
}

impl SerdeForm for SnapshotMeta {
    type Form = (Option<Form<LogId>>, Form<StoredMembership>);

    fn to_form(&self) -> Self::Form {
        (self.last_log_id.to_form(), self.last_membership.to_form())
    }

    fn from_form((last, membership): Self::Form) -> Result<Self, CodecError> {
        Ok(Self {
            last_log_id: SerdeForm::from_form(last)?,
            last_membership: SerdeForm::from_form(membership)?,
        })
    }
}
