//! Runs commands with their output piped, as a script would.

use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

use crate::support::world::{World, quorate};

/// Prepares a command whose environment permits color, regardless of the test runner's own.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command
        .env("TERM", "xterm")
        .env_remove("NO_COLOR")
        .env_remove("CLICOLOR")
        .env_remove("CLICOLOR_FORCE")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command
}

pub(crate) fn piped(world: &World, id: u64, arguments: &str) -> Command {
    let mut command = command(quorate());
    command
        .args(arguments.split(' '))
        .arg("--config")
        .arg(world.node(id).config());
    command
}

/// Returns the output of `quorate check --json`, after verifying that the exit code agrees with it.
pub(crate) async fn check_json(world: &World, id: u64) -> Result<Value, String> {
    let output = piped(world, id, "check --json").output().await.unwrap();
    let json: Value =
        serde_json::from_slice(&output.stdout).map_err(|error| format!("{error}: {output:?}"))?;

    let expected = if json["ok"] == true { 0 } else { 1 };
    assert_eq!(output.status.code(), Some(expected), "{json}");
    Ok(json)
}
