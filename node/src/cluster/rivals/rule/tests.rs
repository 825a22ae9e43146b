//! The table, row by row, and for all pairs of clusters.

use rules::command::Edit;
use rules::member::Member;
use rules::state::{HighWatermark, WatermarkState};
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

fn attestation(at: u32, content: u8) -> Vec<u8> {
    let head = [&[0x13], &CHAIN.as_bytes()[..], &[0; 32], &[21, 0, 0]].concat();
    [&head, &at.to_be_bytes()[..], &[0; 4], &[content; 32]].concat()
}

/// A cluster of one node. Its id, the key of that node and the content of its messages are `number`.
#[derive(Clone)]
struct TestCluster<'a> {
    number: u8,
    secret: &'a SecretKey,
    state: State,
    last: Option<LastSigned>,
}

impl<'a> TestCluster<'a> {
    fn new(number: u8, secret: &'a SecretKey, first: u32) -> Self {
        let policy = Edit::default().of_new_key(Chains::Listed([(CHAIN, level(first))].into()));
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

    fn signed(mut self, at: u32) -> Self {
        let bytes = attestation(at, self.number);
        let watermark = HighWatermark {
            level_round: LevelRound::new(level(at), Round::ZERO),
            state: WatermarkState::Granted {
                digest: Digest::of(&bytes),
                signature: None,
            },
            raised_at_s: 0,
        };
        self.key()
            .watermarks
            .insert((CHAIN, Kind::Attestation), watermark);
        let (key, signature) = (self.secret.public_key().hash(), self.secret.sign(&bytes));
        self.last = Some(LastSigned {
            key,
            bytes,
            signature,
        });
        self
    }

    /// Remembers the other cluster as lost.
    fn recovered(mut self, has_order: bool) -> Self {
        let node = LostNode {
            member: member(THEIRS),
            stopped: false,
        };
        let fencing_order = self.secret.sign(StopOrder::new([THEIRS; 16]).bytes());
        let orders = has_order.then(|| (self.secret.public_key().hash(), fencing_order));
        let lost = LostCluster {
            nodes: [(1, node)].into(),
            orders: Orders::from_iter(orders),
        };
        self.state.lost_clusters.insert([THEIRS; 16], lost);
        self
    }

    fn local(&self) -> LocalCluster<'_> {
        let me = member(self.number).fingerprint;
        LocalCluster {
            cluster: Some([self.number; 16]),
            state: &self.state,
            me,
            members: [me].into(),
            trusted: [me].into(),
        }
    }

    fn card(&self) -> Card {
        let (mut claims, own) = (Claim::all(&self.state), member(self.number));
        claims[0].last.clone_from(&self.last);
        let lost = self.state.lost_clusters.iter();
        Card {
            cluster: Some([self.number; 16]),
            address: own.address.clone(),
            majority: [own.fingerprint].into(),
            members: [(1, own)].into(),
            stopped: BTreeSet::new(),
            orders: lost.map(|(id, lost)| (*id, lost.orders.clone())).collect(),
            claims,
        }
    }

    fn verdict_on(&self, card: Card) -> Option<Verdict> {
        verdict_on(&self.local(), card)
    }
}

fn verdict_on(local: &LocalCluster<'_>, mut card: Card) -> Option<Verdict> {
    local.verify(card.members[&1].fingerprint, &mut card);
    local.worst_verdict(card.members[&1].fingerprint, &card, &card.claims[0])
}

fn secret() -> SecretKey {
    SecretKey::generate(Curve::Ed25519).unwrap()
}

#[test]
fn a_fencing_order_must_be_signed_by_an_enrolled_key_r12() {
    let (key, other) = (secret(), secret());
    let lost = TestCluster::new(THEIRS, &key, 10);
    let card = |key| TestCluster::new(OURS, key, 10).recovered(true).card();
    assert!(lost.local().fencing_order(&card(&key)).is_some());
    assert!(lost.local().fencing_order(&card(&other)).is_none());
    assert!(
        TestCluster::new(7, &key, 10)
            .local()
            .fencing_order(&card(&key))
            .is_none()
    );
}

#[test]
fn a_fenced_nodes_report_blocks_signing_until_it_is_committed_r12() {
    let key = secret();
    let mut ours = TestCluster::new(OURS, &key, 10).recovered(true);
    let mut card = TestCluster::new(THEIRS, &key, 1).signed(20).card();
    let sender = member(THEIRS).fingerprint;
    assert_eq!(ours.local().handover(sender, &card), None, "it still runs");
    card.stopped.insert(sender);
    card.members.insert(2, member(7));
    assert_eq!(
        ours.local().handover(member(7).fingerprint, &card),
        None,
        "a stranger"
    );
    assert_eq!(ours.verdict_on(card.clone()), Some(Verdict::Close));

    let action = rules::command::Action::Command(ours.local().handover(sender, &card).unwrap());
    ours.state.format = 2;
    rules::apply(
        &mut ours.state,
        &rules::command::Proposal { at_s: 0, action },
    );
    assert_eq!(ours.key().highest(CHAIN).unwrap().level, level(20));
    let missing: Vec<_> = ours.state.lost_clusters[&[THEIRS; 16]].missing().collect();
    assert_eq!(missing, [(2, &member(7))]);
    assert_eq!(ours.local().handover(sender, &card), None);
    assert_eq!(ours.verdict_on(card), None);
}

#[test]
fn only_a_newer_valid_signature_disables_a_key_r12() {
    let (key, other) = (secret(), secret());
    let ours = TestCluster::new(OURS, &key, 10).signed(20);
    let signed = |at| TestCluster::new(THEIRS, &key, 1).signed(at).card();
    for at in [20, 21] {
        assert_eq!(ours.verdict_on(signed(at)), Some(Verdict::Disable));
    }
    assert_eq!(ours.verdict_on(signed(19)), Some(Verdict::Page));
    assert_eq!(
        TestCluster::new(OURS, &key, 10).verdict_on(signed(9)),
        Some(Verdict::GiveWay)
    );

    let (mut replayed, mut forged) = (signed(21), signed(21));
    replayed.claims[0].last.clone_from(&ours.last);
    forged.claims[0].last.as_mut().unwrap().signature = other.sign(&attestation(21, THEIRS));
    assert_eq!(ours.verdict_on(replayed), Some(Verdict::Page));
    assert_eq!(ours.verdict_on(forged), Some(Verdict::Page));

    assert_eq!(
        ours.clone().recovered(true).verdict_on(signed(21)),
        Some(Verdict::Wait),
        "it will stop"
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
    let card = TestCluster::new(THEIRS, &key, 1).signed(5).card();
    assert_eq!(ours.verdict_on(card.clone()), Some(Verdict::Disable));
    ours.key()
        .watermarks
        .insert((ChainId([1; 4]), Kind::Attestation), watermark);
    assert_eq!(ours.verdict_on(card), Some(Verdict::GiveWay));
}

#[test]
fn verification_keeps_every_proof_and_limits_unrelated_claims() {
    let keys = [(); 10].map(|()| secret());
    let (mut ours, mut card) = (TestCluster::new(OURS, &keys[0], 10), Card::default());
    for key in &keys {
        ours.state
            .keys
            .extend(TestCluster::new(OURS, key, 10).state.keys);
        card.claims
            .extend(TestCluster::new(THEIRS, key, 1).signed(20).card().claims);
    }
    let foreign = (0..1000_u32).map(|number| Claim {
        chain: Some(ChainId(number.to_be_bytes())),
        ..card.claims[0].clone()
    });
    card.claims = [foreign.collect(), card.claims.clone(), card.claims.clone()].concat();
    ours.local().verify(member(THEIRS).fingerprint, &mut card);
    assert_eq!(card.claims.len(), UNKNOWN_MAX + 10);
    assert_eq!(
        card.claims.iter().filter(|it| it.last.is_some()).count(),
        10
    );
}

#[test]
fn a_lost_node_that_cannot_be_fenced_can_disable_the_key_r12() {
    let (key, later) = (secret(), secret());
    let mut ours = TestCluster::new(OURS, &key, 10);
    ours.state.lost_clusters = TestCluster::new(OURS, &later, 10)
        .recovered(true)
        .state
        .lost_clusters;
    let card = TestCluster::new(THEIRS, &key, 1).signed(21).card();
    assert_eq!(ours.verdict_on(card), Some(Verdict::Disable));
}

#[test]
fn a_claim_needs_an_enabled_key_and_a_quorum() {
    let key = secret();
    let (mut ours, mut theirs) = (
        TestCluster::new(OURS, &key, 10),
        TestCluster::new(THEIRS, &key, 1),
    );
    let alone = Card {
        majority: BTreeSet::new(),
        ..theirs.card()
    };
    let with_us = Card {
        majority: [OURS, THEIRS].map(|it| member(it).fingerprint).into(),
        ..theirs.card()
    };
    assert_eq!(ours.verdict_on(alone.clone()), Some(Verdict::Warn));
    assert_eq!(ours.verdict_on(with_us), Some(Verdict::Warn));
    ours.key().enabled = false;
    assert_eq!(ours.verdict_on(theirs.card()), Some(Verdict::Elsewhere));
    assert_eq!(ours.verdict_on(alone), Some(Verdict::Stranded));
    theirs.key().enabled = false;
    assert_eq!(
        TestCluster::new(OURS, &key, 10).verdict_on(theirs.card()),
        None
    );
}

#[test]
fn a_member_is_a_rival_only_if_it_has_forgotten_this_node() {
    let key = secret();
    let ours = TestCluster::new(OURS, &key, 10).signed(20);
    let (mut local, sender) = (ours.local(), member(THEIRS).fingerprint);
    local.members.insert(sender);
    let mut card = Card {
        cluster: local.cluster,
        ..TestCluster::new(THEIRS, &key, 10).card()
    };
    assert_eq!(verdict_on(&local, card.clone()), Some(Verdict::Wait));
    local.trusted.insert(sender);
    assert_eq!(verdict_on(&local, card.clone()), None);
    local.trusted.remove(&sender);
    card.members.insert(2, member(OURS));
    assert_eq!(verdict_on(&local, card), None);
}

/// Two clusters that have not signed the same level.
#[test]
fn at_most_one_of_two_clusters_keeps_signing_r12() {
    let key = secret();
    let all = |number| {
        let pasts = [1, 3, 5]
            .into_iter()
            .flat_map(|first| (0..5).map(move |at| (first, at)));
        let ones = pasts.map(|(first, at)| match TestCluster::new(number, &key, first) {
            one if at >= first => one.signed(at),
            one => one,
        });
        ones.collect::<Vec<_>>()
    };
    for (one, other) in all(OURS)
        .iter()
        .flat_map(|one| all(THEIRS).into_iter().map(move |other| (one, other)))
    {
        let verdicts = [one.verdict_on(other.card()), other.verdict_on(one.card())];
        let signs = verdicts
            .iter()
            .filter(|it| **it <= Some(Verdict::Page))
            .count();
        let highest = [one, &other].map(|it| it.card().claims[0].highest);
        let is_same = highest[0].is_some() && highest[0] == highest[1];
        assert_eq!(
            signs,
            usize::from(!is_same),
            "{verdicts:?} after {highest:?}"
        );
    }
}

#[test]
fn an_announcement_with_a_malformed_address_is_invalid() {
    let key = secret();
    let card = TestCluster::new(OURS, &key, 10).card();
    assert!(card.is_valid());
    for address in ["", "a\nb:1", "$(x):1", "\u{1b}[2J:1", "`x`:1"] {
        let stored: Member =
            raft_store::codec::decode(&raft_store::codec::encode(&(address, [0_u8; 32])).unwrap())
                .unwrap();
        let (mut own, mut of_member) = (card.clone(), card.clone());
        own.address = stored.address.clone();
        of_member.members.insert(1, stored);
        assert!(!own.is_valid() && !of_member.is_valid(), "{address:?}");
    }
}
