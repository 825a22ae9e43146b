//! Maps each refusal to an HTTP status, a metrics label and a message for the baker's log.

use hyper::StatusCode;
use rules::command::Refusal;
use rules::cost::{Cost, Permission, Risk};
use serde::{Deserialize, Serialize};
use status::{Reason, manual};
use tezos::{ChainId, Kind, LevelRound, OperationName, PublicKeyHash};

use super::description::{ErrorDescription, RefusalContext};
use super::edit_command::EditCommand;

/// Text that every version includes in its reply for an unknown key. The CLI looks for it to tell
/// Quorate from other signers, even through a load balancer.
pub const UNKNOWN_KEY_MARKER: &str = "`quorate key";

/// A decision not to sign, and the request that it is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    pub key: PublicKeyHash,
    /// Set if the request was decoded as a consensus message.
    pub consensus: Option<(ChainId, Kind, LevelRound)>,
    pub refusal: Refusal,
}

impl Refused {
    pub(super) fn describe(&self, context: RefusalContext<'_>) -> ErrorDescription {
        // A refusal is the cluster's decision, so another node would give the same answer, and
        // Octez retries none of these statuses. That includes `WaitsForBaker`, where no request
        // stays pending: the cluster records this baker's consent, and the signature goes to the
        // baker whose request supplies the last consent needed.
        let (status, reason) = match &self.refusal {
            Refusal::Malformed { .. } => (StatusCode::BAD_REQUEST, Reason::Malformed),
            Refusal::UnknownKey => (StatusCode::NOT_FOUND, Reason::UnknownKey),
            Refusal::VersionNotSupported { .. } => {
                (StatusCode::BAD_REQUEST, Reason::UnsupportedVersion)
            }
            Refusal::NotAuthenticated => (StatusCode::UNAUTHORIZED, Reason::NotAuthenticated),
            Refusal::BadAuthentication | Refusal::NotFromBaker => {
                (StatusCode::FORBIDDEN, Reason::BadAuthentication)
            }
            Refusal::NoAuthorizedKeys => (StatusCode::FORBIDDEN, Reason::PlainHttp),
            Refusal::Disabled => (StatusCode::CONFLICT, Reason::Disabled),
            Refusal::ChainNotAllowed { .. } => (StatusCode::FORBIDDEN, Reason::ChainNotAllowed),
            Refusal::NoFirstLevel { .. } => (StatusCode::FORBIDDEN, Reason::NoFirstLevel),
            Refusal::TooManyChains { .. } => (StatusCode::FORBIDDEN, Reason::TooManyChains),
            Refusal::KindNotAllowed { .. } => (StatusCode::FORBIDDEN, Reason::KindNotAllowed),
            Refusal::CompanionKey => (StatusCode::FORBIDDEN, Reason::CompanionKey),
            Refusal::OperationNotAllowed { .. } | Refusal::SharedKey => {
                (StatusCode::FORBIDDEN, Reason::OperationNotAllowed)
            }
            Refusal::BallotNotAllowed { .. } => (StatusCode::FORBIDDEN, Reason::BallotNotAllowed),
            Refusal::FeeTooHigh { .. } => (StatusCode::FORBIDDEN, Reason::FeeTooHigh),
            Refusal::ForeignProof => (StatusCode::FORBIDDEN, Reason::ForeignProof),
            Refusal::NotBlsKey => (StatusCode::FORBIDDEN, Reason::NotBlsKey),
            Refusal::BelowFirstLevel { .. } => (StatusCode::CONFLICT, Reason::BelowFirstLevel),
            Refusal::BelowWatermark { .. } => (StatusCode::CONFLICT, Reason::BelowWatermark),
            Refusal::Overtaken { .. } => (StatusCode::CONFLICT, Reason::Overtaken),
            Refusal::Conflict { .. } => (StatusCode::CONFLICT, Reason::Conflict),
            Refusal::OtherBaker { .. } | Refusal::WaitsForBaker { .. } => {
                (StatusCode::CONFLICT, Reason::OtherBaker)
            }
            Refusal::Closed { .. } => (StatusCode::CONFLICT, Reason::Closed),
            Refusal::TooFarAhead { .. } => (StatusCode::CONFLICT, Reason::TooFarAhead),
            Refusal::AboveHead { .. } => (StatusCode::CONFLICT, Reason::AboveHead),
            Refusal::BelowHead { .. } => (StatusCode::CONFLICT, Reason::BelowHead),
            Refusal::NeverGranted { .. } => (StatusCode::CONFLICT, Reason::NeverGranted),
            // Only operator commands are refused for these reasons.
            Refusal::Generation { .. }
            | Refusal::AlreadyEnrolled
            | Refusal::ImportIntoEnabled
            | Refusal::FirstLevelTooLow { .. }
            | Refusal::AlreadyHigher { .. }
            | Refusal::NoLevelAbove { .. }
            | Refusal::CompanionPolicy
            | Refusal::TooMany { .. }
            | Refusal::NodeRemoved { .. }
            | Refusal::UnknownNode { .. }
            | Refusal::ClusterSize { .. }
            | Refusal::FormatNotAgreed { .. } => (StatusCode::CONFLICT, Reason::CommandRefused),
        };

        ErrorDescription {
            status,
            reason,
            text: self.text(context),
        }
    }

    /// Explains the refusal and how to resolve it.
    ///
    /// Where octez-signer has an equivalent error, the text must start with the same words, because
    /// operators and their tools search for them.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the remaining refusals need nothing beyond their `Display` text"
    )]
    pub fn text(&self, context: RefusalContext<'_>) -> String {
        let key = self.key;
        let edit = EditCommand {
            key,
            policy: context.enrolled.map(|enrolled| &enrolled.policy),
        };
        let (chain, kind) = match self.consensus {
            Some((chain, kind, _)) => (chain.to_string(), kind.name()),
            None => ("this chain".to_owned(), "message"),
        };

        match &self.refusal {
            Refusal::Malformed { reason } => reason.clone(),
            Refusal::UnknownKey => format!(
                "no keys for the source contract {key}: it is not enrolled; see {UNKNOWN_KEY_MARKER} \
                 list`, or enroll it with `quorate key enroll`"
            ),
            Refusal::VersionNotSupported { version } => format!(
                "signature version {version} is not supported for {key}: tz4 needs version 2 or \
                 later; use an Octez release for protocol 023 or later"
            ),
            Refusal::NotAuthenticated => format!(
                "missing authentication signature field: key {key} accepts only requests signed by \
                 an authorized key; the baker's wallet must contain one of the keys listed by `GET \
                 /authorized_keys`"
            ),
            Refusal::BadAuthentication => format!(
                "invalid authentication signature: this request was not signed by an authorized \
                 key of {key}; to authorize the client's key, run {}",
                edit.add_authorized_key()
            ),
            Refusal::NotFromBaker => format!(
                "invalid authentication signature: key {key} is a threshold key and accepts only \
                 the authorized keys that each node trusts locally; run `quorate key check`"
            ),
            Refusal::SharedKey => format!(
                "not allowed: key {key} is a threshold key and signs only blocks, preattestations \
                 and attestations; sign operations with your manager key"
            ),
            Refusal::NoAuthorizedKeys => format!(
                "key {key} has no authorized keys, so it is not served over plain HTTP; add \
                 one with {}, or configure `[signer.tls]`",
                edit.add_authorized_key()
            ),
            Refusal::Disabled => format!(
                "key {key} is disabled; run `quorate key enable {key}` to sign with it again, but \
                 only if no other signer has it"
            ),
            Refusal::ChainNotAllowed { chain } => format!(
                "chain {chain} not allowed for key {key}; to allow it, choose a level above any \
                 that the key has signed on that chain and run {}",
                edit.allow_chain(*chain)
            ),
            Refusal::NoFirstLevel { chain } => format!(
                "chain {chain} not allowed for key {key}: it has no first level; set the first \
                 level that the key may sign with {}",
                edit.allow_chain(*chain)
            ),
            Refusal::TooManyChains { limit } => format!(
                "chain not allowed for key {key}: it already has watermarks on the maximum of \
                 {limit} chains; list the chains that it needs with {}",
                edit.with_options("--chain CHAIN=LEVEL")
            ),
            Refusal::KindNotAllowed { kind } => {
                let magic_byte = match kind {
                    Kind::Block => "0x11",
                    Kind::Preattestation => "0x12",
                    Kind::Attestation => "0x13",
                };
                format!(
                    "magic byte {magic_byte} not allowed: key {key} may not sign {kind}s; \
                     allow it with {}",
                    edit.allow_kind(*kind)
                )
            }
            Refusal::CompanionKey => format!(
                "not allowed: {key} is a companion key and signs only tz4 attestations; change \
                 its role with {}",
                edit.with_options("--role consensus")
            ),
            Refusal::OperationNotAllowed { name } => format!(
                "magic byte 0x03 not allowed: key {key} may not sign {name} operations; {}",
                advise_on_operation(*name, &edit)
            ),
            Refusal::FeeTooHigh { .. } => format!(
                "fee not allowed for key {key}: {}; use a lower fee",
                self.refusal
            ),
            Refusal::ForeignProof => format!(
                "Request to prove possession is not allowed: key {key} proves possession only of \
                 itself, because a proof for another public key can get a baker slashed. A \
                 multisig account needs a separate key that never bakes anywhere; see {}",
                manual::section("signing-policies", "BLS multisig accounts")
            ),
            Refusal::BallotNotAllowed { ballot } => format!(
                "magic byte 0x03 not allowed: key {key} may not cast a {ballot} ballot; allow \
                 it with {}",
                edit.allow_ballot(*ballot)
            ),
            Refusal::NotBlsKey => {
                format!("Request to prove possession is not allowed: key {key} is not a BLS key")
            }
            Refusal::BelowFirstLevel {
                requested,
                first_level,
            } => format!(
                "{kind} level {} below high watermark {first_level}: key {key} starts signing on \
                 {chain} at level {first_level}, because another signer may have signed earlier \
                 levels; make sure that the other signer has stopped, and wait until the chain \
                 reaches that level",
                requested.level
            ),
            Refusal::BelowWatermark {
                requested,
                watermark,
            } => format!(
                "{} for key {key} on {chain}; either another baker is using this key, this baker \
                 is behind, or the watermark was raised too far",
                not_above(kind, *requested, *watermark)
            ),
            Refusal::Overtaken {
                requested,
                watermark,
            } => format!(
                "{} for key {key} on {chain}: a later message was granted while this one was \
                 being signed",
                not_above(kind, *requested, *watermark)
            ),
            Refusal::Conflict {
                level_round: LevelRound { level, round },
            } => format!(
                "{kind} level {level} and round {round} already signed with different data for key \
                 {key} on {chain}; {}",
                explain_conflict(context)
            ),
            Refusal::OtherBaker {
                level_round: LevelRound { level, round },
                is_same_round: true,
            } => format!(
                "{kind} level {level} and round {round} of key {key} went to your other baker; no \
                 action is needed"
            ),
            Refusal::OtherBaker {
                level_round: LevelRound { level, round },
                is_same_round: false,
            } => format!(
                "{kind} level {level} and round {round} of key {key} is too late: your other baker \
                 is already at a later round or level; if this keeps happening, check this baker's \
                 octez-node"
            ),
            Refusal::WaitsForBaker {
                level_round: LevelRound { level, round },
                baker,
            } => format!(
                "{kind} level {level} and round {round} of key {key} waits for baker {baker} to \
                 request it too, because that baker may be locked on another payload. Remove that \
                 baker only if it cannot be restarted and the chain is stalled, using {}",
                edit.remove_authorized_key(*baker)
            ),
            Refusal::Closed { level_round } => format!(
                "{} for key {key} on {chain}: this level and round are closed because another \
                 signer may have signed them; see `quorate key list`",
                not_above(kind, *level_round, *level_round)
            ),
            Refusal::TooFarAhead {
                requested,
                watermark,
                limit,
            } => format!(
                "{kind} level {} too far above high watermark {watermark} for key {key} on \
                 {chain}: the watermark can advance by at most {limit} levels at a time; if the \
                 chain has really reached this level, see `quorate watermarks raise --help`",
                requested.level
            ),
            Refusal::AboveHead { requested, head } => format!(
                "{kind} level {} is far above the head of {chain} (level {head}), so key {key} \
                 will not sign it; check your baker and the `octez_node` setting in node.toml",
                requested.level
            ),
            Refusal::BelowHead { requested, head } => format!(
                "{kind} level {} is too far below the head of {chain} (level {head}), so key {key} \
                 will not sign it; either this baker is behind, or the `octez_node` in node.toml \
                 reports a wrong head",
                requested.level
            ),
            _ => format!("key {key}: {}", self.refusal),
        }
    }
}

/// Says how to allow an operation, with as much caution as its cost calls for. The request may be
/// an attacker's, so a permission that can cost everything never comes as a command to copy.
fn advise_on_operation(name: OperationName, edit: &EditCommand<'_>) -> String {
    let Risk { cost, abuse } = Permission::Operation(name).risk();
    match cost {
        Cost::Nothing | Cost::Rewards => format!("allow it with {}", edit.allow_operation(name)),
        Cost::Fees => format!(
            "if you sent this request, allow it with {}, and revoke it afterward with \
             `--remove-operation`, because an attacker could {abuse}",
            edit.allow_operation(name)
        ),
        Cost::FundsAndStake => format!(
            "with that permission, an attacker could {abuse}. If you sent this request, read {} \
             before you use `quorate key edit`",
            manual::section("signing-policies", "What a permission can cost")
        ),
    }
}

/// Lists the likely causes of two different messages for the same level and round.
fn explain_conflict(context: RefusalContext<'_>) -> String {
    let causes = if context.is_threshold_key {
        "either another baker is using this key, or this baker has lost its state files. Because \
         this is a threshold key, a single compromised node could now double sign; run `quorate \
         check`"
    } else {
        "either another baker is using this key, or this baker restarted and built a new message"
    };

    if context.client.is_known() {
        format!("{causes}. This request came from {}", context.client)
    } else {
        causes.to_owned()
    }
}

/// Returns octez-signer's text for a message at or below the high watermark.
fn not_above(kind: &str, requested: LevelRound, watermark: LevelRound) -> String {
    if requested.level < watermark.level {
        return format!(
            "{kind} level {} below high watermark {}",
            requested.level, watermark.level
        );
    }
    format!(
        "{kind} level {} and round {} not above high watermark ({},{})",
        requested.level, requested.round, watermark.level, watermark.round
    )
}
