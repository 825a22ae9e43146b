//! Simulated machines for testing `quorate setup`, which uses the default ports.
//!
//! Each machine is a directory and an IP address. The addresses are in a random loopback subnet so
//! that tests can run in parallel, but commands and transcripts write them as 10.0.0.x. A mock
//! octez-node listens at 10.0.0.10.

use std::fs;
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;

use cli::dev::message::consensus;
use node::admin::WatermarkExport;
use rustix::net::sockopt::socket_peercred;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_kit::octez_node::{Facts, MockOctezNode};
use test_kit::wait_for_blocking;
use tezos::authentication::authentication_message;
use tezos::{ChainId, Curve, Kind, PublicKey, SecretKey};

use crate::support::terminal::{Terminal, expand};
use crate::support::world::{PATIENCE, directory, level_round, quorate, quoted};

/// Two well-known Octez sandbox accounts. `$OTHER_SECRET` must be expanded before its prefix
/// `$OTHER`.
const SANDBOX_ACCOUNTS: [(&str, &str); 4] = [
    (
        "$SECRET",
        "edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh",
    ),
    ("$BAKER", "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx"),
    (
        "$OTHER_SECRET",
        "edsk39qAm1fiMjgmPkw1EgQYkMzkJezLNewd7PLNHTkr6w9XA2zdfo",
    ),
    ("$OTHER", "tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN"),
];

pub(super) const UNATTENDED_SETUP: &str = "setup --octez-node 10.0.0.10 --baker $BAKER --secret-key-file key --authorized-key $CLIENT_KEY --yes";

/// Seven machines, numbered from 1. Dropping the site kills their nodes.
pub(super) struct Site {
    dir: TempDir,
    pub(super) placeholders: Vec<(&'static str, String)>,
    octez_node: MockOctezNode,
    /// Authenticates the baker's requests.
    authorized_key: SecretKey,
}

impl Site {
    pub(super) fn new() -> Self {
        test_kit::need("script");
        test_kit::need("curl");
        let (listener, network) = reserve_subnet();

        let mut facts = Facts::new(ChainId::MAINNET, 8_012_341);
        facts.unstubbed_status = Some(500);
        facts.keep_alive = false;
        let octez_node = MockOctezNode::start_on(listener, facts);

        let dir = directory();
        let mut placeholders = SANDBOX_ACCOUNTS
            .map(|(name, value)| (name, value.to_owned()))
            .to_vec();
        let authorized_key = SecretKey::generate(Curve::Ed25519).unwrap();
        placeholders.extend([
            ("$CLIENT_KEY", authorized_key.public_key().to_string()),
            (
                "$CLIENT_HASH",
                authorized_key.public_key().hash().to_string(),
            ),
            ("$CLIENT_SECRET", authorized_key.reveal().to_string()),
            ("10.0.0.", network),
            ("$DIR", dir.path().display().to_string()),
        ]);

        let site = Self {
            dir,
            placeholders,
            octez_node,
            authorized_key,
        };
        site.stub_rpc(
            "$BAKER/consensus_key",
            &json!({ "active": { "pkh": "$BAKER" } }),
        );
        site.stub_rpc("pending_operations", &json!({}));
        site.set_attested(false);

        for machine in 1..=7 {
            site.write(machine, "key", "$SECRET");

            // An existing log suppresses the note about the missing service.
            site.write(machine, "node.log", "");
        }
        site
    }

    /// Creates a cluster on machines 1 to 3 without any prompts.
    pub(super) fn of_three() -> Self {
        let site = Self::new();
        let join = site.script(1, UNATTENDED_SETUP).unwrap();
        assert_eq!(join.split_whitespace().count(), 4, "{join}");

        for machine in [2, 3] {
            site.script(machine, join.strip_prefix("quorate ").unwrap())
                .unwrap();
        }
        site
    }

    pub(super) fn expand(&self, text: &str) -> String {
        expand(&self.placeholders, text)
    }

    pub(super) fn stub_rpc(&self, path: &str, response: &Value) {
        self.octez_node
            .stub(&self.expand(path), self.expand(&response.to_string()));
    }

    /// Counts the requests to the mock octez-node whose path ends with this segment.
    pub(super) fn request_count(&self, last_segment: &str) -> u64 {
        self.octez_node.requests(last_segment)
    }

    /// Sets the protocol of the head. With `None`, its header names none.
    pub(super) fn set_protocol(&self, protocol: Option<&'static str>) {
        self.octez_node.facts().protocol = protocol;
    }

    pub(super) fn advance_chain(&self, levels: u32) {
        self.octez_node.facts().level += levels;
    }

    /// Sets whether the mock chain's blocks contain an attestation by the baker.
    pub(super) fn set_attested(&self, attested: bool) {
        let key = if attested {
            "$BAKER"
        } else {
            "tz1Ke2h7sDdakHJQh8WX4Z372du1KChsksyU"
        };
        self.stub_rpc(
            "operations/0",
            &json!([{ "contents": [{ "kind": "attestation", "metadata": { "consensus_key": key } }] }]),
        );
    }

    pub(super) fn path(&self, machine: u8, name: &str) -> PathBuf {
        self.dir.path().join(machine.to_string()).join(name)
    }

    pub(super) fn write(&self, machine: u8, name: &str, text: &str) {
        let path = self.path(machine, name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        raft_store::disk::write_atomically(&path, &[self.expand(text).as_bytes()]).unwrap();
    }

    pub(super) fn key_file_count(&self, machine: u8) -> usize {
        fs::read_dir(self.path(machine, "data/keys"))
            .unwrap()
            .count()
    }

    fn shell(&self, machine: u8) -> Command {
        let mut shell = Command::new("sh");
        let home = self.path(machine, "");
        shell
            .arg("-c")
            .current_dir(&home)
            .env("SOFTHSM2_CONF", home.join("hsm.conf"))
            .env("HOME", home)
            .env("SHELL", "/bin/sh");
        shell
    }

    /// Adds an address and a name where a command would detect them, because all these machines
    /// share one host. `make test-install` covers the detection.
    fn command_line(machine: u8, args: &str) -> String {
        let configures_node = ["setup", "recover", "join"]
            .iter()
            .any(|command| args.starts_with(command));
        let identity = if configures_node && !args.contains("--address") {
            format!("--address 10.0.0.{machine} --name n{machine}")
        } else {
            String::new()
        };

        let program = tezos::sanitize::shell_quote(quorate());
        format!("{program} --config node.toml {} {identity}", args.trim())
    }

    /// Starts a Quorate command in a terminal.
    pub(super) fn run(&self, machine: u8, args: &str) -> Terminal {
        Terminal::open(
            self.shell(machine),
            &Self::command_line(machine, args),
            self.placeholders.clone(),
        )
    }

    /// Like [`Self::run`], but then prints the next line of input, to reveal what the command left
    /// for the shell.
    pub(super) fn run_before_shell(&self, machine: u8, args: &str) -> Terminal {
        self.write(
            machine,
            "then.sh",
            &format!(
                "{}\necho ended; read -r rest; echo rest=$rest",
                Self::command_line(machine, args)
            ),
        );
        Terminal::open(self.shell(machine), "sh then.sh", self.placeholders.clone())
    }

    /// Runs a Quorate command without a terminal.
    pub(super) fn script(&self, machine: u8, args: &str) -> Result<String, String> {
        self.sh(machine, &Self::command_line(machine, args))
    }

    /// Returns the standard output of a command, or all output if it fails.
    pub(super) fn sh(&self, machine: u8, line: &str) -> Result<String, String> {
        let output = self.shell(machine).arg(self.expand(line)).output().unwrap();
        if !output.status.success() {
            return Err(String::from_utf8([output.stdout, output.stderr].concat()).unwrap());
        }
        Ok(String::from_utf8(output.stdout).unwrap())
    }

    /// Retries a shell command until it succeeds.
    #[track_caller]
    pub(super) fn wait_for_success(&self, machine: u8, line: &str) {
        wait_for_blocking(line, PATIENCE, || self.sh(machine, line)).unwrap();
    }

    /// Retries a command until its output contains `text`, regardless of its exit code.
    #[track_caller]
    pub(super) fn wait_for_output(&self, machine: u8, args: &str, text: &str) {
        let expected = self.expand(text);
        let prints_text = || {
            let (Ok(output) | Err(output)) = self.script(machine, args);
            if output.contains(&expected) {
                Ok(())
            } else {
                Err(output)
            }
        };

        wait_for_blocking(
            &format!("`{args}` to print {text:?}"),
            PATIENCE,
            prints_text,
        )
        .unwrap();
    }

    /// Runs a command with `--json`, whatever its exit code.
    pub(super) fn json(&self, machine: u8, command: &str) -> Result<Value, String> {
        let (Ok(output) | Err(output)) = self.script(machine, &format!("{command} --json"));
        serde_json::from_str(output.lines().next().unwrap_or_default()).or(Err(output))
    }

    /// Waits until `check` or `cluster status` reports a problem with this code that mentions
    /// `detail`. Returns its position in the list.
    #[track_caller]
    pub(super) fn wait_for_problem(
        &self,
        machine: u8,
        command: &str,
        code: &str,
        detail: &str,
    ) -> usize {
        let detail = self.expand(detail);
        let is_expected = |problem: &Value| {
            problem["code"] == code
                && ["what", "next"]
                    .iter()
                    .any(|field| problem[field].as_str().unwrap().contains(&detail))
        };

        let find_problem = || {
            let output = self.json(machine, command)?;
            let problems = output
                .get("problems")
                .unwrap_or_else(|| &output["reports"][0]["findings"]);
            problems
                .as_array()
                .unwrap()
                .iter()
                .position(is_expected)
                .ok_or_else(|| problems.to_string())
        };

        wait_for_blocking(
            &format!("`{command}` to report {code} with {detail:?}"),
            PATIENCE,
            find_problem,
        )
        .unwrap()
    }

    #[track_caller]
    pub(super) fn wait_for_quorum_loss(&self, machine: u8) {
        self.wait_for_problem(machine, "cluster status", "no_majority", "");
    }

    /// Waits until the cluster has three voters and tolerates exactly this many failures.
    #[track_caller]
    pub(super) fn wait_for_fault_tolerance(&self, machine: u8, failures: u8) {
        let is_reached = || {
            let status = self.json(machine, "cluster status")?;
            let nodes = status["nodes"].as_array().unwrap();
            let voters = nodes.iter().filter(|node| node["votes"] == true).count();
            if voters == 3 && status["may_fail"] == failures {
                Ok(())
            } else {
                Err(status.to_string())
            }
        };

        wait_for_blocking(
            &format!("a fault tolerance of {failures}"),
            PATIENCE,
            is_reached,
        )
        .unwrap();
    }

    /// Requests an attestation from 10.0.0.`address`, retrying failures. Returns false if it is
    /// refused.
    pub(super) fn signs(&self, address: u8, level: u32) -> bool {
        self.signs_with(baker_key().public_key(), address, level)
    }

    pub(super) fn signs_with(&self, key: &PublicKey, address: u8, level: u32) -> bool {
        let status = self
            .request_attestation(key, address, level, "--retry 20 --retry-delay 1")
            .unwrap();
        assert!(["200", "403", "404", "409"].contains(&&*status), "{status}");
        status == "200"
    }

    /// Like [`Self::signs`], but tries only once and also returns false for a failure.
    pub(super) fn attests(&self, address: u8, level: u32) -> bool {
        let key = baker_key();
        self.request_attestation(key.public_key(), address, level, "--max-time 2.5")
            .is_ok_and(|status| status == "200")
    }

    /// Sends an authenticated request with these curl options, and returns the HTTP status.
    fn request_attestation(
        &self,
        key: &PublicKey,
        address: u8,
        level: u32,
        options: &str,
    ) -> Result<String, String> {
        let hash = key.hash();
        let at = level_round(level, 0);
        let message = consensus(key.curve(), Kind::Attestation, ChainId::MAINNET, at, 0);
        let signature = self
            .authorized_key
            .sign(&authentication_message(&hash, &message));

        let request = format!(
            "-H content-type:application/json -d '{}' 'http://10.0.0.{address}:6732/keys/{hash}?version=3&authentication={signature}'",
            quoted(&message)
        );
        self.sh(
            1,
            &format!("curl --noproxy '*' -s -o answer -w '%{{http_code}}' {options} {request}"),
        )
    }

    /// Requests an attestation from machine 1 without authentication, and returns the HTTP status.
    pub(super) fn unauthenticated_status(&self, level: u32) -> String {
        let message = consensus(
            Curve::Ed25519,
            Kind::Attestation,
            ChainId::MAINNET,
            level_round(level, 0),
            0,
        );

        let curl = "curl --noproxy '*' -s -o answer -w '%{http_code}' --retry 20 --retry-delay 1";
        let request = format!(
            "--json '{}' http://10.0.0.1:6732/keys/$BAKER",
            quoted(&message)
        );
        self.sh(1, &format!("{curl} {request}")).unwrap()
    }

    pub(super) fn pid(&self, machine: u8) -> Pid {
        let socket = UnixStream::connect(self.path(machine, "data/admin.sock")).unwrap();
        socket_peercred(socket).unwrap().pid
    }

    pub(super) fn kill(&self, machine: u8) {
        while let Ok(socket) = UnixStream::connect(self.path(machine, "data/admin.sock")) {
            kill_process(socket_peercred(socket).unwrap().pid, Signal::KILL).ok();
        }
    }

    /// Shuts a node down cleanly, and waits until it has released its data directory.
    pub(super) fn stop(&self, machine: u8) {
        let pid = self.pid(machine);
        kill_process(pid, Signal::TERM).unwrap();

        let is_running =
            || fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|threads| threads.count() > 1);
        wait_for_blocking(&format!("node {machine} to stop"), PATIENCE, || {
            !is_running()
        })
        .unwrap();
    }

    /// Starts a node in the background, as its service would after a reboot.
    pub(super) fn start(&self, machine: u8) {
        self.script(machine, "node >>node.log 2>&1 &").unwrap();
    }

    pub(super) fn reinstall(&self, machine: u8) {
        self.kill(machine);
        self.sh(machine, "rm -r data node.toml password").unwrap();
    }

    /// Copies a machine's newest backup to the file `backup` on other machines, and returns it.
    pub(super) fn copy_backup(&self, from: u8, to: &[u8]) -> WatermarkExport {
        let files = fs::read_dir(self.path(from, "backups"))
            .unwrap()
            .map(|file| file.unwrap().path());
        let newest = files
            .filter(|file| file.extension().unwrap() == "json")
            .max();
        let text = fs::read_to_string(newest.unwrap()).unwrap();

        for machine in to {
            self.write(*machine, "backup", &text);
        }
        serde_json::from_str(&text).unwrap()
    }

    #[track_caller]
    pub(super) fn fails_with(&self, machine: u8, args: &str, text: &str) {
        let output = self.script(machine, args).unwrap_err();
        assert!(output.contains(&self.expand(text)), "{args}: {output}");
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for machine in 1..=7 {
            self.kill(machine);
        }
    }
}

/// Claims a random loopback subnet by binding the mock octez-node's port in it. Returns the
/// listener and the subnet's prefix, such as `127.200.7.`.
fn reserve_subnet() -> (TcpListener, String) {
    for _ in 0..100 {
        let [second, third, ..] = getrandom::u32().unwrap().to_le_bytes();
        let prefix = format!("127.{}.{third}.", second | 128);
        if let Ok(listener) = TcpListener::bind(format!("{prefix}10:8732")) {
            return (listener, prefix);
        }
    }
    panic!("found no free loopback subnet");
}

fn baker_key() -> SecretKey {
    SecretKey::parse(SANDBOX_ACCOUNTS[0].1).unwrap()
}
