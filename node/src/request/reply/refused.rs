//! Refusals: the status, label and text of each.

use hyper::StatusCode;
use rules::command::Refusal;
use serde::{Deserialize, Serialize};
use status::Reason;
use tezos::{ChainId, Kind, LevelRound, PublicKeyHash};

use super::Known;
use super::edit_command::EditCommand;

/// Every version has this in its reply for an unknown key. Commands recognize Quorate by it, through any load balancer.
pub const UNKNOWN_KEY_MARK: &str = "`quorate key";

/// A decision not to sign, and the request that it is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// The key that was to sign.
    pub key: PublicKeyHash,
    /// What it was to sign, if that is a consensus message.
    pub consensus: Option<(ChainId, Kind, LevelRound)>,
    /// The reason.
    pub refusal: Refusal,
}

impl Refused {
    /// Returns the status, the label for logs and metrics, and the text for the baker's log.
    ///
    /// Octez does not repeat a request after any of these statuses.
    pub(super) fn describe(&self, known: Known<'_>) -> (StatusCode, Reason, String) {
        let (status, label) = match &self.refusal {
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
            Refusal::NeverGranted { .. } => (StatusCode::CONFLICT, Reason::NeverGranted),
            // Only commands of operators are refused for these reasons.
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
        (status, label, self.text(known))
    }

    /// Returns the text. It starts with octez-signer's own words if it has some, since bakers look for them.
    #[expect(
        clippy::too_many_lines,
        clippy::wildcard_enum_match_arm,
        reason = "one row for each refusal that says more than its own text"
    )]
    pub fn text(&self, known: Known<'_>) -> String {
        let key = self.key;
        let edit = EditCommand {
            key,
            enrolled: known.enrolled,
        };
        let (chain, kind) = self.consensus.map_or_else(
            || ("this chain".to_owned(), "message"),
            |(chain, kind, _)| (chain.to_string(), kind.name()),
        );
        match &self.refusal {
            Refusal::Malformed { reason } => reason.clone(),
            Refusal::UnknownKey => format!(
                "no keys for the source contract {key}: it is not enrolled; see {UNKNOWN_KEY_MARK} \
                 list`, or enroll it with `quorate key enroll`"
            ),
            Refusal::VersionNotSupported { version } => format!(
                "signature version {version} is not supported for {key}: tz4 needs version 2 or 3; {}",
                match version {
                    0 | 1 => "use an Octez release for protocol 023 or later",
                    2.. => "install a newer version of Quorate",
                }
            ),
            Refusal::NotAuthenticated if known.proves => format!(
                "missing authentication signature field: octez-client sends none for a proof of possession. Run \
                 `quorate key prove-possession {key}` on a node, and pass its output to octez-client with \
                 --consensus-key-pop or --companion-key-pop"
            ),
            Refusal::NotAuthenticated => format!(
                "missing authentication signature field: key {key} accepts only requests \
                 signed by an authorized key; import one that `GET /authorized_keys` lists \
                 into the baker's wallet"
            ),
            Refusal::BadAuthentication => format!(
                "invalid authentication signature: not by an authorized key of {key}, or not \
                 for this message; add a key with {}",
                edit.authorized_key()
            ),
            Refusal::NotFromBaker => format!(
                "invalid authentication signature: key {key} is shared, and signs only for the keys that each \
                 node trusts; run `quorate key check`"
            ),
            Refusal::SharedKey => format!(
                "not allowed: key {key} is shared, and signs only blocks, preattestations and attestations; sign \
                 operations with your manager key"
            ),
            Refusal::NoAuthorizedKeys => format!(
                "key {key} has no authorized keys, so it is not served over plain HTTP; add \
                 one with {}, or configure `[signer.tls]`",
                edit.authorized_key()
            ),
            Refusal::Disabled => format!(
                "key {key} is disabled; run `quorate key enable {key}` to sign with it again"
            ),
            Refusal::ChainNotAllowed { chain } => format!(
                "chain {chain} not allowed for key {key}; allow it, from a level above all that were \
                 signed there, with {}",
                edit.chain(*chain)
            ),
            Refusal::NoFirstLevel { chain } => format!(
                "chain {chain} not allowed for key {key}: it has no first level; set the first \
                 level that the key may sign with {}",
                edit.chain(*chain)
            ),
            Refusal::TooManyChains { limit } => format!(
                "chain not allowed for key {key}: it has watermarks on {limit} chains already, \
                 the maximum; list the chains that it needs with {}",
                edit.with("--chain CHAIN=LEVEL")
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
                    edit.kind(*kind)
                )
            }
            Refusal::CompanionKey => format!(
                "not allowed: {key} is a companion key and signs only tz4 attestations; change \
                 its role with {}",
                edit.with("--role consensus")
            ),
            Refusal::OperationNotAllowed { name } => format!(
                "magic byte 0x03 not allowed: key {key} may not sign {name} operations; allow \
                 it with {}",
                edit.operation(*name)
            ),
            Refusal::BallotNotAllowed { ballot } => format!(
                "magic byte 0x03 not allowed: key {key} may not cast a {ballot} ballot; allow \
                 it with {}",
                edit.ballot(*ballot)
            ),
            Refusal::NotBlsKey => {
                format!("Request to prove possession is not allowed: key {key} is not a BLS key")
            }
            Refusal::BelowFirstLevel {
                requested,
                first_level,
            } => format!(
                "{kind} level {} below high watermark {first_level}: key {key} signs on {chain} from \
                 level {first_level} on, since another signer may have signed below; wait for that level",
                requested.level
            ),
            Refusal::BelowWatermark {
                requested,
                watermark,
            } => format!(
                "{} for key {key} on {chain}; another baker uses this key, or this baker is \
                 behind",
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
            Refusal::Conflict { level_round } => format!(
                "{kind} level {} and round {} already signed with different data for key {key} \
                 on {chain}; another baker uses this key, or this one {}{}",
                level_round.level,
                level_round.round,
                match known.is_shared {
                    true =>
                        "has lost its files. With a shared key, one hacked node can now sign both; see `quorate check`",
                    false => "restarted and built a new message",
                },
                match known.client.is_known() {
                    true => format!(". This request came from {}", known.client),
                    false => String::new(),
                }
            ),
            Refusal::OtherBaker {
                level_round: LevelRound { level, round },
                is_same_round,
            } => format!(
                "{kind} level {level} and round {round} of key {key} {}",
                match is_same_round {
                    true => "went to your other baker; nothing to do",
                    false =>
                        "is too late: your other baker is further; if this repeats, check this baker's octez-node",
                }
            ),
            Refusal::WaitsForBaker {
                level_round: LevelRound { level, round },
                baker,
            } => format!(
                "{kind} level {level} and round {round} of key {key} waits for baker {baker}, which may be locked, \
                 and gets it if it asks too. Only if that one cannot be started and the chain stands still, remove it with {}",
                edit.without_baker(*baker)
            ),
            Refusal::Closed { level_round } => format!(
                "{} for key {key} on {chain}: this level and round are closed, another signer \
                 may have signed there; see `quorate key list`",
                not_above(kind, *level_round, *level_round)
            ),
            Refusal::TooFarAhead {
                requested,
                watermark,
                limit,
            } => format!(
                "{kind} level {} too far above high watermark {watermark} for key {key} on {chain}: \
                 at most {limit} levels at a time; if the chain really is there, see `quorate \
                 watermarks raise --help`",
                requested.level
            ),
            Refusal::AboveHead { requested, head } => format!(
                "{kind} level {} is far above the head of {chain}, {head}, so key {key} does not sign it; check \
                 your baker, and `octez_node` in node.toml",
                requested.level
            ),
            _ => format!("key {key}: {}", self.refusal),
        }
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
