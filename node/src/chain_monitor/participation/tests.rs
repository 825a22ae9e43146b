use serde_json::json;
use status::Cycle;
use test_kit::octez_node::{CYCLE, MockOctezNode};
use tezos::ChainId;

use super::*;

struct Fixture {
    chain: MockOctezNode,
    node: OctezNode,
    baker: PublicKeyHash,
    heads: ChainTally,
    tally: BakerTally,
}

impl Fixture {
    /// Creates a tally that has no count yet.
    fn new(head: u32, missed: &[u32]) -> Self {
        let baker = PublicKeyHash::from_bytes(&[0; PublicKeyHash::LEN]).unwrap();
        let chain = MockOctezNode::start(ChainId::MAINNET, head);
        chain.facts().baker = Some((baker, baker));
        chain.facts().missed_at = missed.to_vec();
        chain.stub("constants", json!({ "blocks_per_cycle": CYCLE }));

        let cycle = Cycle {
            number: head / CYCLE,
            first_level: 0,
            length: None,
        };
        let mut tally = BakerTally::default();
        tally.set_cycle(cycle.number);
        Self {
            heads: ChainTally::new(ChainId::MAINNET, cycle),
            node: chain.head().parse().unwrap(),
            chain,
            baker,
            tally,
        }
    }

    async fn refresh(&mut self) -> Result<Misses, Unusable> {
        let participation = Participation {
            node: &self.node,
            address: self.baker,
        };
        participation
            .refresh(&mut self.heads, &mut self.tally, 0)
            .await
    }
}

#[tokio::test]
async fn a_new_key_does_not_inherit_earlier_misses() {
    let mut fixture = Fixture::new(100, &[50, 99]);
    assert_eq!(fixture.refresh().await, Ok(Misses::default()));
}

#[tokio::test]
async fn an_outage_is_counted_on_both_sides_of_a_cycle_boundary_r56() {
    let mut fixture = Fixture::new(CYCLE + 50, &[7, CYCLE - 40, CYCLE + 5, CYCLE + 49]);
    fixture.tally.misses_counted_below = Level::new(CYCLE - 50);

    let expected = Misses {
        count: 3,
        levels: vec![Level::new(CYCLE + 49).unwrap()],
        ranges: vec![(1, CYCLE - 50..=CYCLE - 3), (1, CYCLE - 1..=CYCLE + 48)],
    };
    assert_eq!(fixture.refresh().await, Ok(expected));
    assert_eq!(fixture.refresh().await, Ok(Misses::default()));
}

#[tokio::test]
async fn without_earlier_blocks_the_count_of_the_cycle_is_only_logged_r56() {
    let mut fixture = Fixture::new(100, &[7, 90]);
    fixture.chain.facts().access_list = "GET /chains/*/blocks/head/**";
    fixture.tally.misses_counted_below = Level::new(80);

    let misses = fixture.refresh().await.unwrap();
    assert_eq!((misses.count, misses.ranges), (0, vec![(2, 0..=100)]));
}

#[tokio::test]
async fn the_reset_in_the_last_block_does_not_erase_the_total() {
    let mut fixture = Fixture::new(CYCLE - 5, &[7, 8]);
    fixture.refresh().await.unwrap();

    for (head, expected) in [(CYCLE - 1, Unusable::NoCount), (CYCLE, Unusable::NewCycle)] {
        fixture.chain.facts().level = head;
        assert_eq!(fixture.refresh().await, Err(expected));
        assert_eq!(fixture.tally.missed.unwrap().levels, 2);
    }
}

#[tokio::test]
async fn a_miss_that_the_reset_hides_from_a_poll_is_found_afterward_r56() {
    let mut fixture = Fixture::new(CYCLE - 11, &[CYCLE - 5]);
    fixture.refresh().await.unwrap();
    fixture.chain.facts().level = CYCLE - 1;
    fixture.heads.head = Level::new(CYCLE - 1).unwrap();
    fixture.refresh().await.unwrap();

    fixture.chain.facts().level = CYCLE + 9;
    let position = fixture.node.cycle_position().await.unwrap();
    let participation = Participation {
        node: &fixture.node,
        address: fixture.baker,
    };
    let misses = participation
        .finish_cycle(&mut fixture.tally, position)
        .await;
    assert_eq!(misses.levels, [Level::new(CYCLE - 5).unwrap()]);
}

#[tokio::test]
async fn the_reset_in_the_last_block_is_not_a_baseline() {
    let mut fixture = Fixture::new(CYCLE - 1, &[7, 8]);
    assert_eq!(fixture.refresh().await, Err(Unusable::NoCount));
}
