//! Tests the metrics for requests and watermarks.

use rules::NodeId;

use super::*;
use crate::cluster::{Ticker, View};
use crate::ops::health;
use crate::tasks::Tasks;

#[tokio::test(start_paused = true)]
async fn every_reply_is_counted_by_its_result_r45() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let leader = world.leader().await;
    let follower = world.follower().await;

    assert_signed(&world.sign(follower, &signer, attestation(10, 1)).await);
    assert_signed(&world.sign(leader, &signer, attestation(10, 1)).await);

    refusal(&world.sign(leader, &signer, attestation(10, 2)).await);
    refusal(&world.sign(follower, &signer, attestation(10, 3)).await);

    for node in (1..=3).map(NodeId) {
        world.cut(node);
    }
    world.sign(follower, &signer, attestation(11, 1)).await;

    let scrape = |node: NodeId| world.nodes[&node].metrics.encode_text().unwrap();
    for (node, line) in [
        (
            leader,
            r#"quorate_requests_total{kind="attestation",result="signed",path="for_peer"} 1"#,
        ),
        (
            leader,
            r#"quorate_requests_total{kind="attestation",result="signed",path="local"} 1"#,
        ),
        (
            leader,
            r#"quorate_requests_total{kind="attestation",result="refused",path="local"} 1"#,
        ),
        (leader, r#"quorate_refusals_total{reason="conflict"} 2"#),
        (
            leader,
            r#"quorate_stage_duration_seconds_count{stage="commit"} 4"#,
        ),
        (
            follower,
            r#"quorate_requests_total{kind="attestation",result="signed",path="forwarded"} 1"#,
        ),
        (follower, r#"quorate_failures_total{reason="no_leader"} 1"#),
    ] {
        assert!(
            scrape(node).lines().any(|found| found == line),
            "{line}\n{}",
            scrape(node)
        );
    }

    assert!(
        scrape(follower).contains("quorate_refusals_total{reason=\"conflict\"} 0\n"),
        "the leader counted them"
    );
}

#[tokio::test(start_paused = true)]
async fn a_request_retried_during_an_hsm_restart_is_counted_once_r45() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let leader = world.leader().await;
    let follower = world.follower().await;

    // Sums the matching series across all nodes.
    let total = |pattern: &str| {
        let mut sum = 0;

        for node in world.nodes.values() {
            for line in node.metrics.encode_text().unwrap().lines() {
                if let Some((series, count)) = line.rsplit_once(' ')
                    && series.contains(pattern)
                {
                    sum += count.parse::<u64>().unwrap();
                }
            }
        }

        sum
    };

    for (failures, level, node) in [(1, 10, leader), (2, 11, follower)] {
        let send = || world.sign(node, &signer, attestation(level, 1));
        let attempts = signer.signed();
        signer.set_restarting(true);
        assert_eq!(send().await.reason().map(Reason::name), Some("cannot_sign"));
        assert!(
            signer.signed() > attempts + 1,
            "the request was not retried"
        );
        assert_eq!(total("failures_total{"), failures);

        let recover = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            signer.set_restarting(false);
        };
        assert_signed(&tokio::join!(send(), recover).0);
        assert_eq!(total("failures_total{"), failures);
    }

    assert_eq!(total(r#"result="failed""#), 2);
}

#[tokio::test(start_paused = true)]
async fn the_metrics_show_each_high_watermark() {
    let (world, signer) = start_cluster(1, Curve::Ed25519).await;
    assert_signed(&world.sign(NodeId(1), &signer, attestation(10, 1)).await);

    let source: health::HealthFactsSource = Arc::new(|| health::HealthFacts {
        view: View {
            own_id: Some(NodeId(1)),
            leader: Some(NodeId(1)),
            is_leader: true,
            quorum_ack_at: Some(Instant::now()),
            ..Default::default()
        },
        ..Default::default()
    });
    let monitor = health::Monitor::start(
        source,
        &Times::default(),
        Ticker::start(),
        Tasks::new(|name| panic!("the {name} task crashed")),
    );
    let node = &world.nodes[&NodeId(1)];
    let replica = node.path.replica().clone();
    node.metrics
        .register_collector(health::ClusterMetrics::new(replica, monitor));
    let text = node.metrics.encode_text().unwrap();
    let short: String = signer.key().hash().to_string().chars().take(12).collect();
    let watermark = format!(
        "quorate_watermark_level{{key=\"{short}\",chain=\"NetXdQprcVkpaWU\",\
         kind=\"attestation\"}} 10"
    );

    for line in [
        watermark.as_str(),
        "quorate_raft_is_leader 1",
        "quorate_ready 0",
        r#"quorate_health_check{name="voter"} 0"#,
        r#"quorate_health_check{name="serving"} 1"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}
