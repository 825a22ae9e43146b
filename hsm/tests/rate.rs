//! Compares the number of signatures per second with and without the module process.
#![allow(
    clippy::unwrap_used,
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking"
)]

#[path = "softhsm/token.rs"]
mod token;

use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, ObjectClass};
use cryptoki::session::UserType;
use cryptoki::types::AuthPin;
use tezos::Curve;

use token::{Token, key, wait_until_ready};

const SESSIONS: usize = 4;
const TIME: Duration = Duration::from_secs(2);

/// Measures the baseline by calling SoftHSM directly. The test below runs this as a subprocess.
#[test]
#[ignore = "only runs as a child of other tests"]
fn subprocess_main() {
    if std::env::var_os("SOFTHSM2_CONF").is_none() {
        return;
    }

    let module = Pkcs11::new(shim_faults::softhsm().unwrap()).unwrap();
    module
        .initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))
        .unwrap();
    let slot = module.get_slots_with_initialized_token().unwrap()[0];
    let login = module.open_ro_session(slot).unwrap();
    login
        .login(UserType::User, Some(&AuthPin::new("1234".into())))
        .unwrap();

    let until = Instant::now() + TIME;
    let threads: Vec<_> = (0..SESSIONS)
        .map(|_| {
            let session = module.open_ro_session(slot).unwrap();
            thread::spawn(move || {
                let template = [
                    Attribute::Class(ObjectClass::PRIVATE_KEY),
                    Attribute::Id(vec![2]),
                ];
                let key = session.find_objects(&template).unwrap()[0];
                let mut count = 0_u64;
                while Instant::now() < until {
                    session.sign(&Mechanism::Ecdsa, key, &[7; 32]).unwrap();
                    count += 1;
                }
                count
            })
        })
        .collect();

    let count: u64 = threads
        .into_iter()
        .map(|thread| thread.join().unwrap())
        .sum();
    println!("rate {count}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn the_module_process_signs_under_sustained_load() {
    let token = Token::new();
    let mut config = token.relaxed_config();
    config.module = shim_faults::softhsm().unwrap();

    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "--ignored", "subprocess_main", "--nocapture"])
        .envs(&config.launch.set_env)
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let direct: f64 = text
        .split("rate ")
        .nth(1)
        .and_then(|rest| rest.split_whitespace().next())
        .unwrap()
        .parse()
        .unwrap();

    let module = Arc::new(token.start_with(config));
    wait_until_ready(&module).await;
    let key = key(&module, Curve::Secp256k1);
    let until = Instant::now() + TIME;
    // Twice as many requests as sessions, so no session is idle.
    let tasks: Vec<_> = (0..SESSIONS * 2)
        .map(|_| {
            let module = Arc::clone(&module);
            tokio::spawn(async move {
                let mut count = 0_f64;
                while Instant::now() < until {
                    module.sign(key, [7; 32]).await.unwrap();
                    count += 1.0;
                }
                count
            })
        })
        .collect();
    let mut isolated = 0.0;
    for task in tasks {
        isolated += task.await.unwrap();
    }

    let seconds = TIME.as_secs_f64();
    println!(
        "secp256k1, {SESSIONS} sessions: {:.0}/s through the process, {:.0}/s alone, ratio {:.2}",
        isolated / seconds,
        direct / seconds,
        isolated / direct
    );
    assert!(isolated > 0.0);
}
