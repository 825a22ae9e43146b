//! HSMs that are unreachable or hang while their PKCS#11 library keeps responding from its cache.
//! Nodes must detect the outage and recover from it without an operator.

use std::time::{Duration, Instant};

use shim_faults::{FaultAction, FaultRule};
use test_kit::wait_for;
use tezos::Curve;

use crate::support::ops_port::wait_for_metric;
use crate::support::raw;
use crate::support::shimmed::Shimmed;
use crate::support::world::{CURVES, Outcome, PATIENCE, attestation};

/// The PKCS#11 calls that the library can't serve without reaching the HSM.
const REMOTE_CALLS: [&str; 4] = ["C_Sign", "C_Decrypt", "C_GenerateRandom", "C_Login"];

impl Shimmed {
    fn start_outage(&self, id: u64, action: &FaultAction) {
        for function in REMOTE_CALLS {
            self.faults(id)
                .add(function, &FaultRule::new(function, action.clone()));
        }
    }

    /// Keeps requesting attestations as a baker would, and asserts that none is signed.
    async fn bake_during_outage(&mut self, duration: Duration) {
        let key = self.world.key(Curve::P256);
        let started = Instant::now();
        let mut blocks = tokio::time::interval(Duration::from_millis(500));

        loop {
            let block_time = blocks.tick().await.into_std();
            if block_time >= started + duration {
                return;
            }

            let message = attestation(&key, self.world.next_level_round(), 0);
            let outcome = self.world.try_sign(&[1, 2, 3], &key, &message).await;
            assert!(
                !matches!(outcome, Outcome::Signed(_)),
                "a request was signed during the outage"
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn every_key_signs_again_after_an_outage_of_all_hsms_r28() {
    let mut shimmed = Shimmed::everywhere(&CURVES).await;
    let keys = shimmed.world.cluster.keys().to_vec();

    for (code, seconds, restart) in [
        ("CKR_DEVICE_ERROR", 3, false),
        ("CKR_FUNCTION_FAILED", 60, false),
        ("CKR_USER_TYPE_INVALID", 3, true),
    ] {
        for id in 1..=3 {
            if restart {
                shimmed.world.kill(id);
            }
            shimmed.start_outage(id, &FaultAction::Return(code.into()));
            if restart {
                shimmed.world.start(id);
            }
        }

        shimmed
            .bake_during_outage(Duration::from_secs(seconds))
            .await;
        let keeps_trying = async || {
            let logins = [1, 2, 3].map(|id| shimmed.faults(id).used("C_Login"));
            let (_, output) = shimmed.world.run_command(1, &["cluster", "status"]).await;
            if logins.iter().all(|count| *count > 3) && output.contains(code) {
                Ok(())
            } else {
                Err(output)
            }
        };
        wait_for(
            "more logins than an unproven PIN is allowed",
            PATIENCE,
            keeps_trying,
        )
        .await
        .unwrap();

        for id in 1..=3 {
            for function in REMOTE_CALLS {
                shimmed.faults(id).remove(function);
            }
        }
        let restored_at = Instant::now();
        for id in 1..=3 {
            shimmed.world.wait_until_can_sign(id, &keys).await;
        }
        println!(
            "{code}: all nodes can sign {:.1?} after the HSM is back",
            restored_at.elapsed()
        );

        shimmed.wait_for_hellos().await;
        for key in &keys {
            let message = attestation(key, shimmed.world.next_level_round(), 0);
            shimmed
                .world
                .sign_with_retry(&[1, 2, 3], key, &message)
                .await
                .signature();
        }
    }

    shimmed.check_rules();
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn an_idle_follower_notices_that_its_hsm_hangs_r30() {
    let shimmed = Shimmed::everywhere(&CURVES).await;
    let world = &shimmed.world;
    let leader = world.leader().await;
    let follower = leader % 3 + 1;

    // Health checks must be cheap. Count the calls between two checks that reach the HSM.
    let faults = shimmed.faults(follower);
    let next_check = async || {
        let before = faults.calls("C_GenerateRandom");
        let checked = async || faults.calls("C_GenerateRandom") > before;
        wait_for("a check", PATIENCE, checked).await.unwrap();
        Instant::now()
    };
    let first = next_check().await;
    let second = next_check().await;

    let calls: Vec<_> = faults.log().into_iter().map(|call| call.function).collect();
    let between = calls
        .rsplit(|call| call == "C_GenerateRandom")
        .nth(1)
        .unwrap();
    println!(
        "an idle node calls C_GenerateRandom and {between:?} in {:.1?}",
        second - first
    );
    // On a busy machine, a check can be so late that the node reconnects.
    let reconnected = between.iter().any(|call| call == "C_Login");
    assert!(reconnected || between.len() <= 5, "{between:?}");

    // A hang right after a check takes the longest to detect.
    shimmed.start_outage(follower, &FaultAction::Hang);
    let hung_at = Instant::now();
    // The sealed key stays usable, because it is already in memory.
    wait_for_metric(world, follower, "quorate_keys_usable 1").await;
    println!(
        "the metric shows a hanging HSM after {:.1?}",
        hung_at.elapsed()
    );
    assert!(hung_at.elapsed() < Duration::from_secs(10));

    let shown = async || {
        let (_, status) = world.run_command(leader, &["cluster", "status"]).await;
        let page = raw::exchange(world.node(leader).ports().ops, &raw::get("/")).await;

        let node = format!("n{follower} (");
        for text in [status, page.body] {
            let has_warning = text
                .lines()
                .any(|line| line.contains(&node) && line.contains(") cannot sign"));
            if !has_warning {
                return Err(text);
            }
        }
        Ok(())
    };
    wait_for("the warning", PATIENCE, shown).await.unwrap();
}
