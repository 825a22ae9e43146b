//! The module process has only what it needs (R32).

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use hsm::parent::Module;
use rustix::process::geteuid;

use crate::token::{Token, wait_until_ready};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM and root"]
async fn a_module_process_has_only_what_it_needs_r32() {
    let token = Token::with_pin(b"secret pin of 1234");
    let held = fs::File::open(token.path().join("softhsm2.conf")).unwrap();

    // `PATH` stands in for a secret variable, because a test can't safely set one.
    let mut config = token.relaxed_config();
    config.launch.remove_env.insert("PATH".to_owned());
    let other = token.ready_relaxed().await;
    let module = token.start_with(config);
    wait_until_ready(&module).await;

    let child = PathBuf::from(format!("/proc/{}", newest_pid(&token)));
    let read =
        |name: &str| String::from_utf8_lossy(&fs::read(child.join(name)).unwrap()).into_owned();
    let status = read("status");
    assert!(status.contains("NoNewPrivs:\t1"), "{status}");

    let limits = read("limits");
    let core = limits
        .lines()
        .find(|line| line.starts_with("Max core"))
        .unwrap();
    assert_eq!(
        core.split_whitespace().filter(|word| *word == "0").count(),
        2,
        "{core}"
    );
    assert!(!read("cmdline").contains("secret"), "{}", read("cmdline"));

    // Only root can read more, because the process is not dumpable.
    test_kit::require_root();
    let environment = read("environ");
    let names: BTreeSet<_> = environment
        .split('\0')
        .filter_map(|variable| variable.split('=').next())
        .collect();
    assert!(!names.contains("PATH"), "{names:?}");
    assert!(
        names.contains("SOFTHSM2_CONF") && names.contains("HOME"),
        "{names:?}"
    );
    assert!(
        !environment.contains("secret pin"),
        "the PIN is in its environment"
    );

    let open = files(&child.join("fd"));
    let sockets: BTreeSet<_> = open
        .iter()
        .filter(|file| file.starts_with("socket:"))
        .collect();
    assert_eq!(sockets.len(), 1, "{open:?}");
    let ours = files(Path::new("/proc/self/fd"));
    assert!(
        !ours.contains(sockets.first().unwrap().as_str()),
        "its end of the socket is ours too"
    );

    let conf = token.path().join("softhsm2.conf").display().to_string();
    assert!(ours.contains(&conf) && !open.contains(&conf), "{open:?}");
    drop((held, other));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SoftHSM"]
async fn its_own_user_cannot_trace_a_module_process_r32() {
    let token = Token::new();
    let mut config = token.relaxed_config();
    if geteuid().is_root() {
        test_kit::need("setpriv");
        // Copies, because only root can read the build directory.
        let program = token.path().join("hsm-child");
        fs::copy(&config.launch.program, &program).unwrap();
        let module = token.path().join("module.so");
        fs::copy(&config.module, &module).unwrap();
        config.module = module;
        let chmod = Command::new("chmod")
            .args(["-R", "a+rwX"])
            .arg(token.path())
            .status();
        assert!(chmod.unwrap().success());

        config.launch.program = "setpriv".into();
        config.launch.arguments = ["--reuid=65534", "--clear-groups"].map(Into::into).to_vec();
        config.launch.arguments.push(program.into());
    }

    let module = token.start_with(config);
    wait_until_ready(&module).await;

    // If a process isn't dumpable, its files in /proc belong to root.
    let child = fs::metadata(format!("/proc/{}/environ", token.pid())).unwrap();
    assert_eq!(child.uid(), 0);
    let status = fs::read_to_string(format!("/proc/{}/status", token.pid())).unwrap();
    assert!(!status.contains("Uid:\t0"), "{status}");
    drop::<Module>(module);
}

/// Returns the process that loaded the module last.
fn newest_pid(token: &Token) -> u32 {
    let log = token.faults.log();
    let mut loads = log.iter().filter(|call| call.function == "C_Initialize");
    loads.next_back().unwrap().pid
}

/// Returns the open files of a process.
fn files(dir: &Path) -> BTreeSet<String> {
    fs::read_dir(dir)
        .unwrap()
        .filter_map(|entry| fs::read_link(entry.ok()?.path()).ok())
        .map(|file| file.display().to_string())
        .collect()
}
