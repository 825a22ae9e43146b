//! The serialized forms of openraft's stored types. A tuple has the same bytes as a struct.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use rules::command::Proposal;
use rules::member::Member;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::CodecError;
use crate::types::{Entry, LogId, Membership, SnapshotMeta, StoredMembership, Vote};

static_assertions::assert_not_impl_any!(Vote: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(LogId: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(Entry: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(StoredMembership: Serialize, DeserializeOwned);
static_assertions::assert_not_impl_any!(openraft::BasicNode: Serialize, DeserializeOwned);

/// A type of openraft that has its own serialized form here.
pub trait SerdeForm: Sized {
    /// The serialized form.
    type Form: Serialize + DeserializeOwned;

    /// Returns the form of this value.
    fn to_form(&self) -> Self::Form;

    /// Returns the value of a form.
    fn from_form(form: Self::Form) -> Result<Self, CodecError>;
}

/// The form of a type.
pub type Form<T> = <T as SerdeForm>::Form;

/// The form of an entry's content.
#[derive(Debug, Serialize, Deserialize)]
pub enum PayloadForm {
    /// The first entry of a leader.
    Blank,
    /// An entry of ours.
    Normal(Proposal),
    /// A change of the membership.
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

/// Implements [`SerdeForm`] from two lists of patterns: value => form; form => value.
macro_rules! form {
    ($type:ty, $form:ty, $($value:pat => $to:expr),+; $($pattern:pat => $from:expr),+ $(,)?) => {
        impl SerdeForm for $type {
            type Form = $form;
            fn to_form(&self) -> $form {
                match self { $($value => $to),+ }
            }
            fn from_form(form: $form) -> Result<Self, CodecError> {
                Ok(match form { $($pattern => $from),+ })
            }
        }
    };
}

pub(super) use form;

form!(Vote, (u64, u64, bool),
    vote => (vote.leader_id.term, vote.leader_id.voted_for, vote.committed);
    (term, voted_for, committed) => Self { leader_id: LeaderId { term, voted_for }, committed });

// A term has one leader, so the id needs no node.
form!(LogId, (u64, u64),
    id => (id.leader_id.term, id.index);
    (term, index) => Self { leader_id: CommittedLeaderId { term }, index });

form!(Membership, (Vec<BTreeSet<u64>>, BTreeMap<u64, Member>),
    membership => (
        membership.get_joint_config().clone(),
        membership.nodes().map(|(&id, member)| (id, member.clone())).collect(),
    );
    (voters, nodes) => Self::new(voters, nodes)
        .map_err(|error| CodecError::Membership(error.to_string()))?);

form!(StoredMembership, (Option<Form<LogId>>, Form<Membership>),
    stored => (stored.log_id().to_form(), stored.membership().to_form());
    (id, membership) => Self::new(SerdeForm::from_form(id)?, SerdeForm::from_form(membership)?));

form!(EntryPayload<Proposal, u64, Member>, PayloadForm,
    Self::Blank => PayloadForm::Blank,
    Self::Normal(proposal) => PayloadForm::Normal(proposal.clone()),
    Self::Membership(membership) => PayloadForm::Membership(membership.to_form());
    PayloadForm::Blank => Self::Blank,
    PayloadForm::Normal(proposal) => Self::Normal(proposal),
    PayloadForm::Membership(form) => Self::Membership(SerdeForm::from_form(form)?));

form!(Entry, (Form<LogId>, PayloadForm),
entry => (entry.log_id.to_form(), entry.payload.to_form());
(id, payload) => Self {
    log_id: SerdeForm::from_form(id)?,
    payload: SerdeForm::from_form(payload)?,
});

form!(SnapshotMeta, (Option<Form<LogId>>, Form<StoredMembership>),
meta => (meta.last_log_id.to_form(), meta.last_membership.to_form());
(last, membership) => Self {
    last_log_id: SerdeForm::from_form(last)?,
    last_membership: SerdeForm::from_form(membership)?,
});
