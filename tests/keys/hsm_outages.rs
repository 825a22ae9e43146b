//! HSMs that are away or hang, while their library still answers from its memory. No operator helps.

use std::time::{Duration, Instant};

use shim_faults::{FaultAction, FaultRule};
use test_kit::wait_for;
use tezos::Curve;

use crate::cluster::power::reports;
use crate::support::raw;
use crate::support::shimmed::Shimmed;
use crate::support::world::{CURVES, Outcome, PATIENCE, attestation};

/// The calls that need the device.
const REMOTE: [&str; 4] = ["C_Sign", "C_Decrypt", "C_GenerateRandom", "C_Login"];

impl Shimmed {
    fn take_away(&self, id: u64, action: &FaultAction) {
        for function in REMOTE {
            self.faults(id)
                .add(function, &FaultRule::new(function, action.clone()));
        }
    }

    /// Asks in vain for some time, as a baker does.
    async fn bake_for(&mut self, time: Duration) {
        let (key, started) = (self.world.key(Curve::P256), Instant::now());
        let mut blocks = tokio::time::interval(Duration::from_millis(500));
        while blocks.tick().await.into_std() < started + time {
            let message = attestation(&key, self.world.next_level_round(), 0);
            let outcome = self.world.ask(&[1, 2, 3], &key, &message).await;
            assert!(
                !matches!(outcome, Outcome::Signed(_)),
                "the HSM is not away"
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn every_key_signs_again_after_all_hsms_were_away_r28() {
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
            shimmed.take_away(id, &FaultAction::Return(code.into()));
            if restart {
                shimmed.world.start(id);
            }
        }
        shimmed.bake_for(Duration::from_secs(seconds)).await;
        let tried = async || {
            let logins = [1, 2, 3].map(|id| shimmed.faults(id).used("C_Login"));
            let (_, said) = shimmed.world.said(1, &["cluster", "status"]).await;
            let holds = logins.iter().all(|count| *count > 3) && said.contains(code);
            holds.then_some(()).ok_or(said)
        };
        wait_for("more logins than a new PIN gets", PATIENCE, tried)
            .await
            .unwrap();
        for id in 1..=3 {
            REMOTE
                .iter()
                .for_each(|name| shimmed.faults(id).remove(name));
        }
        let back = Instant::now();
        for id in 1..=3 {
            shimmed.world.can_sign(id, &keys).await;
        }
        println!(
            "{code}: all nodes can sign {:.1?} after the HSM is back",
            back.elapsed()
        );
        shimmed.wait_for_hellos().await;
        for key in &keys {
            let message = attestation(key, shimmed.world.next_level_round(), 0);
            shimmed
                .world
                .insist(&[1, 2, 3], key, &message)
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
    let (world, leader) = (&shimmed.world, shimmed.world.leader().await);
    let follower = leader % 3 + 1;

    // What the checks cost, from one that reaches the device to the next.
    let faults = shimmed.faults(follower);
    let next_check = async || {
        let before = faults.calls("C_GenerateRandom");
        let checked = async || {
            (faults.calls("C_GenerateRandom") > before)
                .then_some(())
                .ok_or_else(String::new)
        };
        wait_for("a check", PATIENCE, checked).await.unwrap();
        Instant::now()
    };
    let (first, second) = (next_check().await, next_check().await);
    let calls: Vec<_> = faults.log().into_iter().map(|call| call.function).collect();
    let between = calls
        .rsplit(|call| call == "C_GenerateRandom")
        .nth(1)
        .unwrap();
    println!(
        "an idle node calls C_GenerateRandom and {between:?} in {:.1?}",
        second - first
    );
    // On a busy machine, a check may be so late that the node connects again.
    let connected = between.iter().any(|call| call == "C_Login");
    assert!(connected || between.len() <= 5, "{between:?}");

    // Right after a check, it takes longest.
    shimmed.take_away(follower, &FaultAction::Hang);
    let hung = Instant::now();
    // The sealed key is in memory.
    reports(world, follower, "quorate_keys_usable 1").await;
    println!(
        "the metric shows a hanging HSM after {:.1?}",
        hung.elapsed()
    );
    assert!(hung.elapsed() < Duration::from_secs(10));
    let shown = async || {
        let (_, status) = world.said(leader, &["cluster", "status"]).await;
        let page = raw::exchange(world.node(leader).ports().ops, &raw::get("/")).await;
        let lacks = |text: &String| {
            !text
                .lines()
                .any(|it| it.contains(&format!("n{follower} (")) && it.contains(") cannot sign"))
        };
        [status, page.body]
            .into_iter()
            .find(lacks)
            .map_or(Ok(()), Err)
    };
    wait_for("the warning", PATIENCE, shown).await.unwrap();
}
