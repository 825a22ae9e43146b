//! Runs the manual's commands for replacing a node, backing up and recovering without guidance.

use std::collections::BTreeMap;
use std::path::Path;

use tezos::Curve;
use tokio::process::Command;

use crate::support::head_server::{block_header, start_octez_node};
use crate::support::manual::{confirmed, shell_blocks};
use crate::support::new_node::{NewNode, configure};
use crate::support::world::{World, attestation, level_round, quorate, sign_with_retry};

const MANUAL_INSTALL: &str = include_str!("../../docs/setups/manual-install.md");
const BACKUPS: &str = include_str!("../../docs/operate/backups.md");

fn section(heading: &str) -> &'static str {
    let (_, rest) = MANUAL_INSTALL
        .split_once(&format!("\n## {heading}\n"))
        .unwrap();
    rest.split("\n## ").next().unwrap()
}

/// The shell blocks of the page, and the values of its variables.
struct Page {
    /// The first block declares the variables.
    blocks: Vec<String>,
    variables: BTreeMap<&'static str, String>,
}

impl Page {
    fn new(text: &str) -> Self {
        let blocks = shell_blocks(text).into_iter().map(confirmed);
        Self {
            blocks: blocks.collect(),
            variables: BTreeMap::new(),
        }
    }

    fn set(&mut self, name: &'static str, value: impl Into<String>) {
        let declared = format!("{name}=");
        let first = self.blocks.first().unwrap();
        assert!(first.contains(&declared), "the page has no {name}");
        self.variables.insert(name, value.into());
    }

    /// Runs the only block that contains `command`, and returns its standard output.
    async fn run(&self, command: &str) -> String {
        let has_command = |block: &&String| block.contains(command);
        let mut blocks = self.blocks.iter().skip(1).filter(has_command);
        let block = blocks.next().unwrap();
        assert!(blocks.next().is_none(), "two blocks contain {command:?}");

        let bin_dir = Path::new(quorate()).parent().unwrap().display().to_string();
        let path = std::env::var("PATH").unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-euc", block]).env_clear();
        shell.envs(&self.variables);
        shell.env("PATH", format!("{bin_dir}:{path}"));
        let output = shell
            .stdin(std::process::Stdio::null())
            .output()
            .await
            .unwrap();

        let stdout = String::from_utf8(output.stdout).unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{block}: {stdout}{stderr}");
        println!("{stdout}{stderr}");
        stdout
    }
}

#[tokio::test]
async fn the_manual_replacement_and_recovery_commands_work_r39() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let keys = world.node(1).data_dir().join("keys");

    let mut page = Page::new(section("Change the nodes manually"));
    page.set("NODE_TOML", world.node(1).config().display().to_string());
    page.set(
        "MEMBER",
        world.cluster.status(1).await.unwrap().facts.member,
    );

    // Replace a node.
    world.kill(3);
    let new = configure(4, world.dir());
    page.set("NEW_TOML", new.config().display().to_string());
    let init_output = page.run(" init --join").await;
    let member = init_output.lines().next().unwrap().to_owned();
    page.set("NEW_MEMBER", member.clone());
    page.set("OLD_ID", "3");
    let replacement = NewNode::start_with_keys(new, member, &keys).await;
    let replaced = page.run("cluster replace").await;
    assert!(
        replaced.ends_with("Fault tolerance: 1 node.\n"),
        "{replaced}"
    );

    // Back up the watermarks.
    let mut page = Page::new(&[section("Manual recovery"), BACKUPS].concat());
    page.variables
        .insert("NODE_TOML", world.node(1).config().display().to_string());
    page.set("BACKUPS", world.dir().join("backups").display().to_string());
    page.run("--keep 30").await;

    // Lose two of three nodes, and recover.
    let signed = attestation(&key, level_round(7, 0), 0);
    world.try_sign(&[1], &key, &signed).await.signature();
    world.kill(1);
    world.kill(2);
    drop(replacement);

    page.set("OLD_DISK", world.node(1).data_dir().display().to_string());
    page.run("--data-dir").await;

    let new = NewNode::start(5, world.dir(), &keys, &[]).await;
    new.run_with_retry(&["cluster", "bootstrap", "--single", &new.member])
        .await;
    page.set("NEW_TOML", new.process.config().display().to_string());
    let chain = crate::support::world::CHAIN;
    let head = start_octez_node(block_header("now"), "synced");
    page.set("HEAD", format!("{chain}={head}"));
    let recovered = page.run("cluster recover").await;
    assert!(recovered.contains("enrolled: "), "{recovered}");

    let next = attestation(&key, level_round(601, 0), 0);
    sign_with_retry(&new.client(), &world.checker, &key, &next)
        .await
        .signature();
}
