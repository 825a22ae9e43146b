//! Fixtures: the facts of a healthy cluster, and helpers that introduce common failures.

use rules::NodeId;
use rules::health::Power;
use rules::member::Fingerprint;
use rules::state::{Chains, KeyRole, NodeStatus, Policy, SignatureMode};
use status::{
    Allowances, Attribution, BakerFacts, BakerLink, ChainFacts, Cycle, Delegate, DelegateKey,
    Facts, KeyFacts, LostBlocks, MissFacts, NodeDiagnostics, NodeFacts, NodeReport, Reason,
    RejectedRequest, RejectionStats, Role, SigningLatency,
};
use tezos::{ChainId, Digest, Kind, Level, PublicKeyHash};

pub(crate) const HEAD: u32 = 15_300_910;

const AUTHORIZED_KEY: &str = "edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9";

pub(crate) fn level(number: u32) -> Level {
    Level::new(number).unwrap()
}

pub(crate) fn hash(number: u32) -> PublicKeyHash {
    let mut bytes = [0; PublicKeyHash::LEN];
    bytes[1..].copy_from_slice(&Digest::of(&number.to_be_bytes()).0[..20]);
    PublicKeyHash::from_bytes(&bytes).unwrap()
}

/// Returns the active consensus key of the baker with the number 5000 higher.
pub(crate) fn key(number: u32) -> KeyFacts {
    let policy = Policy {
        role: KeyRole::Consensus,
        signatures: SignatureMode::Deterministic,
        kinds: Kind::ALL.iter().copied().collect(),
        operations: [].into(),
        ballots: [].into(),
        chains: Chains::Listed([(ChainId::MAINNET, level(1))].into()),
        authorized_keys: vec![AUTHORIZED_KEY.parse().unwrap()],
    };
    KeyFacts {
        hash: hash(number),
        enabled: true,
        policy,
        generation: 1,
        enrollment_age_s: 1_000_000,
        chain: Some(ChainId::MAINNET),
        first_level: None,
        has_watermarks: true,
        last_signed: [
            (Kind::Attestation, (level(HEAD), 2)),
            (Kind::Block, (level(HEAD - 9), 56)),
        ]
        .into(),
        signed_on_chain: None,
        attested_levels: (HEAD - 200..=HEAD)
            .filter(|level| level % 17 != 3)
            .map(level)
            .collect(),
        baked_levels: vec![level(HEAD - 9)],
        last_level_by_baker: [].into(),
        attestations: 9812,
        blocks: 2,
        blocks_due: Some(2),
        has_incomplete_counts: false,
        lost_blocks: None,
        other_signer: None,
        has_records: true,
        baker: Some(BakerLink::Confirmed(hash(5000 + number))),
        has_baker_left: false,
        is_presumed_retired: false,
        is_baker_ready: true,
    }
}

/// Adds a healthy baker with one key.
pub(crate) fn add_baker(facts: &mut Facts, number: u32) -> &mut BakerFacts {
    let address = hash(5000 + number);
    let baker = BakerFacts {
        registration: Delegate {
            address,
            keys: vec![DelegateKey {
                hash: hash(number),
                role: KeyRole::Consensus,
                pending: None,
            }],
            is_deactivated: false,
        },
        keys_error: None,
        denunciations: 0,
        signer: Some(hash(number)),
        misses: MissFacts {
            count: Some(3),
            check_age_s: Some(2),
            last_age_s: Some(5000),
            ..MissFacts::default()
        },
        has_lost_miss_count: false,
        is_dal_stalled: false,
        allowances: Allowances::default(),
        has_no_rights: false,
        low_baking_power: None,
        overdue_nonce: None,
    };
    facts.enrolled.insert(hash(number), key(number));
    facts.bakers.entry(address).insert_entry(baker).into_mut()
}

pub(crate) fn healthy(size: u8) -> Facts {
    let node = |(number, name): (u8, &str)| {
        let settings = [
            ("[times]", "{}"),
            ("heartbeat_url", "1234"),
            ("octez_node", "mainnet"),
        ];
        let diagnostics = NodeDiagnostics {
            health_checks: [([10, 0, 0, 10].into(), 500)].into(),
            settings: settings
                .map(|(name, mark)| (name.to_owned(), mark.to_owned()))
                .into(),
            signing_latency: SigningLatency {
                signed: 400,
                total_us: 8_400_000,
                slowest_us: 140_000,
            },
            fsync_us: Some(400 * u64::from(number)),
            round_trips_ms: (1..=5)
                .map(|other| (NodeId(other), 9 * other * u64::from(number)))
                .collect(),
            ..NodeDiagnostics::default()
        };
        NodeReport {
            id: NodeId(number.into()),
            name: name.to_owned(),
            address: format!("10.0.0.{number}:7101").parse().unwrap(),
            fingerprint: Fingerprint([number; 32]),
            role: if number == 1 {
                Role::Leader
            } else {
                Role::Follower
            },
            status: NodeStatus::Voter,
            votes: true,
            version: Some("0.7.0".parse().unwrap()),
            applied: Some(572),
            boot: Some(1),
            hello_ms: (number != 2).then_some(120),
            untrusted_because: None,
            error: None,
            unreachable_reason: None,
            damaged: false,
            can_sign: [(hash(0), true)].into(),
            drill_age_s: None,
            device_keys: [].into(),
            votes_only: false,
            votes_only_known: true,
            role_undecided: false,
            drill_failed: false,
            draining: false,
            power: Power::Unknown,
            formats: vec![1, 2],
            facts: NodeFacts {
                diagnostics,
                ..NodeFacts::default()
            },
        }
    };
    let chain = ChainFacts {
        id: ChainId::MAINNET,
        head: (level(HEAD), 2),
        cycle: Some(Cycle {
            number: 1375,
            first_level: HEAD - 13_200,
            length: None,
        }),
        upcoming_protocol: None,
    };
    let mut facts = Facts {
        version: "0.7.0".to_owned(),
        cluster_id: Some("c1".to_owned()),
        me: Some(NodeId(2)),
        member: "10.0.0.2:7101#0202".to_owned(),
        leader: Some(NodeId(1)),
        term: 4,
        nodes: (1..=size)
            .zip(["berlin", "paris", "ohio", "tokyo", "lima"])
            .map(node)
            .collect(),
        fault_tolerance: Some((size / 2).into()),
        backup_age_s: Some(10_800),
        chain: Some(chain),
        minute_ms: 60_000,
        page_url: Some("http://10.0.0.2:7201/".to_owned()),
        log_format: Some(2),
        connect_command: Some("quorate connect 10.0.0.1".to_owned()),
        ..Facts::default()
    };
    add_baker(&mut facts, 0);
    facts
}

pub(crate) fn the_chain(facts: &mut Facts) -> &mut ChainFacts {
    facts.chain.as_mut().unwrap()
}

pub(crate) fn the_baker(facts: &mut Facts) -> &mut BakerFacts {
    facts.bakers.get_mut(&hash(5000)).unwrap()
}

pub(crate) fn the_misses(facts: &mut Facts) -> &mut MissFacts {
    &mut the_baker(facts).misses
}

pub(crate) fn the_key(facts: &mut Facts) -> &mut KeyFacts {
    facts.enrolled.get_mut(&hash(0)).unwrap()
}

/// Reduces the fault tolerance by one, and returns the node that is to blame.
pub(crate) fn degraded(facts: &mut Facts, id: usize) -> &mut NodeReport {
    facts.fault_tolerance = facts.fault_tolerance.and_then(|count| count.checked_sub(1));
    facts.leader = facts.leader.filter(|_| facts.fault_tolerance.is_some());
    &mut facts.nodes[id - 1]
}

pub(crate) fn dead(facts: &mut Facts, id: usize) -> &mut NodeReport {
    let node = degraded(facts, id);
    node.role = Role::Unknown;
    node.hello_ms = Some(540_000);
    node
}

/// Sets the age of the last attestation. The chain counts the later ones as missed.
pub(crate) fn silent(facts: &mut Facts, seconds: u32) {
    let key = the_key(facts);
    let last = level(HEAD - seconds / 6);

    key.last_signed
        .insert(Kind::Attestation, (last, seconds.into()));
    key.attested_levels.retain(|level| *level <= last);

    let misses = the_misses(facts);
    misses.last_age_s = Some(30);
    misses
        .recent
        .record((last.get() + 1..HEAD).map(level), true);
}

/// Adds an outage of `length` levels that ended `depth` levels before the last attestation.
pub(crate) fn past_outage(facts: &mut Facts, length: u32, depth: u32) {
    let key = the_key(facts);
    let end = key.attested_levels.last().unwrap().get() - depth;
    let outage = end + 1 - length..=end;

    key.attested_levels
        .retain(|level| !outage.contains(&level.get()));

    let misses = the_misses(facts);
    misses.streak.count = length;
    // The chain monitor searches only the last few blocks for the missed levels.
    misses.recent.record(outage.rev().take(11).map(level), true);
}

/// Makes the key a small delegate's, which has had no rights since it attested `seconds` ago.
pub(crate) fn without_rights(facts: &mut Facts, seconds: u32) {
    let key = the_key(facts);
    let last = level(HEAD - seconds / 6);

    key.last_signed = [(Kind::Attestation, (last, seconds.into()))].into();
    key.attested_levels = vec![last];
    key.baked_levels.clear();
    the_misses(facts).recent.tracked_since = Some(level(1));
}

/// Records that the first node gave this reply to the last `count` attestations.
pub(crate) fn refuse<'a>(
    facts: &'a mut Facts,
    reason: Reason,
    count: u32,
    text: &str,
) -> &'a mut RejectionStats {
    let rejections = &mut facts.nodes[0].facts.diagnostics.rejections;
    rejections.push(RejectionStats {
        last: RejectedRequest {
            reason,
            kind: "attestation".to_owned(),
            key: Some(hash(0)),
            text: text.to_owned(),
            sender: "10.0.0.10".to_owned(),
            count: count.into(),
            age_s: 3,
        },
        requested_key: hash(0),
        generation: Some(1),
        kind: Some(Kind::Attestation),
        in_a_row: count.into(),
        levels: (HEAD + 1 - count..=HEAD).map(level).collect(),
        attribution: Attribution::Accepted,
        spending_attempt: None,
        streak_age_s: 0,
    });
    rejections.last_mut().unwrap()
}

/// Gives a key two bakers, the second of which lags by `behind` levels.
pub(crate) fn two_bakers(key: &mut KeyFacts, behind: u32) {
    let texts = [
        "edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9",
        "edpkuTXkJDGcFd5nh6VvMz8phXxU3Bi7h6hqgywNFi1vZTfQNnS1RV",
    ];
    key.policy.authorized_keys = texts.map(|text| text.parse().unwrap()).into();
    key.last_level_by_baker = key
        .policy
        .authorized_keys
        .iter()
        .map(|client| client.hash())
        .zip([HEAD, HEAD - behind].map(level))
        .collect();
}

/// Records that the key signed its last `count` blocks, and lost them `age_s` seconds ago.
pub(crate) fn lose_blocks(key: &mut KeyFacts, count: u32, age_s: u64) {
    key.baked_levels = (HEAD - 9 - count..HEAD - 9).map(level).collect();

    let mut lost = LostBlocks::default();
    for level in &key.baked_levels {
        lost.record_loss(*level);
    }
    key.lost_blocks = Some((lost, age_s));
}

/// Records what the baker's other signer has missed in each of the last minutes.
pub(crate) fn miss_elsewhere(facts: &mut Facts, minutes: &[u32]) {
    for missed in minutes {
        the_misses(facts).streak.record_minute(*missed, None);
    }
}
