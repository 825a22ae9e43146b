//! What the metrics show of requests and keys.

use super::*;

#[tokio::test(start_paused = true)]
async fn every_reply_is_counted_by_its_result_r45() {
    let (world, signer) = cluster(3, Curve::Ed25519).await;
    let (leader, follower) = (world.leader().await, world.follower().await);
    signature(
        &world
            .ask(follower, sign_request(&signer.key(), attestation(10, 1)))
            .await,
    );
    signature(
        &world
            .ask(leader, sign_request(&signer.key(), attestation(10, 1)))
            .await,
    );
    refusal(
        &world
            .ask(leader, sign_request(&signer.key(), attestation(10, 2)))
            .await,
    );
    refusal(
        &world
            .ask(follower, sign_request(&signer.key(), attestation(10, 3)))
            .await,
    );
    (1..=3).for_each(|node| world.cut(node));
    world
        .ask(follower, sign_request(&signer.key(), attestation(11, 1)))
        .await;

    let of = |node: u64| world.nodes[&node].metrics.text().unwrap();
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
            of(node).lines().any(|found| found == line),
            "{line}\n{}",
            of(node)
        );
    }
    assert!(
        of(follower).contains("quorate_refusals_total{reason=\"conflict\"} 0\n"),
        "the leader counted them"
    );
}

#[tokio::test(start_paused = true)]
async fn a_request_retried_during_an_hsm_restart_is_counted_once_r45() {
    let (world, signer) = cluster(3, Curve::Ed25519).await;
    let (leader, follower) = (world.leader().await, world.follower().await);
    let counted = |text: &str| {
        let texts = world
            .nodes
            .values()
            .map(|node| node.metrics.text().unwrap());
        let lines = texts.flat_map(|all| all.lines().map(str::to_owned).collect::<Vec<_>>());
        let counts = lines.filter_map(|line| {
            let (series, count) = line.rsplit_once(' ')?;
            series.contains(text).then(|| count.parse::<u64>().unwrap())
        });
        counts.sum::<u64>()
    };
    for (failures, level, node) in [(1, 10, leader), (2, 11, follower)] {
        let asked = || world.ask(node, sign_request(&signer.key(), attestation(level, 1)));
        let tries = signer.signed();
        signer.restart(true);
        assert_eq!(asked().await.reason(), Some("cannot_sign"));
        assert!(signer.signed() > tries + 1, "it was not tried again");
        assert_eq!(counted("failures_total{"), failures);
        let back = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            signer.restart(false);
        };
        signature(&tokio::join!(asked(), back).0);
        assert_eq!(counted("failures_total{"), failures);
    }
    assert_eq!(counted(r#"result="failed""#), 2);
}

#[tokio::test(start_paused = true)]
async fn the_metrics_show_each_high_watermark() {
    let (world, signer) = cluster(1, Curve::Ed25519).await;
    signature(
        &world
            .ask(1, sign_request(&signer.key(), attestation(10, 1)))
            .await,
    );
    let source: crate::ops::health::Source = Arc::new(|| crate::ops::health::Facts {
        view: crate::cluster::View {
            me: Some(1),
            leader: Some(1),
            is_leader: true,
            quorum_ack_at: Some(Instant::now()),
            ..Default::default()
        },
        ..Default::default()
    });
    let monitor = crate::ops::health::Monitor::start(
        source,
        &Times::default(),
        crate::cluster::Ticker::start(),
    );
    let node = &world.nodes[&1];
    let replica = node.path.replica().clone();
    node.metrics
        .register_collector(crate::ops::health::ClusterMetrics::new(replica, monitor));
    let text = node.metrics.text().unwrap();
    let short: String = signer.key().hash().to_string().chars().take(12).collect();
    let watermark = format!(
        "quorate_watermark_level{{key=\"{short}\",chain=\"NetXdQprcVkpaWU\",kind=\"attestation\"}} 10"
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
