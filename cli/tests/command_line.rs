//! Runs the real executable to check its exit codes, its files and its handling of secrets.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs::{self, File, Permissions};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;
use tezos::{Curve, SecretKey};

const PASSWORD: &str = "a-password-that-appears-nowhere";

/// A directory with one node's configuration. It lives on the target directory's disk, because a
/// node refuses to keep its data on tmpfs.
struct TestDir {
    dir: TempDir,
}

impl TestDir {
    fn new() -> Self {
        let test_dir = Self {
            dir: TempDir::new_in(test_kit::node_base_dir(
                env!("CARGO_TARGET_TMPDIR").as_ref(),
            ))
            .unwrap(),
        };
        test_dir.set_password(PASSWORD);

        let config = "data_dir = \"data\"\n\
            [peers]\nlisten = \"127.0.0.1:0\"\naddress = \"127.0.0.1:7101\"\n\
            [signer]\nlisten = \"127.0.0.1:0\"\n[ops]\nlisten = \"127.0.0.1:0\"\n\
            [[keystore]]\nbackend = \"file\"\npassword_file = \"password\"\n\
            [times]\ndrain_wait_ms = 1\n[log]\nlevel = \"trace\"\n";
        test_dir.write_file("node.toml", config);
        test_dir
    }

    fn write_file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        File::create(&path)
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
        path
    }

    fn set_password(&self, password: &str) {
        let path = self.write_file("password", password);
        fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command
            .arg("--config")
            .arg(self.dir.path().join("node.toml"))
            .args(arguments);
        command.stdin(Stdio::null());
        command
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    fn exit_code(&self, arguments: &[&str]) -> Option<i32> {
        self.run(arguments).status.code()
    }

    fn import(&self, secret: &str) -> Output {
        let mut command = self.command(&["key", "import"]);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(secret.as_bytes())
            .unwrap();
        child.wait_with_output().unwrap()
    }

    /// Starts a node and waits until it logs `started`. Returns the process, its log stream and
    /// what it has logged so far.
    fn start(&self) -> (Child, BufReader<std::process::ChildStderr>, String) {
        let mut child = self
            .command(&["node"])
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap());
        let mut printed = String::new();
        while !printed.contains("started") {
            assert_ne!(
                log.read_line(&mut printed).unwrap(),
                0,
                "the node exited:\n{printed}"
            );
        }
        (child, log, printed)
    }
}

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// R32, with logging at the trace level. Also covers R33: SIGTERM shuts a node down gracefully.
#[test]
fn no_secret_is_in_arguments_output_or_logs_r32() {
    let test_dir = TestDir::new();
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let secret_text = secret.reveal();

    let mut printed = text(&test_dir.run(&["init"]));
    let imported = test_dir.import(&format!("unencrypted:{}\n", *secret_text));
    assert!(imported.status.success(), "{}", text(&imported));
    printed.push_str(&text(&imported));

    let (mut child, mut log, started) = test_dir.start();
    printed.push_str(&started);
    let argv = fs::read(format!("/proc/{}/cmdline", child.id())).unwrap();
    printed.push_str(&String::from_utf8_lossy(&argv));

    let limits = fs::read_to_string(format!("/proc/{}/limits", child.id())).unwrap();
    let core_limit = limits
        .lines()
        .find(|line| line.starts_with("Max core file size"))
        .unwrap();
    assert_eq!(
        core_limit.split_whitespace().nth(4),
        Some("0"),
        "{core_limit}"
    );

    let listed = test_dir.run(&["key", "list"]);
    assert!(
        text(&listed).contains(&secret.public_key().to_string()),
        "{}",
        text(&listed)
    );
    printed.push_str(&text(&listed));

    let socket = test_dir.dir.path().join("data/admin.sock");
    assert_eq!(
        fs::metadata(&socket).unwrap().permissions().mode() & 0o777,
        0o600
    );

    let pid = i32::try_from(child.id()).unwrap();
    let pid = rustix::process::Pid::from_raw(pid).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    log.read_to_string(&mut printed).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0), "{printed}");
    assert!(!socket.exists());

    assert!(
        printed.contains("quorate") && printed.contains("draining"),
        "{printed}"
    );
    for sensitive in [
        PASSWORD,
        &**secret_text,
        secret_text.trim_start_matches("edsk"),
    ] {
        assert!(!printed.contains(sensitive), "a secret was leaked");
    }
}

#[test]
fn an_invalid_configuration_exits_64() {
    let test_dir = TestDir::new();
    test_dir.write_file(
        "node.toml",
        "data_dir = \"data\"\nnonsense = 1\n[peers]\naddress = \"n\"\n",
    );

    for arguments in [&["config", "check"][..], &["init"], &["node"], &["status"]] {
        let output = test_dir.run(arguments);
        assert_eq!(output.status.code(), Some(64), "{arguments:?}");
        let printed = text(&output);
        assert!(
            printed.contains("node.toml:2: nonsense") && printed.contains(":4: peers.address"),
            "{printed}"
        );
    }
    assert!(!test_dir.dir.path().join("data").exists());
    assert_eq!(test_dir.exit_code(&["frobnicate"]), Some(64));
}

/// R46: a node with a configured audit file must not run without it. The error comes before the
/// node binds a port or touches its data directory.
#[test]
fn an_unwritable_audit_file_exits_64_r46() {
    let test_dir = TestDir::new();
    let config = fs::read_to_string(test_dir.dir.path().join("node.toml")).unwrap();
    test_dir.write_file(
        "node.toml",
        &format!("audit_file = \"no/such/audit\"\n{config}"),
    );

    for arguments in [&["config", "check"][..], &["node"]] {
        let output = test_dir.run(arguments);
        assert_eq!(
            output.status.code(),
            Some(64),
            "{arguments:?}: {}",
            text(&output)
        );
        assert!(text(&output).contains("audit_file"), "{}", text(&output));
    }
    test_dir.write_file("node.toml", &format!("audit_file = \"audit\"\n{config}"));
    assert_eq!(test_dir.exit_code(&["config", "check"]), Some(0));
    assert!(
        !test_dir.dir.path().join("audit").exists(),
        "`config check` must not create the file"
    );
}

#[test]
fn sighup_reopens_the_audit_file() {
    let test_dir = TestDir::new();
    let config = fs::read_to_string(test_dir.dir.path().join("node.toml")).unwrap();
    test_dir.write_file("node.toml", &format!("audit_file = \"audit\"\n{config}"));
    assert_eq!(test_dir.exit_code(&["init"]), Some(0));
    let (mut child, mut log, _printed) = test_dir.start();

    let audit = test_dir.dir.path().join("audit");
    assert_eq!(
        fs::metadata(&audit).unwrap().permissions().mode() & 0o777,
        0o600
    );

    fs::remove_file(&audit).unwrap();
    let pid = rustix::process::Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::HUP).unwrap();
    let mut printed = String::new();
    while !printed.contains("reopened the audit file") {
        assert_ne!(
            log.read_line(&mut printed).unwrap(),
            0,
            "the node exited:\n{printed}"
        );
    }
    assert!(audit.exists());
    assert_eq!(test_dir.exit_code(&["status"]), Some(0));

    child.kill().unwrap();
    child.wait().unwrap();
}

/// R9: a node that has lost its data directory must not start over with an empty one.
#[test]
fn a_node_without_a_data_dir_exits_66_r9() {
    let test_dir = TestDir::new();
    assert_eq!(test_dir.exit_code(&["init"]), Some(0));
    assert_eq!(test_dir.exit_code(&["init"]), Some(66));

    // Simulate a wiped disk on which the operator has recreated the key directory.
    fs::remove_dir_all(test_dir.dir.path().join("data")).unwrap();
    fs::create_dir_all(test_dir.dir.path().join("data/keys")).unwrap();
    let output = test_dir.run(&["node"]);
    assert_eq!(output.status.code(), Some(66), "{}", text(&output));
    fs::remove_dir_all(test_dir.dir.path().join("data")).unwrap();
    let bare = test_dir.write_file(
        "bare.toml",
        "data_dir = \"data\"\n[peers]\naddress = \"n:1\"\n",
    );
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .arg("node")
        .arg("--config")
        .arg(bare)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(66), "{}", text(&output));
    assert!(!test_dir.dir.path().join("data").exists());
}

#[test]
fn a_wrong_password_exits_77() {
    let test_dir = TestDir::new();
    assert_eq!(test_dir.exit_code(&["init"]), Some(0));
    assert_eq!(test_dir.exit_code(&["key", "generate", "p256"]), Some(0));

    test_dir.set_password("another");
    let output = test_dir.run(&["node"]);
    assert_eq!(output.status.code(), Some(77), "{}", text(&output));
}

/// R40: only one process can use a data directory, and its lock is released when it dies.
#[test]
fn a_data_dir_is_locked_by_one_process_r40() {
    let test_dir = TestDir::new();
    assert_eq!(test_dir.exit_code(&["init"]), Some(0));
    let (mut first, _log, _printed) = test_dir.start();
    let output = test_dir.run(&["node"]);
    assert_eq!(output.status.code(), Some(74), "{}", text(&output));
    assert!(
        text(&output).contains("another process"),
        "{}",
        text(&output)
    );
    assert_eq!(
        test_dir.exit_code(&["status"]),
        Some(0),
        "the first node must still respond"
    );

    first.kill().unwrap();
    first.wait().unwrap();
    let (mut second, _log, _printed) = test_dir.start();
    assert_eq!(test_dir.exit_code(&["status"]), Some(0));

    second.kill().unwrap();
    second.wait().unwrap();
    assert_eq!(test_dir.exit_code(&["status"]), Some(1));
}

#[test]
fn a_secret_in_the_wrong_place_is_not_printed_r32() {
    let dir = TestDir::new();
    let secret = SecretKey::generate(Curve::Ed25519).unwrap().reveal();
    let secret = secret.trim_start_matches("unencrypted:");
    let assert_fails_without_leak = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(arguments)
            .output()
            .unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!output.status.success(), "{arguments:?}");
        assert!(
            !printed.contains(secret) && !printed.contains(PASSWORD),
            "{printed}"
        );
    };

    assert_fails_without_leak(&["key", "import", secret]);
    assert_fails_without_leak(&["key", "enroll", secret]);
    assert_fails_without_leak(&["key", "enroll", "--head", &format!("htp://me:{PASSWORD}@a")]);

    for text in [
        PASSWORD.to_owned(),
        format!("\"{PASSWORD}\""),
        format!("[\"{PASSWORD}\", 1]"),
        format!("keystore = \"{PASSWORD}\""),
        format!("[[key]]\npublic_key = \"{secret}\""),
        format!("[[key]]\nrole = \"unencrypted:{secret}\""),
    ] {
        let file = dir.write_file("wrong", &text);
        let file = file.to_str().unwrap();
        assert_fails_without_leak(&["key", "apply", file]);
        assert_fails_without_leak(&["config", "check", "--config", file]);
        assert_fails_without_leak(&["cluster", "recover", "--watermarks", file]);
        assert_fails_without_leak(&["key", "enroll", "--authorized-keys-file", file]);
    }
}

#[test]
fn a_pasted_key_can_span_several_lines() {
    let dir = TestDir::new();
    assert_eq!(dir.exit_code(&["init"]), Some(0));
    let secret = SecretKey::generate(Curve::Ed25519).unwrap();
    let key = secret.public_key();
    let text = secret.reveal().to_string();
    let encrypted = secret.encrypt(b"typed").unwrap();

    for typed in [
        format!("\n\"name\": \"a\",\n\"value\": \"{text}\"\n"),
        format!("Hash: tz1\nPublic Key: {key}\nSecret Key: {encrypted}\ntyped\n"),
        format!("{}\n{}\n", &text[..40], &text[40..]),
        format!(
            "[ {{ \"name\": \"a\", \"value\": \"ledger://a\" }},\n\
             {{ \"name\": \"b\",\n\"value\": \"{text}\" }} ]\nb\n"
        ),
    ] {
        // `script` gives the command a terminal.
        let output = Command::new("timeout")
            .args([
                "60",
                "script",
                "-qec",
                "\"$QUORATE\" -c node.toml key import",
                "/dev/null",
            ])
            .env("QUORATE", env!("CARGO_BIN_EXE_quorate"))
            .current_dir(dir.dir.path())
            .stdin(File::open(dir.write_file("typed", &typed)).unwrap())
            .output();
        let printed = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(printed.contains(&key.hash().to_string()), "{printed}");
    }
}
