//! The expected HTTP response for each refusal and failure.

use rules::NodeId;

use super::*;

/// A reply, followed by its expected HTTP status and reason label. Its message is in
/// `messages.txt`.
type Row = (Reply, u16, &'static str);

pub(crate) fn rows() -> Vec<Row> {
    [
        by_policy(),
        by_rules(),
        by_watermark(),
        by_bakers(),
        failures(),
    ]
    .concat()
}

fn by_bakers() -> Vec<Row> {
    let row = |is_same_round| {
        let refusal = Refusal::OtherBaker {
            level_round: at(10, 0),
            is_same_round,
        };
        (refused(refusal), 409, "other_baker")
    };
    vec![row(true), row(false)]
}

fn by_policy() -> Vec<Row> {
    vec![
        (
            refused(Refusal::Malformed {
                reason: "unknown layout".to_owned(),
            }),
            400,
            "malformed",
        ),
        (refused(Refusal::UnknownKey), 404, "unknown_key"),
        (refused(Refusal::NotAuthenticated), 401, "not_authenticated"),
        (
            refused(Refusal::BadAuthentication),
            403,
            "bad_authentication",
        ),
        (refused(Refusal::NoAuthorizedKeys), 403, "plain_http"),
        (
            refused(Refusal::VersionNotSupported { version: 1 }),
            400,
            "unsupported_version",
        ),
        (refused(Refusal::CompanionKey), 403, "companion_key"),
        (
            refused(Refusal::NoFirstLevel { chain: mainnet() }),
            403,
            "no_first_level",
        ),
    ]
}

fn by_rules() -> Vec<Row> {
    vec![
        (refused(Refusal::Disabled), 409, "disabled"),
        (
            refused(Refusal::ChainNotAllowed { chain: mainnet() }),
            403,
            "chain_not_allowed",
        ),
        (
            refused(Refusal::TooManyChains { limit: 4096 }),
            403,
            "too_many_chains",
        ),
        (
            refused(Refusal::KindNotAllowed { kind: Kind::Block }),
            403,
            "kind_not_allowed",
        ),
        (
            refused(Refusal::KindNotAllowed {
                kind: Kind::Preattestation,
            }),
            403,
            "kind_not_allowed",
        ),
        (
            refused(Refusal::KindNotAllowed {
                kind: Kind::Attestation,
            }),
            403,
            "kind_not_allowed",
        ),
        (
            refused(Refusal::OperationNotAllowed {
                name: OperationName::DrainDelegate,
            }),
            403,
            "operation_not_allowed",
        ),
        (
            refused(Refusal::BallotNotAllowed {
                ballot: Ballot::Yay,
            }),
            403,
            "ballot_not_allowed",
        ),
        (refused(Refusal::NotBlsKey), 403, "not_bls_key"),
        (refused(Refusal::ForeignProof), 403, "foreign_proof"),
        (
            refused(Refusal::FeeTooHigh {
                total: tezos::Mutez(2_500_000),
            }),
            403,
            "fee_too_high",
        ),
    ]
}

fn by_watermark() -> Vec<Row> {
    vec![
        (
            refused(Refusal::BelowFirstLevel {
                requested: at(10, 0),
                first_level: Level::new(12).unwrap(),
            }),
            409,
            "below_first_level",
        ),
        (
            refused(Refusal::BelowWatermark {
                requested: at(10, 0),
                watermark: at(12, 3),
            }),
            409,
            "below_watermark",
        ),
        (
            refused(Refusal::BelowWatermark {
                requested: at(10, 0),
                watermark: at(10, 1),
            }),
            409,
            "below_watermark",
        ),
        (
            refused(Refusal::Overtaken {
                requested: at(10, 0),
                watermark: at(11, 0),
            }),
            409,
            "overtaken",
        ),
        (
            refused(Refusal::Conflict {
                level_round: at(10, 0),
            }),
            409,
            "conflict",
        ),
        (
            refused(Refusal::Closed {
                level_round: at(10, 0),
            }),
            409,
            "closed",
        ),
        (
            refused(Refusal::TooFarAhead {
                requested: at(9000, 0),
                watermark: Level::new(10).unwrap(),
                limit: 1000,
            }),
            409,
            "too_far_ahead",
        ),
        (refused(Refusal::SharedKey), 403, "operation_not_allowed"),
        (refused(Refusal::NotFromBaker), 403, "bad_authentication"),
        (
            refused(Refusal::AboveHead {
                requested: at(900, 0),
                head: Level::new(500).unwrap(),
            }),
            409,
            "above_head",
        ),
        (
            refused(Refusal::BelowHead {
                requested: at(497, 0),
                head: Level::new(500).unwrap(),
            }),
            409,
            "below_head",
        ),
        (
            refused(Refusal::NeverGranted {
                level_round: at(10, 0),
            }),
            409,
            "never_granted",
        ),
    ]
}

fn failures() -> Vec<Row> {
    vec![
        (
            Failed::NoLeader { waited_ms: 1200 }.into(),
            502,
            "no_leader",
        ),
        (Failed::NoLeader { waited_ms: 0 }.into(), 502, "no_leader"),
        (
            Failed::NotLeader {
                leader: Some(NodeId(2)),
            }
            .into(),
            502,
            "not_leader",
        ),
        (Failed::NotLeader { leader: None }.into(), 502, "not_leader"),
        (
            Failed::StatesDiffer {
                node: NodeId(3),
                entry: 9,
            }
            .into(),
            502,
            "states_differ",
        ),
        (Failed::TimedOut.into(), 502, "timeout"),
        (
            Failed::Stopped {
                reason: "the log could not be fsynced".to_owned(),
            }
            .into(),
            502,
            "stopped",
        ),
        (cannot_sign("no secret key", false), 500, "cannot_sign"),
        (cannot_sign("the token is gone", true), 502, "cannot_sign"),
        (
            Failed::Overloaded(AdmissionError {
                limit: 64,
                is_per_key: true,
            })
            .into(),
            502,
            "overloaded",
        ),
        (
            Failed::Overloaded(AdmissionError {
                limit: 256,
                is_per_key: false,
            })
            .into(),
            502,
            "overloaded",
        ),
        (
            Failed::Internal {
                place: "the sign path".to_owned(),
            }
            .into(),
            500,
            "internal_error",
        ),
    ]
}

fn cannot_sign(reason: &str, is_transient: bool) -> Reply {
    Failed::CannotSign {
        key: key(),
        node: NodeId(3),
        reason: reason.to_owned(),
        is_transient,
    }
    .into()
}
