//! Checks requests against their key's signing policy: the allowed chains, message kinds,
//! operations, fees, ballots and clients.
//!
//! The policy is checked twice. Before proposing an entry, the leader calls [`allow`] or one of its
//! siblings, which also authenticate the client. Because the policy can change before the entry is
//! committed, [`apply`](crate::apply()) checks the entry again. Only that second check considers
//! whether the key is enabled and has reached its first level.
//!
//! The first check uses the local state, which can be stale. Before reporting a refusal from it,
//! the caller must confirm with a quorum that the state is current.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tezos::message::{ConsensusMessage, Content, Operation, SignableMessage};
use tezos::possession::{ProofOfPossession, RegistrationProof};
use tezos::{
    ChainId, Curve, Kind, Level, OperationName, PublicKey, PublicKeyHash, Signature, authentication,
};

use crate::ClusterId;
use crate::command::{Advance, PermitSubject, Refusal};
use crate::cost::{FEE_CAP, Permission, costliest, required_operations};
use crate::fencing::FencingOrder;
use crate::mutant::{self, Mutant};
use crate::state::{Chains, EnrolledKey, KeyRole, State};

/// A request to sign a message.
#[derive(Clone, Debug)]
pub struct Request {
    /// The key to sign with.
    pub key: PublicKeyHash,
    /// The decoded message.
    pub message: SignableMessage,
    /// The `authentication` query parameter: the client's signature of the request.
    pub authentication: Option<String>,
    /// The `version` query parameter, which selects the signature scheme of a tz4 key.
    pub version: Option<u8>,
    /// Whether to refuse keys whose policy doesn't require request authentication.
    pub authorized_only: bool,
}

/// A request for a proof of possession. Nodes forward it unchanged.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PossessionRequest {
    /// The key that signs the proof.
    pub key: PublicKeyHash,
    /// The public key that the proof covers, if it isn't `key` itself.
    pub bls_pk: Option<PublicKey>,
    /// The origin of the request, which determines whether it needs authentication.
    pub requester: Requester,
    /// Whether to refuse keys whose policy doesn't require request authentication.
    pub authorized_only: bool,
}

impl PossessionRequest {
    /// Tells a key's proof of itself from a proof for another key.
    pub fn permission(&self) -> Permission {
        match &self.bls_pk {
            Some(proved) if proved.hash() != self.key => Permission::ForeignProof,
            Some(_) | None => Permission::OwnProof,
        }
    }
}

/// A request to sign the [fencing order](crate::fencing) for a lost cluster.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FencingRequest {
    /// The key that signs the order.
    pub key: PublicKeyHash,
    /// The ID of the lost cluster.
    pub cluster: ClusterId,
}

/// The sender of a request for a proof of possession.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Requester {
    /// An operator using a node's admin socket, who needs no
    /// [authorized key](crate::state::Policy::authorized_keys).
    Operator,
    /// A client of the signer API.
    Client {
        /// The `authentication` query parameter: the client's signature of the request.
        authentication: Option<String>,
    },
    /// An operator who needs the key's [`RegistrationProof`] instead of the plain proof.
    ///
    /// **Invariant:** only the admin socket creates this. A client that could choose the delegate
    /// could register our new key for another baker before we do.
    Registration {
        /// The chain on which the key will be registered.
        chain: ChainId,
        /// The baker that will register the key.
        delegate: PublicKeyHash,
    },
}

/// The result of checking a request against its key's policy.
#[derive(Debug)]
pub enum PolicyDecision {
    /// An allowed consensus message, which must still pass the watermark check.
    Consensus(AllowedConsensus),
    /// An allowed message without a watermark, which still needs a committed entry.
    NonConsensus(AllowedNonConsensus),
    /// The policy forbids the request.
    Refused(Refusal),
}

/// Proof that the policy allows a consensus message. Only this module can construct one.
///
/// It's a separate type from [`AllowedNonConsensus`] so that a consensus message can't bypass its
/// watermark by being submitted for a permit.
#[derive(Debug)]
pub struct AllowedConsensus {
    key: PublicKey,
    consensus: ConsensusMessage,
    baker: Option<PublicKeyHash>,
}

/// Proof that the policy allows a non-consensus message. Only this module can construct one.
#[derive(Debug)]
pub struct AllowedNonConsensus {
    key: PublicKey,
    subject: NonConsensusMessage,
}

/// A message that takes no part in consensus, and therefore has no watermark.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum NonConsensusMessage {
    /// One or more generic operations, such as transfers or ballots.
    Operation(Operation),
    /// A plain BLS proof of possession.
    Possession(ProofOfPossession),
    /// The proof with which a baker registers the key.
    Registration(RegistrationProof),
    /// A fencing order for the nodes of a lost cluster.
    FencingOrder(FencingOrder),
}

/// The first signature version in which tz4 keys use the proof-of-possession scheme, which is the
/// only BLS scheme that Quorate implements.
const VERSION_POP_MIN: u8 = 2;

/// Decides whether the policy allows a signing request. Like octez-signer, it checks the key first,
/// then the message, then the authentication. The fee cap, which octez-signer lacks, comes last.
#[must_use]
pub fn allow(state: &State, request: &Request) -> PolicyDecision {
    check_request(state, request).unwrap_or_else(PolicyDecision::Refused)
}

/// Decides whether the policy allows a proof of possession. Each node's configuration separately
/// controls whether its signer API accepts such requests at all.
#[must_use]
pub fn allow_possession(state: &State, request: &PossessionRequest) -> PolicyDecision {
    check_possession(state, request).unwrap_or_else(PolicyDecision::Refused)
}

/// Decides whether a key can sign a fencing order, which is allowed only against a cluster that
/// this one has replaced. An unknown cluster has no refusal of its own, and yields `UnknownKey`.
#[must_use]
pub fn allow_fencing_order(state: &State, request: &FencingRequest) -> PolicyDecision {
    let key = match find_key(state, &request.key) {
        Ok(key) => key,
        Err(refusal) => return PolicyDecision::Refused(refusal),
    };
    if !state.lost_clusters.contains_key(&request.cluster) {
        return PolicyDecision::Refused(Refusal::UnknownKey);
    }

    PolicyDecision::NonConsensus(AllowedNonConsensus {
        key: key.public_key.clone(),
        subject: NonConsensusMessage::FencingOrder(FencingOrder::new(request.cluster)),
    })
}

/// Checks a consensus message against the policy in force when its entry is applied.
pub(crate) fn check_advance(key: &EnrolledKey, request: &Advance) -> Result<(), Refusal> {
    if !key.enabled {
        return Err(Refusal::Disabled);
    }

    let first_level = check_chain(key, request.chain)?;
    if !key.policy.kinds.contains(&request.kind) {
        return Err(Refusal::KindNotAllowed { kind: request.kind });
    }
    if mutant::active(Mutant::FirstLevelIgnored) {
        return Ok(());
    }

    let requested = request.level_round;
    if requested.level < first_level {
        return Err(Refusal::BelowFirstLevel {
            requested,
            first_level,
        });
    }
    Ok(())
}

/// Checks a non-consensus message against the policy in force when its entry is applied.
pub(crate) fn check_permit(key: &EnrolledKey, subject: &PermitSubject) -> Result<(), Refusal> {
    if !key.enabled {
        return Err(Refusal::Disabled);
    }
    check_subject(key, subject)
}

/// Checks that the key can sign on `chain`, and returns its first level there.
pub(crate) fn check_chain(key: &EnrolledKey, chain: ChainId) -> Result<Level, Refusal> {
    key.policy
        .chains
        .first_level(chain)
        .ok_or(Refusal::ChainNotAllowed { chain })
}

/// Returns the key that a request is for.
///
/// A placeholder is refused here, because `apply` must treat it as enabled to replay a stored log.
fn find_key<'a>(state: &'a State, hash: &PublicKeyHash) -> Result<&'a EnrolledKey, Refusal> {
    let key = state.keys.get(hash).ok_or(Refusal::UnknownKey)?;
    if key.is_placeholder() {
        return Err(Refusal::Disabled);
    }
    Ok(key)
}

fn check_request(state: &State, request: &Request) -> Result<PolicyDecision, Refusal> {
    let key = find_key(state, &request.key)?;
    check_version(key, request.version)?;
    match &request.message {
        SignableMessage::Consensus(consensus) => check_consensus(key, consensus)?,
        SignableMessage::Operation(operation) => {
            let names = operation.contents().iter().map(Content::name);
            check_subject(key, &permit_subject(operation, names))?;
        }
    }

    let signed = authentication::authentication_message(&request.key, request.message.bytes());
    let baker = check_authentication(key, &signed, request.authentication.as_deref())?;
    check_authorized_only(key, request.authorized_only)?;

    Ok(match request.message.clone() {
        SignableMessage::Consensus(consensus) => PolicyDecision::Consensus(AllowedConsensus {
            key: key.public_key.clone(),
            consensus,
            baker,
        }),
        SignableMessage::Operation(operation) => {
            check_fees(key, &operation)?;
            PolicyDecision::NonConsensus(AllowedNonConsensus {
                key: key.public_key.clone(),
                subject: NonConsensusMessage::Operation(operation),
            })
        }
    })
}

fn check_fees(key: &EnrolledKey, operation: &Operation) -> Result<(), Refusal> {
    let total = operation.total_fee();
    if total > FEE_CAP && !key.policy.operations.contains(&OperationName::Transaction) {
        return Err(Refusal::FeeTooHigh { total });
    }
    Ok(())
}

fn check_possession(state: &State, request: &PossessionRequest) -> Result<PolicyDecision, Refusal> {
    let PossessionRequest {
        key: hash, bls_pk, ..
    } = request;
    let key = find_key(state, hash)?;
    if let Requester::Registration { chain, delegate } = request.requester {
        if bls_pk.is_some() {
            return Err(Refusal::ForeignProof);
        }
        return check_registration(key, chain, delegate);
    }

    let signed = authentication::possession_authentication_message(hash, bls_pk.as_ref());
    let possession =
        ProofOfPossession::new(&key.public_key, bls_pk.clone()).ok_or(Refusal::NotBlsKey)?;

    if let Requester::Client { authentication } = &request.requester {
        check_authentication(key, &signed, authentication.as_deref())?;
    }
    check_authorized_only(key, request.authorized_only)?;
    if request.permission() == Permission::ForeignProof && !key.can_prove_other_keys() {
        return Err(Refusal::ForeignProof);
    }

    Ok(PolicyDecision::NonConsensus(AllowedNonConsensus {
        key: key.public_key.clone(),
        subject: NonConsensusMessage::Possession(possession),
    }))
}

fn check_registration(
    key: &EnrolledKey,
    chain: ChainId,
    delegate: PublicKeyHash,
) -> Result<PolicyDecision, Refusal> {
    // A key that can't sign on the chain would stop its baker once it became active.
    check_chain(key, chain)?;

    let proof = RegistrationProof::new(&key.public_key, chain, delegate);
    Ok(PolicyDecision::NonConsensus(AllowedNonConsensus {
        key: key.public_key.clone(),
        subject: NonConsensusMessage::Registration(proof),
    }))
}

/// Checks that the client expects the BLS scheme that we use. The version doesn't affect other
/// curves.
///
/// There is no upper bound, because Octez raises the version for every new key type. Should a later
/// version change the scheme, Octez would reject our signature when it verifies it.
fn check_version(key: &EnrolledKey, version: Option<u8>) -> Result<(), Refusal> {
    if key.public_key.curve() == Curve::Bls12_381
        && let Some(version) = version
        && version < VERSION_POP_MIN
    {
        return Err(Refusal::VersionNotSupported { version });
    }
    Ok(())
}

fn check_consensus(key: &EnrolledKey, consensus: &ConsensusMessage) -> Result<(), Refusal> {
    let kind = consensus.kind();
    let is_bls_attestation = kind == Kind::Attestation && consensus.bls_mode();
    match key.policy.role {
        KeyRole::Companion if !is_bls_attestation => return Err(Refusal::CompanionKey),
        KeyRole::Companion | KeyRole::Baker | KeyRole::Consensus => {}
    }
    if !key.policy.kinds.contains(&kind) {
        return Err(Refusal::KindNotAllowed { kind });
    }

    let chain = consensus.chain();
    let first_level = check_chain(key, chain)?;

    // With neither a first level nor a watermark, the rate limit has no baseline, so one bad
    // request could block the key until the chain reached its level. `apply` can't make this check,
    // because it also replays the logs of older versions, in which such keys have signed.
    // `Chains::Any` is exempt: it is meant for development, and zero is a valid first level there.
    let is_listed = matches!(key.policy.chains, Chains::Listed(_));
    if is_listed && first_level == Level::ZERO && key.highest_watermark(chain).is_none() {
        return Err(Refusal::NoFirstLevel { chain });
    }
    Ok(())
}

fn check_subject(key: &EnrolledKey, subject: &PermitSubject) -> Result<(), Refusal> {
    match subject {
        PermitSubject::Operation { names, ballots } => {
            // The advice depends on the name, so a cheap operation must not mask a costly one.
            if let Some(name) = costliest(names.difference(&key.policy.operations).copied()) {
                return Err(Refusal::OperationNotAllowed { name });
            }
            if let Some(ballot) = ballots.difference(&key.policy.ballots).next() {
                return Err(Refusal::BallotNotAllowed { ballot: *ballot });
            }
            Ok(())
        }
        PermitSubject::Possession if key.public_key.curve() == Curve::Bls12_381 => Ok(()),
        PermitSubject::Possession => Err(Refusal::NotBlsKey),
    }
}

fn permit_subject(
    operation: &Operation,
    names: impl Iterator<Item = OperationName>,
) -> PermitSubject {
    PermitSubject::Operation {
        names: names.collect(),
        ballots: operation
            .contents()
            .iter()
            .filter_map(Content::ballot)
            .collect(),
    }
}

/// Returns the authorized key that signed the request, or `None` if the policy requires none.
///
/// `signed` covers the key and the entire message, so a captured signature can't authenticate a
/// different request.
fn check_authentication(
    key: &EnrolledKey,
    signed: &[u8],
    authentication: Option<&str>,
) -> Result<Option<PublicKeyHash>, Refusal> {
    if key.policy.authorized_keys.is_empty() {
        return Ok(None);
    }

    let text = authentication.ok_or(Refusal::NotAuthenticated)?;
    let authorized = find_authenticating_key(&key.policy.authorized_keys, signed, text)
        .ok_or(Refusal::BadAuthentication)?;
    Ok(Some(authorized.hash()))
}

/// Finds the authorized key that verifies `signature`, a Base58Check signature of `signed`.
pub fn find_authenticating_key<'a>(
    authorized_keys: &'a [PublicKey],
    signed: &[u8],
    signature: &str,
) -> Option<&'a PublicKey> {
    authorized_keys.iter().find(|authorized| {
        // Octez can produce P-256 signatures with a high s. Accepting both forms is harmless here,
        // because an authentication signature is never published.
        Signature::parse(authorized.curve(), signature)
            .is_ok_and(|signature| authorized.verify(signed, &signature.normalized()).is_ok())
    })
}

/// Refuses a key that anyone could use, if the request arrived over plain HTTP on a listener that
/// is restricted to authenticated requests. The listener leaves this check to the leader, because a
/// follower's copy of the policy may be stale.
const fn check_authorized_only(key: &EnrolledKey, authorized_only: bool) -> Result<(), Refusal> {
    if authorized_only && key.policy.authorized_keys.is_empty() {
        return Err(Refusal::NoAuthorizedKeys);
    }
    Ok(())
}

impl AllowedConsensus {
    /// Returns the key whose policy allowed the message.
    pub const fn key(&self) -> &PublicKey {
        &self.key
    }

    /// Returns the message that passed the policy check.
    pub const fn consensus(&self) -> &ConsensusMessage {
        &self.consensus
    }

    /// Returns the authorized key that signed the request, if the policy requires one.
    pub const fn baker(&self) -> Option<PublicKeyHash> {
        self.baker
    }

    /// Consumes the approval, returning the key and the message.
    pub fn into_parts(self) -> (PublicKey, ConsensusMessage) {
        (self.key, self.consensus)
    }
}

impl AllowedNonConsensus {
    /// Returns the key whose policy allowed the message.
    pub const fn key(&self) -> &PublicKey {
        &self.key
    }

    /// Returns the message that passed the policy check.
    pub const fn subject(&self) -> &NonConsensusMessage {
        &self.subject
    }

    /// Consumes the approval, returning the key and the message.
    pub fn into_parts(self) -> (PublicKey, NonConsensusMessage) {
        (self.key, self.subject)
    }
}

impl NonConsensusMessage {
    /// Returns whether this is a proof of possession, in either form.
    pub const fn is_proof(&self) -> bool {
        matches!(self, Self::Possession(_) | Self::Registration(_))
    }

    /// Returns the bytes to sign.
    pub fn message(&self) -> &[u8] {
        match self {
            Self::Operation(operation) => operation.bytes(),
            Self::Possession(possession) => possession.bytes(),
            Self::Registration(registration) => registration.bytes(),
            Self::FencingOrder(order) => order.bytes(),
        }
    }

    /// Returns the BLAKE2b-256 hash of the bytes to sign.
    pub const fn digest(&self) -> tezos::Digest {
        match self {
            Self::Operation(operation) => operation.digest(),
            Self::Possession(possession) => possession.digest(),
            Self::Registration(registration) => registration.digest(),
            Self::FencingOrder(order) => order.digest(),
        }
    }

    /// Returns the summary that goes into the log entry, for the second policy check.
    pub fn to_permit_subject(&self) -> PermitSubject {
        match self {
            // An entry has no fees. Listing high ones as a transfer makes the second check refuse
            // them if that permission has just been removed.
            Self::Operation(operation) => permit_subject(operation, required_operations(operation)),
            Self::Possession(_) => PermitSubject::Possession,
            // Every policy allows an empty list of operations, so the key only has to be enabled.
            // `PermitSubject::Possession` would be refused for any key but a tz4.
            Self::Registration(_) | Self::FencingOrder(_) => PermitSubject::Operation {
                names: BTreeSet::new(),
                ballots: BTreeSet::new(),
            },
        }
    }
}
