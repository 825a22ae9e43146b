use rules::command::{Action, Edit, OperatorCommand, Proposal};
use rules::state::Chains;
use tezos::{Digest, LevelRound, PublicKey, Round};

use super::super::applied::Applied;
use super::super::{rows, snapshot_format};
use super::*;
use crate::types::SnapshotMeta;

const CHAIN: ChainId = ChainId::MAINNET;

/// A record with two unread gaps, an overflow and an unsigned grant, in format 1.
const GOLDEN_RECORD: &str = "0148b1d2c901150002298c03ed7d454a101eb7022bc95f7e5f41ac78047a06a770028c96\
                             fc36548900fc40548900015a6401fc41548900";

fn public_key() -> PublicKey {
    let text = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";
    text.parse().unwrap()
}

fn level(level: u32) -> Level {
    Level::new(level).unwrap()
}

fn gap(resumed_at: u32) -> Gap {
    Gap {
        start: level(resumed_at.saturating_sub(10)),
        resumed_at: level(resumed_at),
    }
}

fn starting_at(first_level: u32) -> Chains {
    Chains::Listed([(CHAIN, level(first_level))].into())
}

/// One node's state, with a key whose first level is 100.
struct Node(Applied);

impl Node {
    fn new(signatures: SignatureMode) -> Self {
        let mut policy = Edit::default().into_new_policy(starting_at(100));
        policy.signatures = signatures;
        let key = EnrolledKey {
            enabled: true,
            ..EnrolledKey::new(public_key(), policy, 0)
        };
        let mut state = State::default();
        state.keys.insert(public_key().hash(), key);
        Self::load(&snapshot_format::write_snapshot(None, &state).unwrap())
    }

    fn load(snapshot: &[u8]) -> Self {
        let meta = SnapshotMeta::default();
        let contents = snapshot_format::read(&meta, snapshot).unwrap();
        Self(Applied::from_snapshot(&meta, contents))
    }

    fn snapshot(&self) -> Vec<u8> {
        snapshot_format::write(None, &self.0.state, &self.0.gaps).unwrap()
    }

    fn apply(&mut self, at_s: u32, action: Action) -> ApplyOutcome {
        let at_s = at_s.into();
        self.0.apply_proposal(&Proposal { at_s, action })
    }

    fn grant(&mut self, kind: Kind, at: u32) {
        let advance = Advance {
            key: public_key().hash(),
            chain: CHAIN,
            kind,
            level_round: LevelRound::new(level(at), Round::ZERO),
            digest: Digest::of(b"a message"),
        };
        let outcome = self.apply(at.saturating_mul(6), Action::Advance(advance));
        std::assert_matches!(outcome, ApplyOutcome::Granted { .. });
    }

    fn set_first_level(&mut self, first_level: u32) {
        let key = public_key().hash();
        let command = OperatorCommand::Edit {
            key,
            generation: self.0.state.keys[&key].generation,
            edit: Box::new(Edit {
                chains: Some(starting_at(first_level)),
                ..Edit::default()
            }),
        };
        let outcome = self.apply(first_level.saturating_mul(6), Action::Command(command));
        std::assert_matches!(outcome, ApplyOutcome::Applied { .. });
    }

    fn unread(&self) -> UnreadGaps {
        self.0.gaps.unread(public_key().hash(), CHAIN)
    }

    fn gap_before_block(&self, at: u32) -> Option<Gap> {
        let Applied { state, gaps, .. } = &self.0;
        gaps.before_block(state, public_key().hash(), CHAIN, level(at))
    }
}

fn with_gaps_at(levels: impl IntoIterator<Item = u32>) -> Node {
    let mut node = Node::new(SignatureMode::Deterministic);
    for at in levels {
        node.grant(Kind::Attestation, at);
    }
    node
}

#[test]
fn a_gap_stays_until_it_is_marked_clean_or_settled_r24() {
    let node = with_gaps_at([100, 101, 150, 200]);
    let mut node = Node::load(&node.snapshot());
    assert_eq!(node.unread().gaps, [gap(100), gap(150), gap(200)]);

    let before = node.0.state.clone();
    let mark = gap(150).clean_mark(public_key().hash(), CHAIN);
    node.apply(0, Action::Permit(mark));
    assert_eq!(node.unread().gaps, [gap(100), gap(200)]);
    assert_eq!(node.0.state, before);

    node.grant(Kind::Block, 199);
    assert_eq!(node.unread().gaps, [gap(200)]);
    node.grant(Kind::Block, 201);
    assert_eq!(node.unread(), UnreadGaps::default());
}

#[test]
fn only_a_period_that_will_be_read_replaces_the_earlier_gaps_r24() {
    let mut node = with_gaps_at([100, 150]);
    node.set_first_level(160);
    assert_eq!(node.unread().gaps, [gap(100), gap(150)]);

    node.set_first_level(161);
    assert_eq!(node.unread(), UnreadGaps::default());
    assert_eq!(node.gap_before_block(160), None);
    assert_eq!(node.gap_before_block(161), Some(gap(161)));
}

#[test]
fn a_record_that_overflows_is_incomplete_until_the_next_pause_r24() {
    let mut node = with_gaps_at((0..250).map(|count| 100 + count * 30));
    assert_eq!(node.unread().overflow, None);

    node.grant(Kind::Attestation, 7_600);
    let mut node = Node::load(&node.snapshot());
    assert_eq!(node.unread().overflow, Some(gap(100)));
    assert_eq!(node.unread().gaps.len(), UNREAD_GAPS_MAX);

    node.set_first_level(7_630);
    assert_eq!(node.unread(), UnreadGaps::default());
}

#[test]
fn a_snapshot_remembers_that_grants_were_never_signed_r24() {
    let mut node = Node::new(SignatureMode::Recorded);
    for at in 100..150 {
        node.grant(Kind::Attestation, at);
    }
    let node = Node::load(&node.snapshot());
    assert_eq!(node.gap_before_block(150), Some(gap(150)));
}

#[test]
fn the_gaps_leave_the_state_and_its_hash_alone_r34() {
    let node = with_gaps_at([100, 150]);
    let rows = snapshot_format::read_rows(&SnapshotMeta::default(), &node.snapshot()).unwrap();
    let without_gaps = rows::encode_all(&node.0.state).unwrap();
    assert_eq!(rows.len(), without_gaps.len() + 1);
    assert_eq!(
        rows::decode_all(&rows).unwrap(),
        rows::decode_all(&without_gaps).unwrap()
    );
}

#[test]
fn stored_gaps_and_clean_marks_keep_their_format_r34() {
    let record = Record {
        unread: UnreadGaps {
            gaps: vec![gap(150), gap(9_000_000)],
            overflow: Some(gap(100)),
        },
        unsigned_from: Some(level(9_000_001)),
    };
    let key = public_key().hash();
    let gaps = Gaps([(key, [(CHAIN, record)].into())].into());

    assert_eq!(hex::encode(gaps.encode().unwrap().concat()), GOLDEN_RECORD);
    let golden = hex::decode(GOLDEN_RECORD).unwrap();
    assert_eq!(Gaps::decode([golden.as_slice()]).unwrap(), gaps);

    let name = b"Quorate: clean gap\x7a\x06\xa7\x70\0\0\0\x8c\0\0\0\x96";
    assert_eq!(gap(150).clean_mark(key, CHAIN).digest, Digest::of(name));
}
