//! Checks each row of the decision table, and that two clusters never both keep signing.

use rules::command::Edit;
use rules::member::Member;
use rules::state::{HighWatermark, WatermarkState};
use rules::{ClusterId, NodeId};
use tezos::{Curve, Digest, SecretKey};

use super::*;

const CHAIN: ChainId = ChainId::MAINNET;
const OURS: u8 = 5;
const THEIRS: u8 = 6;

fn level(level: u32) -> Level {
    Level::new(level).unwrap()
}

fn member(node: u8) -> Member {
    Member {
        address: format!("10.0.0.{node}:7101").parse().unwrap(),
        fingerprint: Fingerprint([node; 32]),
    }
}

fn attestation(signed_level: u32, content: u8) -> Vec<u8> {
    let head = [&[0x13], &CHAIN.as_bytes()[..], &[0; 32], &[21, 0, 0]].concat();
    [
        &head,
        &signed_level.to_be_bytes()[..],
        &[0; 4],
        &[content; 32],
    ]
    .concat()
}

/// A single-node cluster. Its ID, its node key and the payloads that it signs derive from `number`.
#[derive(Clone)]
struct TestCluster<'a> {
    number: u8,
    secret: &'a SecretKey,
    state: State,
    last: Option<LastSigned>,
}

impl<'a> TestCluster<'a> {
    fn new(number: u8, secret: &'a SecretKey, first: u32) -> Self {
        let policy =
            Edit::default().into_new_policy(Chains::Listed([(CHAIN, level(first))].into()));
        let mut key = EnrolledKey::new(secret.public_key().clone(), policy, 0);
        key.enabled = true;

        let mut state = State::default();
        state.keys.insert(key.public_key.hash(), key);
        Self {
            number,
            secret,
            state,
            last: None,
        }
    }

    fn key(&mut self) -> &mut EnrolledKey {
        self.state.keys.values_mut().next().unwrap()
    }

    fn signed(mut self, signed_level: u32) -> Self {
        let bytes = attestation(signed_level, self.number);
        let watermark = HighWatermark {
            level_round: LevelRound::new(level(signed_level), Round::ZERO),
            state: WatermarkState::Granted {
                digest: Digest::of(&bytes),
                signature: None,
            },
            raised_at_s: 0,
        };
        self.key()
            .watermarks
            .insert((CHAIN, Kind::Attestation), watermark);

        let key = self.secret.public_key().hash();
        let signature = self.secret.sign(&bytes);
        self.last = Some(LastSigned {
            key,
            bytes,
            signature,
        });
        self
    }

    /// Records the other cluster as lost, with or without a fencing order for it.
    fn recovered(mut self, has_order: bool) -> Self {
        let node = LostNode {
            member: member(THEIRS),
            stopped: false,
        };
        let fencing_order = self
            .secret
            .sign(FencingOrder::new(ClusterId([THEIRS; 16])).bytes());
        let orders = has_order.then(|| (self.secret.public_key().hash(), fencing_order));
        let lost = LostCluster {
            nodes: [(NodeId(1), node)].into(),
            orders: FencingSignatures::from_iter(orders),
        };
        self.state
            .lost_clusters
            .insert(ClusterId([THEIRS; 16]), lost);
        self
    }

    fn local(&self) -> LocalCluster<'_> {
        let own_fingerprint = member(self.number).fingerprint;
        LocalCluster {
            cluster: Some(ClusterId([self.number; 16])),
            state: &self.state,
            own_fingerprint,
            members: [own_fingerprint].into(),
            trusted: [own_fingerprint].into(),
        }
    }

    fn announcement(&self) -> Announcement {
        let own = member(self.number);
        let mut claims = Claim::all(&self.state);
        claims[0].last_signed.clone_from(&self.last);

        let lost = self.state.lost_clusters.iter();
        Announcement {
            cluster: Some(ClusterId([self.number; 16])),
            address: own.address.clone(),
            reachable_quorum: [own.fingerprint].into(),
            members: [(NodeId(1), own)].into(),
            fenced_nodes: BTreeSet::new(),
            orders: lost.map(|(id, lost)| (*id, lost.orders.clone())).collect(),
            claims,
        }
    }

    fn verdict_on(&self, announcement: Announcement) -> Option<Verdict> {
        verdict_on(&self.local(), announcement)
    }
}

fn verdict_on(local: &LocalCluster<'_>, mut announcement: Announcement) -> Option<Verdict> {
    local.verify(
        announcement.members[&NodeId(1)].fingerprint,
        &mut announcement,
    );
    local.worst_verdict(
        announcement.members[&NodeId(1)].fingerprint,
        &announcement,
        &announcement.claims[0],
    )
}

fn secret() -> SecretKey {
    SecretKey::generate(Curve::Ed25519).unwrap()
}

#[test]
fn a_fencing_order_must_be_signed_by_an_enrolled_key_r12() {
    let key = secret();
    let other = secret();
    let lost = TestCluster::new(THEIRS, &key, 10);
    let announcement = |key| {
        TestCluster::new(OURS, key, 10)
            .recovered(true)
            .announcement()
    };

    assert!(lost.local().fencing_order(&announcement(&key)).is_some());
    assert!(lost.local().fencing_order(&announcement(&other)).is_none());
    assert!(
        TestCluster::new(7, &key, 10)
            .local()
            .fencing_order(&announcement(&key))
            .is_none()
    );
}

#[test]
fn a_fenced_nodes_report_blocks_signing_until_it_is_committed_r12() {
    let key = secret();
    let mut ours = TestCluster::new(OURS, &key, 10).recovered(true);
    let mut announcement = TestCluster::new(THEIRS, &key, 1).signed(20).announcement();
    let sender = member(THEIRS).fingerprint;
    assert_eq!(
        ours.local()
            .command_for_fenced_report(sender, &announcement),
        None,
        "it still runs"
    );

    announcement.fenced_nodes.insert(sender);
    announcement.members.insert(NodeId(2), member(7));
    assert_eq!(
        ours.local()
            .command_for_fenced_report(member(7).fingerprint, &announcement),
        None,
        "a stranger"
    );
    assert_eq!(ours.verdict_on(announcement.clone()), Some(Verdict::Close));

    let action = rules::command::Action::Command(
        ours.local()
            .command_for_fenced_report(sender, &announcement)
            .unwrap(),
    );
    ours.state.format = 2;
    rules::apply(
        &mut ours.state,
        &rules::command::Proposal { at_s: 0, action },
    );
    assert_eq!(
        ours.key().highest_watermark(CHAIN).unwrap().level,
        level(20)
    );
    let missing: Vec<_> = ours.state.lost_clusters[&ClusterId([THEIRS; 16])]
        .unfenced_nodes()
        .collect();
    assert_eq!(missing, [(NodeId(2), &member(7))]);
    assert_eq!(
        ours.local()
            .command_for_fenced_report(sender, &announcement),
        None
    );
    assert_eq!(ours.verdict_on(announcement), None);
}

#[test]
fn only_a_newer_valid_signature_disables_a_key_r12() {
    let key = secret();
    let other = secret();
    let ours = TestCluster::new(OURS, &key, 10).signed(20);
    let signed = |signed_level| {
        TestCluster::new(THEIRS, &key, 1)
            .signed(signed_level)
            .announcement()
    };

    for signed_level in [20, 21] {
        assert_eq!(
            ours.verdict_on(signed(signed_level)),
            Some(Verdict::Disable)
        );
    }
    assert_eq!(ours.verdict_on(signed(19)), Some(Verdict::Page));
    assert_eq!(
        TestCluster::new(OURS, &key, 10).verdict_on(signed(9)),
        Some(Verdict::GiveWay)
    );

    let mut replayed = signed(21);
    let mut forged = signed(21);
    replayed.claims[0].last_signed.clone_from(&ours.last);
    forged.claims[0].last_signed.as_mut().unwrap().signature = other.sign(&attestation(21, THEIRS));
    assert_eq!(ours.verdict_on(replayed), Some(Verdict::Page));
    assert_eq!(ours.verdict_on(forged), Some(Verdict::Page));

    assert_eq!(
        ours.clone().recovered(true).verdict_on(signed(21)),
        Some(Verdict::Wait),
        "the sender is about to be fenced"
    );
    assert_eq!(
        ours.recovered(false).verdict_on(signed(21)),
        Some(Verdict::Disable)
    );
}

#[test]
fn an_old_signature_of_an_unused_chain_disables_nothing() {
    let key = secret();
    let mut ours = TestCluster::new(OURS, &key, 10).signed(20);
    let (_, watermark) = ours.key().watermarks.pop_first().unwrap();
    ours.key().policy.chains = Chains::Any {
        first_level: Level::ZERO,
    };

    let announcement = TestCluster::new(THEIRS, &key, 1).signed(5).announcement();
    assert_eq!(
        ours.verdict_on(announcement.clone()),
        Some(Verdict::Disable)
    );

    // Once the key is in use on another chain, the same signature no longer counts.
    ours.key()
        .watermarks
        .insert((ChainId([1; 4]), Kind::Attestation), watermark);
    assert_eq!(ours.verdict_on(announcement), Some(Verdict::GiveWay));
}

#[test]
fn verification_keeps_every_proof_and_limits_unrelated_claims() {
    let keys = [(); 10].map(|()| secret());
    let mut ours = TestCluster::new(OURS, &keys[0], 10);
    let mut announcement = Announcement::default();
    for key in &keys {
        ours.state
            .keys
            .extend(TestCluster::new(OURS, key, 10).state.keys);
        announcement.claims.extend(
            TestCluster::new(THEIRS, key, 1)
                .signed(20)
                .announcement()
                .claims,
        );
    }

    let foreign = (0..1000_u32).map(|number| Claim {
        chain: Some(ChainId(number.to_be_bytes())),
        ..announcement.claims[0].clone()
    });
    announcement.claims = [
        foreign.collect(),
        announcement.claims.clone(),
        announcement.claims.clone(),
    ]
    .concat();

    ours.local()
        .verify(member(THEIRS).fingerprint, &mut announcement);
    assert_eq!(announcement.claims.len(), UNKNOWN_MAX + 10);
    assert_eq!(
        announcement
            .claims
            .iter()
            .filter(|claim| claim.last_signed.is_some())
            .count(),
        10
    );
}

#[test]
fn a_lost_node_that_cannot_be_fenced_can_disable_the_key_r12() {
    let key = secret();
    let later = secret();

    // The only fencing order is signed by a key that the lost cluster never had.
    let mut ours = TestCluster::new(OURS, &key, 10);
    ours.state.lost_clusters = TestCluster::new(OURS, &later, 10)
        .recovered(true)
        .state
        .lost_clusters;

    let announcement = TestCluster::new(THEIRS, &key, 1).signed(21).announcement();
    assert_eq!(ours.verdict_on(announcement), Some(Verdict::Disable));
}

#[test]
fn a_claim_needs_an_enabled_key_and_a_quorum() {
    let key = secret();
    let mut ours = TestCluster::new(OURS, &key, 10);
    let mut theirs = TestCluster::new(THEIRS, &key, 1);

    let alone = Announcement {
        reachable_quorum: BTreeSet::new(),
        ..theirs.announcement()
    };
    let with_us = Announcement {
        reachable_quorum: [OURS, THEIRS].map(|node| member(node).fingerprint).into(),
        ..theirs.announcement()
    };
    assert_eq!(ours.verdict_on(alone.clone()), Some(Verdict::Warn));
    assert_eq!(ours.verdict_on(with_us), Some(Verdict::Warn));

    ours.key().enabled = false;
    assert_eq!(
        ours.verdict_on(theirs.announcement()),
        Some(Verdict::Elsewhere)
    );
    assert_eq!(ours.verdict_on(alone), Some(Verdict::Stranded));

    theirs.key().enabled = false;
    assert_eq!(
        TestCluster::new(OURS, &key, 10).verdict_on(theirs.announcement()),
        None
    );
}

#[test]
fn a_member_is_a_rival_only_if_it_has_forgotten_this_node() {
    let key = secret();
    let ours = TestCluster::new(OURS, &key, 10).signed(20);
    let mut local = ours.local();
    let sender = member(THEIRS).fingerprint;
    local.members.insert(sender);
    let mut announcement = Announcement {
        cluster: local.cluster,
        ..TestCluster::new(THEIRS, &key, 10).announcement()
    };
    assert_eq!(
        verdict_on(&local, announcement.clone()),
        Some(Verdict::Wait)
    );

    local.trusted.insert(sender);
    assert_eq!(verdict_on(&local, announcement.clone()), None);

    local.trusted.remove(&sender);
    announcement.members.insert(NodeId(2), member(OURS));
    assert_eq!(verdict_on(&local, announcement), None);
}

/// Returns a cluster for each combination of a first level and a last signed level.
fn possible_histories(number: u8, key: &SecretKey) -> Vec<TestCluster<'_>> {
    let mut clusters = Vec::new();
    for first in [1, 3, 5] {
        for last in 0..5 {
            let mut cluster = TestCluster::new(number, key, first);
            if last >= first {
                cluster = cluster.signed(last);
            }
            clusters.push(cluster);
        }
    }
    clusters
}

/// Exactly one cluster continues, unless both last signed the same level, in which case both stop.
#[test]
fn at_most_one_of_two_clusters_keeps_signing_r12() {
    let key = secret();
    for ours in possible_histories(OURS, &key) {
        for theirs in possible_histories(THEIRS, &key) {
            let verdicts = [
                ours.verdict_on(theirs.announcement()),
                theirs.verdict_on(ours.announcement()),
            ];
            let signing = verdicts
                .iter()
                .filter(|verdict| **verdict <= Some(Verdict::Page))
                .count();

            let highest =
                [&ours, &theirs].map(|cluster| cluster.announcement().claims[0].highest_level);
            let is_tie = highest[0].is_some() && highest[0] == highest[1];
            assert_eq!(
                signing,
                usize::from(!is_tie),
                "{verdicts:?} after {highest:?}"
            );
        }
    }
}

#[test]
fn an_announcement_with_a_malformed_address_is_invalid() {
    let key = secret();
    let announcement = TestCluster::new(OURS, &key, 10).announcement();
    assert!(announcement.is_valid());

    for address in ["", "a\nb:1", "$(x):1", "\u{1b}[2J:1", "`x`:1"] {
        let encoded = raft_store::codec::encode(&(address, [0_u8; 32])).unwrap();
        let stored: Member = raft_store::codec::decode(&encoded).unwrap();

        let mut bad_sender = announcement.clone();
        bad_sender.address = stored.address.clone();
        assert!(!bad_sender.is_valid(), "{address:?}");

        let mut bad_member = announcement.clone();
        bad_member.members.insert(NodeId(1), stored);
        assert!(!bad_member.is_valid(), "{address:?}");
    }
}
