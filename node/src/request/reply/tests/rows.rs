//! The expected HTTP response for each refusal and failure.

use rules::NodeId;

use super::*;

/// A reply, followed by its expected HTTP status, reason label and message.
type Row = (Reply, u16, &'static str, &'static str);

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
    let row = |is_same_round, text| {
        (
            refused(Refusal::OtherBaker {
                level_round: at(10, 0),
                is_same_round,
            }),
            409,
            "other_baker",
            text,
        )
    };
    vec![
        row(
            true,
            "attestation level 10 and round 0 of key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb went to \
             your other baker; no action is needed",
        ),
        row(
            false,
            "attestation level 10 and round 0 of key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb is too \
             late: your other baker is already at a later round or level; if this keeps happening, \
             check this baker's octez-node",
        ),
    ]
}

fn by_policy() -> Vec<Row> {
    vec![
        (
            refused(Refusal::Malformed {
                reason: "unknown layout".to_owned(),
            }),
            400,
            "malformed",
            "unknown layout",
        ),
        (
            refused(Refusal::UnknownKey),
            404,
            "unknown_key",
            "no keys for the source contract tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb: it is not \
             enrolled; see `quorate key list`, or enroll it with `quorate key enroll`",
        ),
        (
            refused(Refusal::NotAuthenticated),
            401,
            "not_authenticated",
            "missing authentication signature field: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb \
             accepts only requests signed by an authorized key; the baker's wallet must contain \
             one of the keys listed by `GET /authorized_keys`",
        ),
        (
            refused(Refusal::BadAuthentication),
            403,
            "bad_authentication",
            "invalid authentication signature: this request was not signed by an authorized key of \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb; to authorize the client's key, run `quorate key \
             edit tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb --help`",
        ),
        (
            refused(Refusal::NoAuthorizedKeys),
            403,
            "plain_http",
            "key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb has no authorized keys, so it is not served \
             over plain HTTP; add one with `quorate key edit tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb \
             --help`, or configure `[signer.tls]`",
        ),
        (
            refused(Refusal::VersionNotSupported { version: 1 }),
            400,
            "unsupported_version",
            "signature version 1 is not supported for tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb: tz4 \
             needs version 2 or later; use an Octez release for protocol 023 or later",
        ),
        (
            refused(Refusal::CompanionKey),
            403,
            "companion_key",
            "not allowed: tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb is a companion key and signs only \
             tz4 attestations; change its role with `quorate key edit \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb --help`",
        ),
        (
            refused(Refusal::NoFirstLevel { chain: mainnet() }),
            403,
            "no_first_level",
            "chain NetXdQprcVkpaWU not allowed for key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb: it \
             has no first level; set the first level that the key may sign with `quorate key edit \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb --help`",
        ),
    ]
}

fn by_rules() -> Vec<Row> {
    vec![
        (
            refused(Refusal::Disabled),
            409,
            "disabled",
            "key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb is disabled; run `quorate key enable \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb` to sign with it again",
        ),
        (
            refused(Refusal::ChainNotAllowed { chain: mainnet() }),
            403,
            "chain_not_allowed",
            "chain NetXdQprcVkpaWU not allowed for key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb; to \
             allow it, choose a level above any that the key has signed on that chain and run \
             `quorate key edit tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb --help`",
        ),
        (
            refused(Refusal::TooManyChains { limit: 4096 }),
            403,
            "too_many_chains",
            "chain not allowed for key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb: it already has \
             watermarks on the maximum of 4096 chains; list the chains that it needs with `quorate \
             key edit tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb --help`",
        ),
        (
            refused(Refusal::KindNotAllowed { kind: Kind::Block }),
            403,
            "kind_not_allowed",
            "magic byte 0x11 not allowed: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb may not sign \
             blocks; allow it with `quorate key edit tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb --help`",
        ),
        (
            refused(Refusal::KindNotAllowed {
                kind: Kind::Preattestation,
            }),
            403,
            "kind_not_allowed",
            "magic byte 0x12 not allowed: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb may not sign \
             preattestations; allow it with `quorate key edit tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb \
             --help`",
        ),
        (
            refused(Refusal::KindNotAllowed {
                kind: Kind::Attestation,
            }),
            403,
            "kind_not_allowed",
            "magic byte 0x13 not allowed: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb may not sign \
             attestations; allow it with `quorate key edit tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb \
             --help`",
        ),
        (
            refused(Refusal::OperationNotAllowed {
                name: OperationName::DrainDelegate,
            }),
            403,
            "operation_not_allowed",
            "magic byte 0x03 not allowed: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb may not sign \
             drain_delegate operations; allow it with `quorate key edit \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb --help`",
        ),
        (
            refused(Refusal::BallotNotAllowed {
                ballot: Ballot::Yay,
            }),
            403,
            "ballot_not_allowed",
            "magic byte 0x03 not allowed: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb may not cast a \
             yay ballot; allow it with `quorate key edit tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb \
             --help`",
        ),
        (
            refused(Refusal::NotBlsKey),
            403,
            "not_bls_key",
            "Request to prove possession is not allowed: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb \
             is not a BLS key",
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
            "attestation level 10 below high watermark 12: key \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb starts signing on NetXdQprcVkpaWU at level 12, \
             because another signer may have signed earlier levels; wait until the chain reaches \
             that level",
        ),
        (
            refused(Refusal::BelowWatermark {
                requested: at(10, 0),
                watermark: at(12, 3),
            }),
            409,
            "below_watermark",
            "attestation level 10 below high watermark 12 for key \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb on NetXdQprcVkpaWU; either another baker is \
             using this key, or this baker is behind",
        ),
        (
            refused(Refusal::BelowWatermark {
                requested: at(10, 0),
                watermark: at(10, 1),
            }),
            409,
            "below_watermark",
            "attestation level 10 and round 0 not above high watermark (10,1) for key \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb on NetXdQprcVkpaWU; either another baker is \
             using this key, or this baker is behind",
        ),
        (
            refused(Refusal::Overtaken {
                requested: at(10, 0),
                watermark: at(11, 0),
            }),
            409,
            "overtaken",
            "attestation level 10 below high watermark 11 for key \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb on NetXdQprcVkpaWU: a later message was granted \
             while this one was being signed",
        ),
        (
            refused(Refusal::Conflict {
                level_round: at(10, 0),
            }),
            409,
            "conflict",
            "attestation level 10 and round 0 already signed with different data for key \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb on NetXdQprcVkpaWU; either another baker is \
             using this key, or this baker restarted and built a new message",
        ),
        (
            refused(Refusal::Closed {
                level_round: at(10, 0),
            }),
            409,
            "closed",
            "attestation level 10 and round 0 not above high watermark (10,0) for key \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb on NetXdQprcVkpaWU: this level and round are \
             closed because another signer may have signed them; see `quorate key list`",
        ),
        (
            refused(Refusal::TooFarAhead {
                requested: at(9000, 0),
                watermark: Level::new(10).unwrap(),
                limit: 1000,
            }),
            409,
            "too_far_ahead",
            "attestation level 9000 too far above high watermark 10 for key \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb on NetXdQprcVkpaWU: the watermark can advance by \
             at most 1000 levels at a time; if the chain has really reached this level, see \
             `quorate watermarks raise --help`",
        ),
        (
            refused(Refusal::SharedKey),
            403,
            "operation_not_allowed",
            "not allowed: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb is a threshold key and signs \
             only blocks, preattestations and attestations; sign operations with your manager key",
        ),
        (
            refused(Refusal::NotFromBaker),
            403,
            "bad_authentication",
            "invalid authentication signature: key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb is a \
             threshold key and accepts only the authorized keys that each node trusts locally; run \
             `quorate key check`",
        ),
        (
            refused(Refusal::AboveHead {
                requested: at(900, 0),
                head: Level::new(500).unwrap(),
            }),
            409,
            "above_head",
            "attestation level 900 is far above the head of NetXdQprcVkpaWU (level 500), so key \
             tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb will not sign it; check your baker and the \
             `octez_node` setting in node.toml",
        ),
        (
            refused(Refusal::BelowHead {
                requested: at(497, 0),
                head: Level::new(500).unwrap(),
            }),
            409,
            "below_head",
            "attestation level 497 is too far below the head of NetXdQprcVkpaWU (level 500), so \
             key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb will not sign it; either this baker is \
             behind, or the `octez_node` in node.toml reports a wrong head",
        ),
        (
            refused(Refusal::NeverGranted {
                level_round: at(10, 0),
            }),
            409,
            "never_granted",
            "key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb: level 10 round 0 was never granted",
        ),
    ]
}

fn failures() -> Vec<Row> {
    vec![
        (
            Failed::NoLeader { waited_ms: 1200 }.into(),
            502,
            "no_leader",
            "no leader after 1200 ms; try again, and check the nodes with `quorate cluster status`",
        ),
        (
            Failed::NoLeader { waited_ms: 0 }.into(),
            502,
            "no_leader",
            "no leader; try again, and check the nodes with `quorate cluster status`",
        ),
        (
            Failed::NotLeader {
                leader: Some(NodeId(2)),
            }
            .into(),
            502,
            "not_leader",
            "node 2 is the leader, not this one; try again",
        ),
        (
            Failed::NotLeader { leader: None }.into(),
            502,
            "not_leader",
            "this node is not the leader, and no leader is known; try again",
        ),
        (
            Failed::StatesDiffer {
                node: NodeId(3),
                entry: 9,
            }
            .into(),
            502,
            "states_differ",
            "node 3 and the leader have different states at log entry 9; start the remaining nodes \
             so that a majority can determine which is correct",
        ),
        (
            Failed::TimedOut.into(),
            502,
            "timeout",
            "timed out waiting for a quorum or the keystore; the message may have been signed, but \
             it is safe to retry",
        ),
        (
            Failed::Stopped {
                reason: "the log could not be fsynced".to_owned(),
            }
            .into(),
            502,
            "stopped",
            "this node has stopped: the log could not be fsynced; use another node",
        ),
        (
            cannot_sign("no secret key", false),
            500,
            "cannot_sign",
            "node 3 is the leader but cannot sign with key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb: \
             no secret key; run `quorate key check`",
        ),
        (
            cannot_sign("the token is gone", true),
            502,
            "cannot_sign",
            "node 3 is the leader but cannot sign with key tz1VSUr8wwNhLAzempoch5d6hLRiTh8Cjcjb: \
             the token is gone; try again",
        ),
        (
            Failed::Overloaded(AdmissionError {
                limit: 64,
                is_per_key: true,
            })
            .into(),
            502,
            "overloaded",
            "overloaded: 64 requests for this key in progress; try again later",
        ),
        (
            Failed::Overloaded(AdmissionError {
                limit: 256,
                is_per_key: false,
            })
            .into(),
            502,
            "overloaded",
            "overloaded: 256 requests in progress; try again later",
        ),
        (
            Failed::Internal {
                place: "the sign path".to_owned(),
            }
            .into(),
            500,
            "internal_error",
            "internal error in the sign path; the message may have been signed, but it is safe to \
             retry",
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
