//! `quorate status` and `quorate check --json` on a node, in a pipe and on a terminal.

use std::process::Stdio;

use serde_json::Value;
use test_kit::wait_for;
use tezos::Curve;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::support::piped::{check_json, command, piped};
use crate::support::world::{PATIENCE, World, attestation, level_round, quorate};

const COLUMNS: usize = 80;
const ESCAPE: char = '\x1b';
const RED: &str = "\x1b[31m";
const GREEN: &str = "\x1b[32m";
const CURSOR_HOME: &str = "\x1b[H";

/// Starts a cluster that has a backup and has just signed an attestation at level 7.
async fn healthy_cluster() -> World {
    let world = World::of(&[Curve::Ed25519]).await;
    let backups = world.dir().join("backups").display().to_string();
    world
        .quorate(1, &["watermarks", "export", "--out", &backups])
        .await;

    let key = world.key(Curve::Ed25519);
    let message = attestation(&key, level_round(7, 0), 0);
    world
        .sign_with_retry(&[1], &key, &message)
        .await
        .signature();
    wait_for_status(&world, "✓").await;
    world
}

fn on_terminal(world: &World, id: u64, arguments: &str) -> Command {
    test_kit::need("script");
    let line = format!(
        r#"stty cols {COLUMNS} rows 50; exec "$PROGRAM" --config "$CONFIG" {arguments} 2>/dev/null"#
    );

    let mut command = command("script");
    command
        .args(["-qefc", &line, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env("PROGRAM", quorate())
        .env("CONFIG", world.node(id).config());
    command
}

/// Runs a command that must exit with `code`, and returns its standard output.
async fn run(command: &mut Command, code: i32) -> String {
    let output = command.output().await.unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the first output of `quorate status` on node 1 that contains `text`.
async fn wait_for_status(world: &World, text: &str) -> String {
    let poll = async || {
        let screen = run(&mut piped(world, 1, "status"), 0).await;
        if screen.contains(text) {
            Ok(screen)
        } else {
            Err(screen)
        }
    };
    wait_for(text, PATIENCE, poll).await.unwrap()
}

#[track_caller]
fn assert_contains(screen: &str, texts: &[&str]) {
    for text in texts {
        assert!(screen.contains(text), "{text:?} is missing:\n{screen}");
    }
}

/// Returns the row of the table that lists the nodes.
fn node_row(screen: &str, id: u64) -> &str {
    screen
        .lines()
        .find(|line| line.starts_with(&format!("n{id} ")))
        .unwrap_or_else(|| panic!("n{id} is missing:\n{screen}"))
}

/// A running `quorate status --watch`.
struct Watch {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Watch {
    fn start(mut command: Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    /// Returns the output up to and including the next line that contains `text`.
    async fn read_until(&mut self, text: &str) -> String {
        let mut output = String::new();
        let read = async {
            while !output.contains(text)
                && let Some(line) = self.lines.next_line().await.unwrap()
            {
                output.push_str(&line);
                output.push('\n');
            }
        };
        timeout(PATIENCE, read).await.ok();

        assert_contains(&output, &[text]);
        output
    }
}

#[tokio::test]
async fn status_summarizes_a_healthy_cluster_and_shows_raft_details_only_if_verbose() {
    let world = healthy_cluster().await;
    let facts = world.cluster.status(1).await.unwrap().facts;

    let screen = wait_for_status(&world, "Fault tolerance: 1 ").await;
    assert!(screen.starts_with("✓ Quorate is signing\n"), "{screen}");
    assert_contains(
        &screen,
        &[
            &world.key(Curve::Ed25519).hash().to_string(),
            "Last attestation: 7,",
            "levels up to",
            &world.node(1).ops_url(),
            // Released scripts read this line.
            &format!("\nmember: {}\n", facts.member),
        ],
    );
    for id in 1..=3 {
        assert_contains(node_row(&screen, id), &["127.0.0.1", "1 of 1"]);
    }
    assert_contains(node_row(&screen, world.leader().await), &["leader"]);

    let verbose = run(&mut piped(&world, 1, "status --verbose"), 0).await;
    let cluster_id = facts.cluster_id.unwrap();
    for detail in [cluster_id.as_str(), " term ", "APPLIED", "Last fsync"] {
        assert_contains(&verbose, &[detail]);
        assert!(!screen.contains(detail), "{screen}");
    }
}

#[tokio::test]
async fn status_reports_each_stage_of_an_outage_and_fails_only_if_its_own_node_is_down() {
    let mut world = healthy_cluster().await;

    world.kill(3);
    let screen = wait_for_status(&world, "quorate invite").await;
    assert!(!screen.starts_with('✓'), "{screen}");
    assert_contains(&screen, &["Fault tolerance: 0 "]);
    assert_contains(node_row(&screen, 3), &["unreachable"]);

    world.kill(2);
    let screen = wait_for_status(&world, "[urgent] No quorum").await;
    assert!(screen.starts_with('✕'), "{screen}");
    assert_contains(&screen, &["quorate recover"]);

    world.kill(1);
    let screen = run(&mut piped(&world, 1, "status"), 1).await;
    assert!(screen.starts_with('✕'), "{screen}");
    assert_contains(&screen, &["quorate node\n"]);
}

#[tokio::test]
async fn status_is_colored_only_on_a_terminal_and_honors_no_color() {
    let mut world = healthy_cluster().await;
    assert_colors(&world, "✓", GREEN).await;

    world.kill(2);
    world.kill(3);
    wait_for_status(&world, "[urgent] No quorum").await;
    assert_colors(&world, "✕", RED).await;
}

async fn assert_colors(world: &World, symbol: &str, color: &str) {
    let colored = run(&mut on_terminal(world, 1, "status"), 0).await;
    assert_contains(colored.lines().next().unwrap(), &[symbol, color]);

    let no_color = run(on_terminal(world, 1, "status").env("NO_COLOR", "1"), 0).await;
    // A command stays on one line, so that it can be copied.
    let mut prose = no_color
        .lines()
        .filter(|line| !line.trim_start().starts_with("quorate "));
    assert!(
        prose.all(|line| line.chars().count() <= COLUMNS),
        "{no_color}"
    );

    let in_pipe = run(&mut piped(world, 1, "status"), 0).await;
    for plain in [no_color, in_pipe] {
        assert!(plain.starts_with(symbol), "{plain:?}");
        assert!(!plain.contains(ESCAPE), "{plain:?}");
    }
}

#[tokio::test]
async fn watch_follows_a_restart_and_exits_when_its_pipe_closes() {
    let mut world = healthy_cluster().await;
    let mut watch = Watch::start(piped(&world, 1, "status --watch"));
    let mut output = watch.read_until("✓").await;

    world.kill(1);
    output += &watch.read_until("quorate node").await;
    world.start(1);
    output += &watch.read_until("Fault tolerance: 1 ").await;
    assert!(!output.contains(ESCAPE), "{output:?}");

    drop(watch.lines);
    let exit = timeout(PATIENCE, watch.process.wait()).await.unwrap();
    assert!(exit.unwrap().success());
}

#[tokio::test]
async fn watch_redraws_in_place_on_a_terminal() {
    let mut world = healthy_cluster().await;
    let mut watch = Watch::start(on_terminal(&world, 1, "status --watch"));
    let before = watch.read_until("✓").await;

    world.kill(1);
    let after = watch.read_until("✕").await;
    for output in [before, after] {
        let headline = output.lines().next_back().unwrap();
        assert_contains(headline, &[CURSOR_HOME]);
    }
}

#[tokio::test]
async fn check_json_identifies_cluster_and_local_problems_by_code() {
    let mut world = healthy_cluster().await;
    let json = check_json(&world, 1).await.unwrap();
    let report = &json["reports"][0];
    assert_eq!(report["headline"]["outlook"], "good", "{json}");
    assert!(report["passed"][0].is_string(), "{json}");

    // This cluster has no octez-node, which fails the check, and no alerting, which is only a note.
    // The tests in `chain_monitor::situations` cover clusters that pass.
    assert_eq!(json["ok"], false, "{json}");
    let findings = report["findings"].as_array().unwrap();
    for (code, fails) in [("not_watched", true), ("no_alert", false)] {
        let finding = findings.iter().find(|finding| finding["code"] == code);
        assert_eq!(finding.unwrap()["fails"], fails, "{json}");
    }

    world.kill(2);
    world.kill(3);
    wait_for_status(&world, "[urgent] No quorum").await;
    urgent_finding(&world, 1, "no_majority").await;

    let stopped = urgent_finding(&world, 2, "node_stopped").await;
    assert_eq!(stopped["commands"][0], "quorate node");
}

/// Verifies that `quorate check` fails with this finding first, both in JSON and as text.
async fn urgent_finding(world: &World, id: u64, code: &str) -> Value {
    let json = check_json(world, id).await.unwrap();
    let report = &json["reports"][0];
    assert_eq!(json["ok"], false, "{json}");
    assert_eq!(report["headline"]["outlook"], "bad", "{json}");

    let finding = &report["findings"][0];
    assert_eq!(finding["code"], code, "{json}");
    assert_eq!(finding["cost"], "now", "{json}");
    assert_eq!(finding["fails"], true, "{json}");

    let text = run(&mut piped(world, id, "check"), 1).await;
    let diagnosis = finding["what"].as_str().unwrap();
    assert_contains(&text, &[&format!("\n1. [urgent] {diagnosis}")]);
    finding.clone()
}

#[tokio::test]
async fn lost_output_fails_the_command_unless_the_reader_has_left() {
    let world = healthy_cluster().await;
    let dir = world.dir().display();
    let split = format!("key split --nodes 1,2,3 --out {dir}/shares --whole-key {dir}/key --json");

    for arguments in ["watermarks export", "key list", "--version", &split] {
        let full_disk = std::fs::File::create("/dev/full").unwrap();
        let status = piped(&world, 1, arguments).stdout(full_disk).status().await;
        assert_eq!(status.unwrap().code(), Some(74), "{arguments}");
    }

    let (_, closed_pipe) = std::io::pipe().unwrap();
    let status = piped(&world, 1, "key list")
        .stdout(closed_pipe)
        .status()
        .await;
    assert!(status.unwrap().success());
}
