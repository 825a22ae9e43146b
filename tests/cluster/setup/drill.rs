//! Tests `quorate drill` with a mock baker that attests more than once per second.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::Pid;
use test_kit::device::{Device, DeviceFault, Model};
use test_kit::wait_for_blocking;
use tezos::SecretKey;

use super::site::Site;
use crate::support::world::PATIENCE;

/// Runs `work` while a baker requests attestations from `nodes`, starting each level with the node
/// that last responded. Returns the number of missed levels.
fn while_baking(site: &Site, mut nodes: Vec<u8>, work: impl FnOnce()) -> u32 {
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let is_done = AtomicBool::new(false);
    let missed = AtomicU32::new(0);
    assert!(site.signs(1, 8_012_371));

    thread::scope(|scope| {
        scope.spawn(|| {
            for level in (8_012_372..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                match nodes.iter().position(|node| site.attests(*node, level)) {
                    Some(first) => nodes.rotate_left(first),
                    None => {
                        missed.fetch_add(1, Ordering::Relaxed);
                    }
                }
                thread::sleep(Duration::from_millis(700));
            }
        });

        // Stop the baker even if `work` panics, or the scope would wait forever.
        let _stop = StopOnDrop(&is_done);
        work();
    });
    missed.into_inner()
}

fn is_frozen(node: Pid) -> bool {
    let status = format!("/proc/{}/status", node.as_raw_nonzero());
    fs::read_to_string(status).unwrap().contains("State:\tT")
}

#[test]
fn a_drill_passes_and_check_says_when() {
    let site = Site::of_three();

    let missed = while_baking(&site, vec![1, 2, 3], || {
        let passed = "
            This pauses n1 for three levels. ... Type yes to continue: «yes»
            ... paused. ... returned * signatures ... passed. Fault tolerance: 1 node.
            ... No alert is set up, ...";
        site.run(1, "drill").exits_with(0, passed);
    });
    assert_eq!(missed, 0);
    site.wait_for_output(2, "check", "ago, n2 never and n3 never.");

    site.kill(1);
    site.run(2, "drill --yes")
        .exits_with(1, "quorate: ... no fault tolerance. Run: quorate status");

    site.script(1, "setup --yes").unwrap();
    site.wait_for_output(1, "check", "ago, n2 never and n3 never.");
}

#[test]
#[ignore = "in test-rest"]
fn a_drill_fails_if_the_baker_reaches_no_other_node() {
    let site = Site::of_three();
    while_baking(&site, vec![1], || {
        let failed =
            "... signed no attestations. quorate: ... no other node received the attestation ...";
        site.run(1, "drill --yes").exits_with(1, failed);
        site.wait_for_problem(2, "check", "drill_failed", "n1");
    });
}

#[test]
#[ignore = "needs pkill"]
fn node_resumes_after_the_drill_command_is_killed() {
    test_kit::need("pkill");
    let site = Site::of_three();
    let node = site.pid(2);

    while_baking(&site, vec![1, 3], || {
        for signal in ["INT", "KILL"] {
            site.wait_for_fault_tolerance(2, 1);
            let drill = site.run(2, "drill --yes").play("... paused.");
            let start = Instant::now();
            wait_for_blocking("the node to freeze", PATIENCE, || is_frozen(node)).unwrap();

            let pkill = test_kit::command("pkill")
                .args(["--signal", signal, "-P", &drill.id().to_string()])
                .status()
                .unwrap();
            assert!(pkill.success());

            // The drill would resume the node after 21 seconds anyway.
            let limit = Duration::from_secs(15).saturating_sub(start.elapsed());
            wait_for_blocking(
                &format!("the node to resume after SIG{signal}"),
                limit,
                || !is_frozen(node),
            )
            .unwrap();
        }
    });
}

/// Creates a cluster in which nodes 1 and 2 each have a device, and node 3 only votes.
fn site_with_devices() -> (Site, [Arc<Device>; 2]) {
    let site = Site::new();
    let keys: Arc<[SecretKey]> = [SecretKey::parse(&site.expand("$SECRET")).unwrap()].into();
    let devices = [(); 2]
        .map(|()| Device::start(Model::OctezSigner, "http://127.0.0.1:0", Arc::clone(&keys)));

    let setup = "setup --octez-node 10.0.0.10 --baker $BAKER --authorized-key $CLIENT_KEY --yes";
    let printed = site
        .script(1, &format!("{setup} --signer {}", devices[0].address))
        .unwrap();
    let join = printed.trim().strip_prefix("quorate ").unwrap();
    site.script(2, &format!("{join} --signer {}", devices[1].address))
        .unwrap();
    site.script(3, &format!("{join} --signer none")).unwrap();
    site.wait_for_fault_tolerance(1, 1);
    (site, devices)
}

#[test]
#[ignore = "in test-rest"]
fn a_drill_waits_until_a_slow_attestation_is_delivered() {
    let (site, devices) = site_with_devices();
    let node = site.pid(1);
    assert!(site.signs(1, 8_012_371));
    for device in &devices {
        device.state().delay = Duration::from_millis(800);
    }

    let drill = site.run(1, "drill --yes").play("... next attestation.");
    thread::sleep(Duration::from_millis(500));
    assert!(site.signs(1, 8_012_372));

    // A node that was frozen too early replies only after the drill, and isn't frozen again.
    wait_for_blocking("the node to freeze after its reply", PATIENCE, || {
        is_frozen(node)
    })
    .unwrap();
    drill.play("... n1 is paused.").press_ctrl_c();
}

#[test]
#[ignore = "in test-rest"]
fn a_drill_promptly_reports_a_spare_device_that_refuses_to_sign() {
    let (site, devices) = site_with_devices();
    while_baking(&site, vec![3], || {
        let is_first_leading = !devices[0].state().signed.is_empty();
        let leader = if is_first_leading { 1 } else { 2 };
        devices[usize::from(is_first_leading)].state().fault = Some(DeviceFault::Refuses);

        site.run(leader, "drill --yes").exits_with(
            1,
            "... quorate: the drill has failed: ... can no longer sign with ...",
        );
        site.wait_for_problem(leader, "check", "drill_failed", &format!("n{leader}"));
    });
}
