//! R55 and R56: every loss reaches the status, and the log explains it afterward.

use std::fs;

use cli::dev::message::consensus;
use serde_json::json;
use status::{Code, Problem, Severity, Status};
use test_kit::octez_node::{CYCLE, Fault};
use test_kit::wait_for;
use tezos::{Curve, Kind, SecretKey};

use crate::support::bakery::Bakery;
use crate::support::ops_port::wait_for_metric;
use crate::support::world::{CHAIN, PATIENCE, attestation, level_round};

const PAGE: &str = include_str!("../../../docs/incidents/missed-level.md");
const TZ7_KEY: &str = "tz769g91UM9AiqgxMhrsAneuGFFa1PYswAU4";

impl Bakery {
    /// Advances the chain past these levels, without their attestations.
    fn miss(&self, levels: impl IntoIterator<Item = u32>) {
        let mut facts = self.chain.facts();
        for level in levels {
            facts.missed_at.push(level);
            facts.level = level + 1;
        }
    }

    /// Returns the lines of all nodes' logs that contain every one of `parts`.
    fn logged(&self, parts: &[&str]) -> Vec<String> {
        let logs: String = (1..=3)
            .map(|id| fs::read_to_string(self.world.node(id).log()).unwrap())
            .collect();
        logs.lines()
            .filter(|line| parts.iter().all(|part| line.contains(part)))
            .map(str::to_owned)
            .collect()
    }

    /// Waits for a line whose message the manual explains.
    async fn wait_for_line(&self, message: &str, fields: &str) {
        assert!(PAGE.contains(message), "the manual lacks {message:?}");
        let is_logged = || async {
            if self.logged(&[message, fields]).is_empty() {
                return Err(self.logged(&[message]).join("\n"));
            }
            Ok(())
        };
        wait_for(fields, PATIENCE, is_logged).await.unwrap();
    }

    /// Waits for the miss of a message that the cluster signed.
    async fn wait_for_signed_miss(&self, kind: Kind, level: u32) {
        let fields = format!(r#"kind="{kind}" block_level={level} "#);
        self.wait_for_line("missed a level", &fields).await;

        // On a busy machine, the request may have needed a retry, which makes the answer unknown.
        let has_failed = !self.logged(&[r#"outcome="failed""#]).is_empty();
        let line = self.logged(&["missed a level", &fields]).remove(0);
        assert!(has_failed || line.contains(r#"signed="yes""#), "{line}");
    }

    async fn wait_for_severity(&self, code: Code, severity: Option<Severity>) {
        self.status(1, |status| severity_of(status, code) == severity)
            .await;
    }

    /// Waits until a whole poll has seen the current chain.
    async fn wait_for_poll(&self) {
        self.chain.wait_for_requests("denunciations", 3).await;
    }
}

fn severity_of(status: &Status, code: Code) -> Option<Severity> {
    let problem = status
        .problems()
        .into_iter()
        .find(|problem| problem.code == code);
    problem.map(|problem| problem.severity)
}

#[tokio::test]
async fn only_a_final_round_0_block_counts_as_lost_r55() {
    let bakery = Bakery::attesting(100).await;

    let later_round = consensus(Curve::Ed25519, Kind::Block, CHAIN, level_round(101, 1), 0);
    bakery
        .world
        .sign_with_retry(&[1], &bakery.key, &later_round)
        .await
        .signature();
    bakery.bake(102, &[Kind::Block]).await;
    bakery.chain.facts().level = 103;
    bakery.wait_for_poll().await;
    assert_eq!(bakery.logged(&["missed a level"]), [""; 0]);

    bakery.bake(104, &[Kind::Block]).await;
    bakery
        .wait_for_severity(Code::Missed, Some(Severity::Later))
        .await;
    bakery.wait_for_signed_miss(Kind::Block, 102).await;

    bakery.bake(105, &[Kind::Block]).await;
    bakery.bake(107, &[Kind::Block]).await;
    let labels = r#"code="missed",cost="soon",topic="missed/blocks""#;
    let metric = format!(
        r#"quorate_problem_severity{{{labels},delegate="{}"}} 1"#,
        bakery.hash
    );
    wait_for_metric(&bakery.world, 2, &metric).await;

    bakery.chain.facts().baked.push(107);
    bakery.chain.facts().level = 109;
    bakery
        .wait_for_line("problem cleared", r#"code="missed""#)
        .await;
}

#[tokio::test]
async fn an_unused_right_is_a_lost_block_except_during_the_observation_period_r55() {
    let bakery = Bakery::start(Curve::Ed25519, 100, "").await;
    {
        let mut facts = bakery.chain.facts();
        facts.access_list = include_str!("../../../docs/reference/chain-monitor.md");
        facts.rights = vec![50, 110, 129, 130];
    }
    bakery.enroll(&["--head", &bakery.chain.head()]).await;

    bakery.chain.facts().level = 132;
    bakery
        .wait_for_line(
            "missed a level",
            r#"kind="block" block_level=130 signed="no""#,
        )
        .await;
    bakery.wait_for_text("lost its block at level 130").await;
}

#[tokio::test]
async fn a_new_observation_period_does_not_excuse_earlier_losses_r55() {
    let bakery = Bakery::attesting(100).await;
    bakery.bake(101, &[Kind::Block]).await;
    bakery.chain.facts().has_empty_blocks = true;
    assert!(bakery.key("disable", &[]).await.0);
    assert!(bakery.key("enable", &[]).await.0);
    bakery.wait_for_poll().await;

    bakery.miss([102]);
    bakery
        .wait_for_line(
            "missed a level",
            r#"block_level=102 signed="no" key_state="observing""#,
        )
        .await;
    bakery
        .wait_for_line("missed a level", r#"kind="block" block_level=101 "#)
        .await;
}

#[tokio::test]
async fn a_failed_block_lookup_is_retried_or_logged_r55() {
    let bakery = Bakery::attesting(100).await;
    bakery.chain.stub("101/metadata", "{}");
    bakery.chain.stub("102/metadata", "<html>");
    bakery.bake(101, &[Kind::Block]).await;
    bakery.bake(102, &[Kind::Block]).await;

    bakery.chain.facts().level = 104;
    bakery
        .wait_for_line("cannot tell whether a block was lost", "block_level=101")
        .await;
    bakery.wait_for_poll().await;

    let winner = json!({ "baker_consensus_key": TZ7_KEY });
    bakery.chain.stub("102/metadata", winner);
    bakery.wait_for_signed_miss(Kind::Block, 102).await;
}

#[tokio::test]
async fn misses_while_a_key_is_pending_are_blamed_on_the_other_signer_r55() {
    let baker = SecretKey::generate(Curve::Ed25519)
        .unwrap()
        .public_key()
        .hash();
    let bakery = Bakery::start(Curve::Ed25519, 100, &format!("baker = '{baker}'")).await;
    bakery.chain.facts().baker = Some((baker, baker));
    bakery.chain.facts().keys = Some((baker, Some(bakery.key.hash())));
    bakery
        .enroll(&["--chain", &format!("{CHAIN}=100"), "--role", "consensus"])
        .await;
    bakery.wait_for_poll().await;

    bakery.miss(100..105);
    bakery
        .wait_for_line(
            "missed a level",
            r#"block_level=104 signed="no" key_state="inactive""#,
        )
        .await;
    bakery
        .wait_for_line("problem appeared", "another signer is responsible")
        .await;

    // The key takes over with a clean record, although it has had no rights yet.
    bakery.chain.facts().keys = Some((bakery.key.hash(), None));
    let status = bakery
        .status(1, |status| status.keys[0].missed.is_some())
        .await;
    assert_eq!(severity_of(&status, Code::Missed), None);
    assert_eq!(severity_of(&status, Code::BakerSilent), None);
}

#[tokio::test]
async fn a_pending_key_of_an_unknown_type_is_reported_r55() {
    let bakery = Bakery::attesting(100).await;

    for (key, advice) in [
        (TZ7_KEY, "registered a tz7 key"),
        ("tz9UnknownTypeOfKey", "upgrade Quorate"),
    ] {
        let pending = json!({ "cycle": 9, "pkh": key });
        let keys = json!({ "active": { "pkh": bakery.hash }, "pendings": [pending] });
        bakery.chain.stub("consensus_key", keys);
        bakery.wait_for_text(advice).await;
        bakery
            .wait_for_severity(Code::NotWatched, Some(Severity::Soon))
            .await;
    }

    bakery.chain.stub("participation", "{}");
    bakery
        .wait_for_text("can no longer count missed attestations")
        .await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_lost_octez_node_becomes_more_serious_with_time_r55() {
    let bakery = Bakery::attesting(100).await;

    bakery.chain.facts().fault = Fault::Restarts;
    bakery
        .wait_for_line("problem appeared", r#"code="setting" cost="later""#)
        .await;
    // Each of the three nodes retries 12 times a minute, so this is about ten minutes.
    for _ in 0..10 {
        bakery.chain.wait_for_requests("header", 36).await;
    }
    bakery
        .wait_for_line("problem changed", r#"code="setting" cost="soon""#)
        .await;
}

#[tokio::test]
async fn the_log_tells_the_causes_of_a_miss_apart_r56() {
    let mut bakery = Bakery::attesting(100).await;

    // One attestation isn't included, and then the baker stops.
    bakery.miss([100, 101]);
    bakery.wait_for_signed_miss(Kind::Attestation, 100).await;
    bakery
        .wait_for_line(
            "missed a level",
            r#"block_level=101 signed="no" key_state="active""#,
        )
        .await;
    bakery
        .wait_for_line("problem appeared", r#"code="baker_silent""#)
        .await;
    assert_eq!(bakery.logged(&["decision", "block_level=101"]), [""; 0]);

    assert!(bakery.key("disable", &[]).await.0);
    let refused = attestation(&bakery.key, level_round(102, 0), 0);
    bakery
        .world
        .sign_with_retry(&[1], &bakery.key, &refused)
        .await;
    bakery.miss([102]);
    bakery
        .wait_for_line("decision", r#"outcome="refused" reason="disabled""#)
        .await;
    bakery
        .wait_for_line(
            "missed a level",
            r#"block_level=102 signed="no" key_state="disabled""#,
        )
        .await;

    bakery.world.kill(1);
    bakery.world.kill(2);
    bakery
        .wait_for_line("problem appeared", r#"code="no_majority""#)
        .await;
    bakery.world.start(1);
    bakery
        .wait_for_line("problem cleared", r#"code="no_majority""#)
        .await;
}

#[tokio::test]
async fn misses_while_all_nodes_were_off_are_counted_and_logged_r56() {
    let mut bakery = Bakery::attesting(100).await;
    bakery.wait_for_poll().await;

    for id in 1..=3 {
        bakery.world.kill(id);
    }
    bakery.miss(101..131);
    for id in 1..=3 {
        bakery.world.start(id);
    }
    bakery.world.ready().await;

    bakery
        .wait_for_line(
            "missed levels in a range",
            "count=19 from_level=100 to_level=119",
        )
        .await;
    bakery
        .wait_for_line("missed a level", r#"block_level=130 signed="no""#)
        .await;

    let mut metrics = String::new();
    for id in 1..=3 {
        metrics += &bakery.get(id, "/metrics").await.body;
    }
    let expected = format!(
        "quorate_missed_attestations_total{{key=\"{}\"}} 30",
        bakery.hash
    );
    assert!(metrics.contains(&expected), "{metrics}");
}

#[tokio::test]
async fn the_totals_of_a_cycle_include_its_last_minute_r56() {
    let bakery = Bakery::attesting(CYCLE - 10).await;

    // The chain moves on between two polls.
    for level in [CYCLE - 9, CYCLE] {
        let vote = attestation(&bakery.key, level_round(level, 0), 0);
        bakery
            .world
            .sign_with_retry(&[1], &bakery.key, &vote)
            .await
            .signature();
    }
    bakery.miss([CYCLE - 5, CYCLE + 1]);

    bakery
        .wait_for_line(
            "totals for the cycle",
            "cycle=0 attestations=2 missed_attestations=1 ",
        )
        .await;
    for level in [CYCLE - 5, CYCLE + 1] {
        bakery
            .wait_for_line("missed a level", &format!("block_level={level} "))
            .await;
    }
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_dead_dal_node_is_reported_until_a_slot_is_attested_again_r55() {
    // The DAL node hasn't come back from an outage that began in the previous cycle.
    let bakery = Bakery::attesting(CYCLE + 100).await;
    let totals = json!({ "delegate_attested_dal_slots": 50, "delegate_attestable_dal_slots": 60 });
    let path = format!(
        "{}/context/delegates/{}/dal_participation",
        CYCLE - 2,
        bakery.hash
    );
    bakery.chain.stub(&path, totals);

    // Without a count, the RPC fails.
    for (attested, expected) in [
        (Some(0), Some(Severity::Soon)),
        (None, None),
        (Some(0), Some(Severity::Soon)),
        (Some(1), None),
    ] {
        let bake = || async {
            let level = bakery.chain.facts().level + 1;
            bakery.bake(level, &[Kind::Attestation]).await;
            bakery.chain.facts().dal_slots = attested.zip(Some(level));
            bakery.chain.wait_for_requests("denunciations", 1).await;

            severity_of(&bakery.status(1, |_| true).await, Code::Missed) == expected
        };
        wait_for("the DAL's verdict", PATIENCE * 3, bake)
            .await
            .unwrap();
    }
}

/// Bakes a level for each poll, until the status has a `missed` problem that contains `text`.
async fn bake_until_reported(bakery: &Bakery, text: &str, advance: impl Fn(u32)) -> Problem {
    let bake = || async {
        let level = bakery.chain.facts().level + 1;
        bakery.bake(level, &[Kind::Attestation]).await;
        advance(level);
        bakery.chain.wait_for_requests("denunciations", 1).await;

        let problems = bakery.status(1, |_| true).await.problems();
        let found = problems.iter().find(|it| it.diagnosis.contains(text));
        found.cloned().ok_or_else(|| format!("{problems:?}"))
    };
    wait_for(text, PATIENCE * 3, bake).await.unwrap()
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_dead_dal_node_is_reported_although_the_previous_cycle_is_unreadable_r55() {
    let mut bakery = Bakery::attesting(CYCLE - 100).await;
    for id in 1..=3 {
        bakery.world.kill(id);
    }
    bakery.chain.facts().level = CYCLE + 100;
    bakery.chain.facts().oldest_block = CYCLE + 90;
    for id in 1..=3 {
        bakery.world.start(id);
    }
    bakery.world.ready().await;

    let miss_slot = |level| bakery.chain.facts().dal_slots = Some((0, level));
    bake_until_reported(&bakery, "stopped attesting DAL slots", miss_slot).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_new_installation_without_a_dal_node_gets_no_dal_figure_or_problem_r55() {
    let bakery = Bakery::attesting(CYCLE + 100).await;
    bakery.chain.facts().oldest_block = CYCLE + 90;
    bakery
        .chain
        .stub("constants", json!({ "blocks_per_cycle": CYCLE }));

    let enough_for_a_stall = bakery.chain.requests("dal_participation") + 8;
    while bakery.chain.requests("dal_participation") < enough_for_a_stall {
        let level = bakery.chain.facts().level + 1;
        bakery.chain.facts().dal_slots = Some((0, level));
        bakery.bake(level, &[Kind::Attestation]).await;
        bakery.chain.wait_for_requests("denunciations", 1).await;
    }

    let status = bakery.status(1, |_| true).await;
    assert_eq!(severity_of(&status, Code::Missed), None);
    assert_eq!(status.keys[0].allowance.dal, None);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_shrinking_allowance_is_shown_and_alerts_across_a_change_of_leader_r55() {
    let mut bakery = Bakery::attesting(100).await;
    bakery
        .chain
        .stub("constants", json!({ "blocks_per_cycle": CYCLE }));

    let miss_slots = |level| bakery.set_participation(3 * CYCLE, CYCLE / 4 + level);
    let problem = bake_until_reported(&bakery, "keeps missing attestations", miss_slots).await;
    assert!(problem.severity == Severity::Soon && problem.is_advisory);

    // The next leader gets no reading of its own, so it keeps the verdict until that expires.
    bakery.chain.stub("participation", "<html>");
    for id in 1..=3 {
        let has_heard = |status: &Status| severity_of(status, Code::Missed).is_some();
        bakery.status(id, has_heard).await;
    }
    let leader = bakery.world.leader().await;
    bakery.world.kill(leader);
    let survivor = leader % 3 + 1;
    bakery.wait_for_poll().await;
    for expected in [Some(Severity::Soon), None] {
        let is_expected = |status: &Status| {
            let has_new_leader = status.leader.is_some_and(|id| id.0 != leader);
            has_new_leader && severity_of(status, Code::Missed) == expected
        };
        bakery.status(survivor, is_expected).await;
    }

    bakery.set_participation(3 * CYCLE, CYCLE + 1);
    let labels = format!(r#"{{key="{}",reward="attestations"}}"#, bakery.hash);
    for (metric, value) in [("allowance_used_ratio", "1.0"), ("reward_lost", "1")] {
        let line = format!("quorate_{metric}{labels} {value}");
        wait_for_metric(&bakery.world, survivor, &line).await;
    }
    let page = bakery.get(survivor, "/").await.body;
    assert!(page.contains("attestation rewards are lost"), "{page}");
}

#[tokio::test]
async fn a_cycle_without_rights_replaces_the_alert_for_a_silent_baker_r55() {
    let bakery = Bakery::attesting(CYCLE - 10).await;
    bakery.miss(CYCLE - 9..CYCLE - 5);
    bakery
        .wait_for_severity(Code::BakerSilent, Some(Severity::Now))
        .await;

    bakery
        .chain
        .stub("constants", json!({ "blocks_per_cycle": CYCLE }));
    bakery.chain.facts().level = CYCLE + 10;
    bakery.set_participation(0, 0);
    bakery.wait_for_text("no rights in this cycle").await;
    let status = bakery.status(1, |_| true).await;
    assert_eq!(severity_of(&status, Code::Missed), Some(Severity::Soon));
    assert_eq!(severity_of(&status, Code::BakerSilent), None);

    // The baker has missed nothing yet when its rights return.
    bakery.chain.facts().level = 2 * CYCLE + 10;
    bakery.set_participation(1500, 0);
    let has_rights = |status: &Status| status.keys[0].allowance.attestations.is_some();
    let status = bakery.status(1, has_rights).await;
    assert_eq!(status.not_baking, None);
}

#[tokio::test]
async fn an_unrevealed_nonce_is_urgent_until_it_has_lost_the_cycle_which_is_logged_r55() {
    let bakery = Bakery::attesting(CYCLE + 10).await;
    bakery.chain.facts().baked = vec![223];
    bakery.chain.facts().unrevealed_nonces = Some(vec![111, 223]);
    let nonce_problem = |status: &Status| {
        let problems = status.problems();
        problems
            .into_iter()
            .find(|it| it.diagnosis.contains("nonce"))
    };

    bakery.chain.facts().level = CYCLE + 94;
    let status = bakery
        .status(2, |status| nonce_problem(status).is_some())
        .await;
    let problem = nonce_problem(&status).unwrap();
    assert_eq!(problem.severity, Severity::Now);
    assert!(problem.diagnosis.contains("level 223"), "{problem}");
    assert!(problem.diagnosis.contains("30 minutes"), "{problem}");

    bakery.chain.facts().level = CYCLE + 400;
    let is_lost = |status: &Status| {
        let attestations = status.keys[0].allowance.attestations;
        attestations.is_some_and(|allowance| allowance.is_lost)
    };
    assert!(nonce_problem(&bakery.status(2, is_lost).await).is_none());

    bakery.chain.facts().level = 2 * CYCLE + 5;
    let result = "allowance_used_percent=0 unrevealed_nonce=223 lost=true";
    bakery.wait_for_line("totals for the cycle", result).await;
}

#[tokio::test]
async fn low_baking_power_and_the_cycle_without_rights_are_one_alert_r55() {
    let bakery = Bakery::attesting(100).await;
    bakery
        .chain
        .stub("constants", json!({ "minimal_stake": "6000000000" }));
    let wait_for_topic = async |text: &str| {
        let is_about = |problem: &Problem| problem.to_string().contains(text);
        let status = bakery
            .status(1, |status| status.problems().iter().any(is_about))
            .await;
        let problem = status.problems().into_iter().find(is_about).unwrap();
        assert!(problem.severity == Severity::Soon && problem.is_advisory);
        assert!(problem.to_string().contains("5999 tez"), "{problem}");
        bakery
            .get(1, "/metrics")
            .await
            .body
            .matches(r#"topic="missed/rights""#)
            .count()
    };

    bakery.chain.stub("baking_power", r#""5999999999""#);
    assert_eq!(wait_for_topic("Stake more before this cycle ends").await, 1);
    bakery.set_participation(0, 0);
    assert_eq!(wait_for_topic("no rights in this cycle").await, 1);

    bakery.set_participation(1500, 0);
    bakery.chain.stub("baking_power", r#""6000000000""#);
    bakery.wait_for_severity(Code::Missed, None).await;
}
