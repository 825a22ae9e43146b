//! The empty entries that an idle leader appends, in virtual time.

use std::sync::Arc;
use std::time::Duration;

use rules::NodeId;
use status::BLOCK_TIME_S;
use tezos::{Curve, SecretKey};
use tokio::time::sleep;

use super::simulated::{bootstrapped, enroll};

#[tokio::test(start_paused = true)]
async fn an_empty_entry_is_appended_only_after_more_than_a_level_of_silence_r18() {
    const LEVEL_TIME: Duration = Duration::from_secs(BLOCK_TIME_S);

    let nodes = bootstrapped(&Arc::default()).await;
    let view = nodes[&NodeId(1)].sees(|view| view.leader.is_some()).await;
    let leader = &nodes[&view.leader.unwrap()];
    let last_index = || leader.cluster.view().borrow().last_log_index.unwrap();
    let append_and_wait_a_level = async || {
        let secret = SecretKey::generate(Curve::Ed25519).unwrap();
        enroll(leader, secret.public_key().clone()).await;
        sleep(LEVEL_TIME).await;
    };

    append_and_wait_a_level().await;
    let first = last_index();
    for _ in 0..5 {
        append_and_wait_a_level().await;
    }
    assert_eq!(last_index(), first + 5);

    sleep(Duration::from_secs(1)).await;
    assert_eq!(last_index(), first + 6);
}
