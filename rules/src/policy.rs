//! Checks a request against the policy of its key: chains, kinds, operations, ballots and
//! authentication.
//!
//! These functions are pure. The rules check again what is allowed here, when the entry is applied,
//! because the state may have changed by then. A refusal rests on the state of this node only, so
//! the caller must first confirm that state with
//! `Replica::confirm`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tezos::message::{ConsensusMessage, Operation, SignableMessage};
use tezos::possession::ProofOfPossession;
use tezos::{Curve, Kind, Level, PublicKey, PublicKeyHash, Signature, authentication};

use crate::apply;
use crate::command::{PermitSubject, Refusal};
use crate::lost_cluster::StopOrder;
use crate::state::{Chains, EnrolledKey, KeyRole, State};

/// A request to sign a message.
#[derive(Clone, Debug)]
pub struct Request {
    /// The key that is to sign.
    pub key: PublicKeyHash,
    /// The decoded message.
    pub message: SignableMessage,
    /// The `authentication` parameter: a signature with an authorized key.
    pub authentication: Option<String>,
    /// The `version` parameter: octez's version of signatures. It matters only for tz4.
    pub version: Option<u8>,
    /// Whether only keys that have authorized keys may sign.
    pub authorized_only: bool,
}

/// A request for a proof of possession. Nodes forward it unchanged.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProveRequest {
    /// The key that is to sign the proof.
    pub key: PublicKeyHash,
    /// The key to prove, if it is not `key` itself.
    pub bls_pk: Option<PublicKey>,
    /// The sender of the request.
    pub requester: Requester,
    /// Whether only keys that have authorized keys may sign.
    pub authorized_only: bool,
}

/// A request for the order that stops a lost cluster.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct StopRequest {
    /// The key that is to sign the order.
    pub key: PublicKeyHash,
    /// The lost cluster.
    pub cluster: [u8; 16],
}

/// The sender of a request for a proof of possession.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Requester {
    /// An operator, through the admin socket of a node.
    Operator,
    /// A client of the signer API.
    Client {
        /// The `authentication` parameter: a signature with an authorized key.
        authentication: Option<String>,
    },
}

/// What the policy of a key says about a request.
#[derive(Debug)]
pub enum PolicyDecision {
    /// Allowed: goes to `Replica::advance`.
    Consensus(AllowedConsensus),
    /// Allowed: goes to `Replica::permit`.
    Other(AllowedOther),
    /// Not allowed.
    Refused(Refusal),
}

/// A consensus message that the policy allows. Only this module creates one, and it cannot become a
/// permit.
#[derive(Debug)]
pub struct AllowedConsensus {
    key: PublicKey,
    consensus: ConsensusMessage,
    baker: Option<PublicKeyHash>,
}

/// Another message that the policy allows. Only this module creates one.
#[derive(Debug)]
pub struct AllowedOther {
    key: PublicKey,
    subject: Subject,
}

/// A message that is not a consensus message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Subject {
    /// Generic operations.
    Operation(Operation),
    /// A proof of possession.
    Possession(ProofOfPossession),
    /// An order to the nodes of a lost cluster.
    StopOrder(StopOrder),
}

/// The newest version of signatures that octez knows.
const VERSION_MAX: u8 = 3;

/// The first version in which octez signs with tz4 keys as Quorate does: with proofs of possession.
const VERSION_POP_MIN: u8 = 2;

/// Decides whether a message may be signed. The checks are in octez-signer's order: key, message,
/// authentication.
#[must_use]
pub fn allow(state: &State, request: &Request) -> PolicyDecision {
    check_request(state, request).unwrap_or_else(PolicyDecision::Refused)
}

/// Decides whether a key may prove possession of itself or of another key. Whether the signer API
/// serves such requests at all is in the configuration of each node.
#[must_use]
pub fn allow_possession(state: &State, request: &ProveRequest) -> PolicyDecision {
    check_possession(state, request).unwrap_or_else(PolicyDecision::Refused)
}

/// Decides whether a key may sign the order that stops a lost cluster. Only a cluster that has
/// recovered its keys needs one.
#[must_use]
pub fn allow_stop_order(state: &State, request: &StopRequest) -> PolicyDecision {
    let key = state.keys.get(&request.key);
    match key.filter(|_| state.lost_clusters.contains_key(&request.cluster)) {
        None => PolicyDecision::Refused(Refusal::UnknownKey),
        Some(key) => PolicyDecision::Other(AllowedOther {
            key: key.public_key.clone(),
            subject: Subject::StopOrder(StopOrder::new(request.cluster)),
        }),
    }
}

fn check_request(state: &State, request: &Request) -> Result<PolicyDecision, Refusal> {
    let key = state.keys.get(&request.key).ok_or(Refusal::UnknownKey)?;
    check_version(key, request.version)?;
    match &request.message {
        SignableMessage::Consensus(consensus) => check_consensus(key, consensus)?,
        SignableMessage::Operation(operation) => {
            apply::check_subject(key, &permit_subject(operation))?
        }
    }
    let signed = authentication::authentication_message(&request.key, request.message.bytes());
    let baker = check_authentication(key, &signed, request.authentication.as_deref())?;
    check_authorized_only(key, request.authorized_only)?;
    let key = key.public_key.clone();
    Ok(match request.message.clone() {
        SignableMessage::Consensus(consensus) => PolicyDecision::Consensus(AllowedConsensus {
            key,
            consensus,
            baker,
        }),
        SignableMessage::Operation(operation) => PolicyDecision::Other(AllowedOther {
            key,
            subject: Subject::Operation(operation),
        }),
    })
}

fn check_possession(state: &State, request: &ProveRequest) -> Result<PolicyDecision, Refusal> {
    let ProveRequest {
        key: hash, bls_pk, ..
    } = request;
    let key = state.keys.get(hash).ok_or(Refusal::UnknownKey)?;
    let signed = authentication::possession_authentication_message(hash, bls_pk.as_ref());
    let possession =
        ProofOfPossession::new(&key.public_key, bls_pk.clone()).ok_or(Refusal::NotBlsKey)?;
    if let Requester::Client { authentication } = &request.requester {
        check_authentication(key, &signed, authentication.as_deref())?;
    }
    check_authorized_only(key, request.authorized_only)?;
    Ok(PolicyDecision::Other(AllowedOther {
        key: key.public_key.clone(),
        subject: Subject::Possession(possession),
    }))
}

/// Checks that the client knows how a tz4 key signs. The signatures of other keys never change.
fn check_version(key: &EnrolledKey, version: Option<u8>) -> Result<(), Refusal> {
    let is_bls = key.public_key.curve() == Curve::Bls12_381;
    let known = VERSION_POP_MIN..=VERSION_MAX;
    match version.filter(|version| is_bls && !known.contains(version)) {
        Some(version) => Err(Refusal::VersionNotSupported { version }),
        None => Ok(()),
    }
}

fn check_consensus(key: &EnrolledKey, consensus: &ConsensusMessage) -> Result<(), Refusal> {
    let (kind, chain) = (consensus.kind(), consensus.chain());
    match key.policy.role {
        KeyRole::Companion if kind != Kind::Attestation || !consensus.bls_mode() => {
            return Err(Refusal::CompanionKey);
        }
        KeyRole::Companion | KeyRole::Baker | KeyRole::Consensus => {}
    }
    if !key.policy.kinds.contains(&kind) {
        return Err(Refusal::KindNotAllowed { kind });
    }
    match (&key.policy.chains, key.policy.chains.first_level(chain)) {
        (_, None) => Err(Refusal::ChainNotAllowed { chain }),
        // A wrong first request would block the key for as long as the chain takes to get to its
        // level. The rules cannot refuse this: they also apply the logs of earlier versions, in
        // which such a key has signed.
        (Chains::Listed(_), Some(Level::ZERO)) if key.highest(chain).is_none() => {
            Err(Refusal::NoFirstLevel { chain })
        }
        (Chains::Listed(_) | Chains::Any { .. }, Some(_)) => Ok(()),
    }
}

/// Returns what the rules check of an operation.
fn permit_subject(operation: &Operation) -> PermitSubject {
    let contents = operation.contents().iter();
    PermitSubject::Operation {
        names: contents.clone().map(|content| content.name()).collect(),
        ballots: contents.filter_map(|content| content.ballot()).collect(),
    }
}

/// Checks that `authentication` is a signature of `signed` with any authorized key, and returns that one.
/// `signed` covers the key and the whole request, so the signature is of no use for another request.
fn check_authentication(
    key: &EnrolledKey,
    signed: &[u8],
    authentication: Option<&str>,
) -> Result<Option<PublicKeyHash>, Refusal> {
    if key.policy.authorized_keys.is_empty() {
        return Ok(None);
    }
    let text = authentication.ok_or(Refusal::NotAuthenticated)?;
    let client =
        signer_of(&key.policy.authorized_keys, signed, text).ok_or(Refusal::BadAuthentication)?;
    Ok(Some(client.hash()))
}

/// Returns the one of these keys with which `text` is a signature of `signed`.
pub fn signer_of<'a>(clients: &'a [PublicKey], signed: &[u8], text: &str) -> Option<&'a PublicKey> {
    clients.iter().find(|client| {
        Signature::parse(client.curve(), text)
            // Octez makes P-256 signatures with a high s. This one is never released, so both forms will do.
            .is_ok_and(|signature| client.verify(signed, &signature.normalized()).is_ok())
    })
}

const fn check_authorized_only(key: &EnrolledKey, authorized_only: bool) -> Result<(), Refusal> {
    if authorized_only && key.policy.authorized_keys.is_empty() {
        return Err(Refusal::NoAuthorizedKeys);
    }
    Ok(())
}

impl AllowedConsensus {
    /// Returns the key that is to sign.
    pub const fn key(&self) -> &PublicKey {
        &self.key
    }

    /// Returns the message.
    pub const fn consensus(&self) -> &ConsensusMessage {
        &self.consensus
    }

    /// Returns the authorized key that has signed the request, if the key has any.
    pub const fn baker(&self) -> Option<PublicKeyHash> {
        self.baker
    }

    /// Returns the key and the message.
    pub fn into_parts(self) -> (PublicKey, ConsensusMessage) {
        (self.key, self.consensus)
    }
}

impl AllowedOther {
    /// Returns the key that is to sign.
    pub const fn key(&self) -> &PublicKey {
        &self.key
    }

    /// Returns the message.
    pub const fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Returns the key and the message.
    pub fn into_parts(self) -> (PublicKey, Subject) {
        (self.key, self.subject)
    }
}

impl Subject {
    /// Returns the bytes to sign.
    pub fn message(&self) -> &[u8] {
        match self {
            Self::Operation(operation) => operation.bytes(),
            Self::Possession(possession) => possession.bytes(),
            Self::StopOrder(order) => order.bytes(),
        }
    }

    /// Returns the BLAKE2b-256 hash of the bytes to sign.
    pub const fn digest(&self) -> tezos::Digest {
        match self {
            Self::Operation(operation) => operation.digest(),
            Self::Possession(possession) => possession.digest(),
            Self::StopOrder(order) => order.digest(),
        }
    }

    /// Returns what the rules check.
    pub fn permitted(&self) -> PermitSubject {
        match self {
            Self::Operation(operation) => permit_subject(operation),
            Self::Possession(_) => PermitSubject::Possession,
            // The key only has to be enabled.
            Self::StopOrder(_) => PermitSubject::Operation {
                names: BTreeSet::new(),
                ballots: BTreeSet::new(),
            },
        }
    }
}
