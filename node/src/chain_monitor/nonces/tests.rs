use std::time::Duration;

use serde_json::json;
use test_kit::octez_node::{CYCLE, MockOctezNode};
use tezos::ChainId;

use super::*;
use crate::octez_node::OctezNode;

/// Two levels with a commitment in the first cycle.
const OURS: u32 = 223;
const FOREIGN: u32 = 111;

struct Fixture {
    chain: MockOctezNode,
    baker: PublicKeyHash,
    watch: NonceWatch,
    verdict: Option<SeedNonces>,
    /// The level whose block the cluster remembers signing.
    signed: Option<u32>,
}

impl Fixture {
    fn new(unrevealed: &[u32]) -> Self {
        let baker = PublicKeyHash::from_bytes(&[1; PublicKeyHash::LEN]).unwrap();
        let chain = MockOctezNode::start(ChainId::MAINNET, CYCLE);
        chain.facts().baker = Some((baker, baker));
        chain.facts().baked = vec![OURS];
        chain.facts().unrevealed_nonces = Some(unrevealed.to_vec());
        Self {
            chain,
            baker,
            watch: NonceWatch::default(),
            verdict: None,
            signed: None,
        }
    }

    /// Polls at this position in the second cycle.
    async fn poll(&mut self, position: u32) -> Option<SeedNonces> {
        let level = CYCLE.saturating_add(position);
        self.chain.facts().level = level;
        let node: OctezNode = self.chain.head().parse().unwrap();
        let position = json!({ "level": level, "cycle": 1, "cycle_position": position });
        let poll = Poll {
            node: &node,
            position: serde_json::from_value(position).unwrap(),
            now_s: 0,
            minute: Duration::ZERO,
        };

        let signed_for = |level: Level| (Some(level.get()) == self.signed).then_some(self.baker);
        self.watch.refresh(&poll, signed_for).await;
        self.verdict = self.watch.verdict(&poll, self.baker, self.verdict);
        self.verdict
    }
}

fn overdue_for(seconds: u64) -> Option<SeedNonces> {
    Level::new(OURS).map(|level| SeedNonces::Overdue {
        level,
        deadline_s: seconds,
    })
}

fn forfeited() -> Option<SeedNonces> {
    Level::new(OURS).map(|level| SeedNonces::Forfeited { level })
}

#[tokio::test]
async fn a_nonce_is_overdue_from_level_50_and_forfeited_from_level_400_r55() {
    let mut fixture = Fixture::new(&[FOREIGN, OURS]);

    assert_eq!(fixture.poll(49).await, None);
    assert_eq!(fixture.poll(50).await, overdue_for(349 * 6));
    assert_eq!(fixture.poll(399).await, overdue_for(0));
    assert_eq!(fixture.poll(400).await, forfeited());
    assert_eq!(fixture.poll(CYCLE - 1).await, forfeited());

    // Each nonce is read once, and then only the two unrevealed ones, until the deadline.
    assert_eq!(fixture.chain.requests("335"), 1);
    assert_eq!(fixture.chain.requests(&OURS.to_string()), 3);
}

#[tokio::test]
async fn a_late_revelation_saves_the_cycle_whatever_other_bakers_do_r55() {
    let mut fixture = Fixture::new(&[FOREIGN, OURS]);
    assert_eq!(fixture.poll(389).await, overdue_for(60));

    fixture.chain.facts().unrevealed_nonces = Some(vec![FOREIGN]);
    assert_eq!(fixture.poll(405).await, Some(SeedNonces::Revealed));
}

#[tokio::test]
async fn a_failed_rpc_decides_nothing_r55() {
    let mut fixture = Fixture::new(&[OURS]);
    fixture.chain.facts().access_list = "GET /chains/*/blocks/*/context/constants";
    assert_eq!(fixture.poll(60).await, None);

    fixture.chain.facts().access_list = "GET /chains/**";
    assert_eq!(fixture.poll(379).await, overdue_for(120));

    // A new leader has only the tally.
    fixture.watch = NonceWatch::default();
    fixture.chain.facts().access_list = "GET /chains/*/blocks/*/context/constants";
    assert_eq!(fixture.poll(389).await, overdue_for(60));
    assert_eq!(fixture.poll(400).await, None);

    fixture.chain.facts().access_list = "GET /chains/**";
    assert_eq!(fixture.poll(410).await, forfeited());
}

#[tokio::test]
async fn after_a_snapshot_import_only_our_own_record_names_the_baker_r55() {
    let mut fixture = Fixture::new(&[FOREIGN, OURS]);
    fixture.chain.facts().oldest_block = CYCLE;
    assert_eq!(fixture.poll(379).await, None);

    fixture.signed = Some(OURS);
    assert_eq!(fixture.poll(389).await, overdue_for(60));
}

#[tokio::test]
async fn a_block_without_metadata_is_ours_until_the_chain_names_another_baker_r55() {
    let mut fixture = Fixture::new(&[FOREIGN, OURS]);
    fixture.chain.facts().oldest_metadata = CYCLE;
    fixture.signed = Some(OURS);
    assert_eq!(fixture.poll(379).await, overdue_for(120));

    fixture.chain.facts().oldest_metadata = 0;
    fixture.chain.facts().baked.clear();
    assert_eq!(fixture.poll(389).await, Some(SeedNonces::Revealed));
}

#[tokio::test]
async fn a_new_protocol_does_not_move_the_previous_cycles_commitments_r55() {
    let mut fixture = Fixture::new(&[OURS]);
    let constants = json!({
        "blocks_per_cycle": 21_600,
        "blocks_per_commitment": 168,
        "nonce_revelation_threshold": 600,
        "minimal_block_delay": "4",
    });
    fixture
        .chain
        .stub(&format!("{}/context/constants", CYCLE + 499), constants);

    assert_eq!(fixture.poll(499).await, overdue_for(400));
}
