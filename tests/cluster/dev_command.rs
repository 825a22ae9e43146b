//! `quorate dev`, the command that a newcomer runs first.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::Duration;

use cli::dev::ports::Ports;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::Value;
use test_kit::wait_for;
use tezos::sanitize::shell_quote;

use crate::support::stopped_node::softhsm;
use crate::support::world::{PATIENCE, directory, quorate};

fn dev(dir: &Path, options: &[&str]) -> Command {
    let mut command = Command::new(quorate());
    command
        .args(["dev", "--signer-port", "0", "--dir"])
        .arg(dir);
    command.args(options).stdin(Stdio::null());
    command
}

fn combined_output(output: &Output) -> String {
    String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap()
}

fn run_demo(dir: &Path, options: &[&str]) {
    let output = dev(dir, &["--demo"]).args(options).output().unwrap();

    let text = combined_output(&output);
    assert!(output.status.success(), "{text}");
    assert!(
        text.contains("all nodes return the same signatures"),
        "{text}"
    );
    println!("{text}");
}

/// A running `quorate dev`. Dropping it kills the process.
struct DevProcess {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    nodes: Vec<Pid>,
}

impl DevProcess {
    /// Starts the command and waits until it has started the nodes.
    fn start(dir: &Path) -> Self {
        Self::spawn(&mut dev(dir, &[]))
    }

    fn spawn(command: &mut Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut running = Self {
            process,
            lines,
            nodes: Vec::new(),
        };

        for _ in 1..=3 {
            let line = running.wait_for_line("process ");
            let pid = line.rsplit(' ').next().unwrap().parse().unwrap();
            running.nodes.push(Pid::from_raw(pid).unwrap());
        }
        running
    }

    fn wait_for_line(&mut self, part: &str) -> String {
        let mut lines = self.lines.by_ref().map(Result::unwrap);
        let found = lines.find(|line| line.contains(part));
        found.unwrap_or_else(|| panic!("`quorate dev` exited before printing {part:?}"))
    }

    /// Returns the next command that is suggested after this text.
    fn suggestion(&mut self, action: &str) -> String {
        let line = self.wait_for_line(action);
        line.split_once(": ").unwrap().1.to_owned()
    }

    /// Waits until every thread of every node has exited.
    async fn wait_for_nodes_to_exit(&self) {
        for node in &self.nodes {
            let threads = format!("/proc/{}/task", node.as_raw_nonzero());
            wait_for("a node to exit", PATIENCE, || async {
                if Path::new(&threads).exists() {
                    return Err(threads.clone());
                }
                Ok(())
            })
            .await
            .unwrap();
        }
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[test]
#[ignore = "needs SoftHSM"]
fn demos_with_and_without_hsm_run_in_one_directory() {
    let dir = directory();
    softhsm();

    let hsm: &[&str] = &["--hsm"];
    for options in [hsm, &[], hsm] {
        run_demo(dir.path(), options);
    }
}

/// Ctrl-C in a terminal goes to the whole process group.
#[tokio::test]
#[ignore = "needs SoftHSM"]
async fn the_demo_runs_after_an_interrupted_first_start() {
    let dir = directory();
    softhsm();

    let options = &["--hsm"];
    let process = dev(dir.path(), options).process_group(0).spawn().unwrap();
    let created = dir.path().join("hsm/node2/tokens");
    wait_for("the first files", PATIENCE, || async { created.exists() })
        .await
        .unwrap();

    kill_process_group(Pid::from_child(&process), Signal::INT).unwrap();
    let output = process.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");

    run_demo(dir.path(), options);
}

#[test]
fn a_port_in_use_is_named_with_the_option_to_change_it() {
    let dir = directory();
    let ports = Ports::plan(0, 3).unwrap();
    let used = ports[1].signer;
    let _listener = TcpListener::bind(("127.0.0.1", used)).unwrap();

    let first = ports[0].signer.to_string();
    let mut command = Command::new(quorate());
    let command = command.args(["dev", "--signer-port", &first, "--dir"]);
    let output = command.arg(dir.path()).output().unwrap();

    let text = combined_output(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(
        text.contains(&format!("port {used} is not available")),
        "{text}"
    );
    assert!(text.contains("--signer-port 0"), "{text}");
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn dev_restarts_a_killed_node_and_ctrl_c_stops_all_nodes() {
    test_kit::need("curl");
    let dir = directory();

    // The printed commands must quote this path correctly. Create the directory first, because
    // `dev` would otherwise treat its name as a mistake.
    let dir = dir.path().join("it's a $HOME");
    std::fs::create_dir(&dir).unwrap();
    let mut running = DevProcess::start(&dir);

    // The demo restarts the first leader, so the PID that we recorded for that node is stale.
    let line = running.wait_for_line("Kill the leader");
    let victim = if line.contains("node 2") { 3 } else { 2 };

    running.wait_for_line("What you can do next");
    for expected in [r#"{"signature":"edsig"#, "leader"] {
        let line = running.wait_for_line(": ");
        let (_, command) = line.split_once(": ").unwrap();
        let output = Command::new("sh").args(["-c", command]).output().unwrap();
        assert!(
            combined_output(&output).contains(expected),
            "{command}: {output:?}"
        );
    }

    let documents = running.wait_for_line(".md");
    for document in documents
        .split([' ', ','])
        .filter(|word| word.ends_with(".md"))
    {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        assert!(root.join(document).exists(), "{document}");
    }
    running.wait_for_line("Press Ctrl-C");

    let in_use = dev(&dir, &["--demo"]).output().unwrap();
    assert!(
        combined_output(&in_use).contains("another `quorate dev`"),
        "{in_use:?}"
    );

    kill_process(running.nodes[victim - 1], Signal::KILL).unwrap();
    running.wait_for_line(&format!("Node {victim} exited"));
    let log = dir.join(format!("node{victim}/node.log"));
    let starts = || {
        std::fs::read_to_string(&log)
            .unwrap()
            .matches("started")
            .count()
    };
    let before = starts();
    wait_for("the node to start again", PATIENCE, || async {
        starts() > before
    })
    .await
    .unwrap();

    let config = dir.join("node1/node.toml");
    let remove = ["cluster", "remove", "2", "3", "--yes", "--config"];
    let removed = Command::new(quorate())
        .args(remove)
        .arg(config)
        .output()
        .unwrap();
    assert!(removed.status.success(), "{}", combined_output(&removed));
    running.wait_for_line("won't be restarted");

    kill_process(Pid::from_child(&running.process), Signal::INT).unwrap();
    running.wait_for_line("installation guide");
    assert!(running.process.wait().unwrap().success());
    running.wait_for_nodes_to_exit().await;

    let again = dev(&dir, &["--demo"]).output().unwrap();
    let delete = format!("new cluster, delete {}", dir.display());
    let text = combined_output(&again);
    assert!(text.contains(&delete), "{text}");
}

/// R40. The kernel kills the nodes when their parent dies, and the next run waits for them to exit.
#[tokio::test]
async fn nodes_end_with_a_killed_dev_and_the_next_run_works() {
    let dir = directory();
    let mut running = DevProcess::start(dir.path());

    running.process.kill().unwrap();

    run_demo(dir.path(), &[]);
    running.wait_for_nodes_to_exit().await;
}

fn shell(line: &str) -> String {
    let output = Command::new("sh").args(["-c", line]).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn wait_until_healthy(status_command: &str) -> Value {
    wait_for("a healthy status", PATIENCE, || async {
        let status: Value = shell(&format!("{status_command} --json")).parse().unwrap();
        if status["signing"]["outlook"] != "good" || status["may_fail"] != 1 {
            return Err(status.to_string());
        }
        Ok(status)
    })
    .await
    .unwrap()
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn a_script_gets_a_healthy_cluster_that_signs_nothing_by_itself() {
    let dir = directory();
    let mut running = DevProcess::start(dir.path());
    let status = running.suggestion("Show the cluster's status");
    wait_until_healthy(&status).await;

    // A baker would have signed by now, on a chain of its own.
    tokio::time::sleep(Duration::from_secs(7)).await;
    let export: Value = shell(&status.replace(" status ", " watermarks export "))
        .parse()
        .unwrap();
    for key in export["keys"].as_array().unwrap() {
        let watermarks = key["watermarks"].as_array().unwrap();
        let levels = Vec::from_iter(watermarks.iter().map(|watermark| &watermark["level"]));
        assert_eq!(levels, [1, 2], "{key}");
    }
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn in_a_terminal_the_story_fits_on_the_screen_and_each_suggestion_works() {
    let dir = directory();
    let line = format!(
        "stty cols 80 rows 24; exec {} dev --signer-port 0 --dir {}",
        shell_quote(quorate()),
        shell_quote(dir.path())
    );
    let mut terminal = test_kit::command("script");
    terminal
        .args(["-qefc", &line, "/dev/null"])
        .env("TERM", "dumb")
        .env("NO_COLOR", "1")
        .stdin(Stdio::piped());
    let mut running = DevProcess::spawn(&mut terminal);

    running.wait_for_line("1. Ask the leader");
    let lines = running.lines.by_ref().map(Result::unwrap);
    let story = Vec::from_iter(lines.take_while(|line| !line.contains("Press Enter")));
    // The first step's heading, the prompt and the cursor take a row each.
    assert!(story.len() + 3 <= 24, "{story:#?}");
    assert!(story.iter().all(|line| line.len() <= 80), "{story:#?}");
    writeln!(running.process.stdin.as_ref().unwrap()).unwrap();

    let kill = running.wait_for_line("kill -9");
    let kill = &kill[kill.find("kill -9").unwrap()..];
    let alias = running.wait_for_line("alias quorate=");
    let status = format!("{}\nquorate status", &alias[alias.find("alias").unwrap()..]);
    running.wait_for_line("is the leader");
    let before = wait_until_healthy(&status).await;

    assert_eq!(before["keys"].as_array().unwrap().len(), 1);
    for problem in before["problems"].as_array().unwrap() {
        let code = problem["code"].as_str().unwrap();
        assert!(["not_watched", "no_alert"].contains(&code), "{problem}");
    }

    shell(kill);
    let mut lines = running.lines.by_ref().map(Result::unwrap);
    let outcome = lines.find(|line| line.contains("Signed level") || line.contains("Missed level"));
    assert!(outcome.unwrap().contains("Signed"));
    assert_ne!(
        wait_until_healthy(&status).await["leader"],
        before["leader"]
    );

    // A script still gets a key on every curve, in the usual order.
    write!(running.process.stdin.as_ref().unwrap(), "\x03").unwrap();
    running.wait_for_line("All nodes have stopped");
    run_demo(dir.path(), &[]);
    let keys = std::fs::read_to_string(dir.path().join("public-keys")).unwrap();
    let prefixes = Vec::from_iter(keys.lines().map(|key| &key[..4]));
    assert_eq!(prefixes, ["edpk", "sppk", "p2pk", "BLpk"]);
}

#[test]
fn without_apt_only_the_missing_packages_are_suggested() {
    let path = directory();
    std::os::unix::fs::symlink(
        shell("command -v dirname").trim(),
        path.path().join("dirname"),
    )
    .unwrap();

    // On some systems, the directories that the script adds contain every program.
    let script = include_str!("../../deploy/prerequisites.sh").replace(":/usr/sbin:/sbin", "");
    let output = Command::new("/bin/sh")
        .args(["-c", &script])
        .env("PATH", path.path())
        .output()
        .unwrap();

    let text = combined_output(&output);
    assert!(
        text.contains("dnf install gcc-c++ make pkgconf-pkg-config\n"),
        "{text}"
    );
    assert!(text.contains("pacman -S gcc make pkgconf\n"), "{text}");
}
