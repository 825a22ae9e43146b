//! `quorate status` and `quorate cluster status`.

use std::path::Path;
use std::time::Duration;

use node::exit::ExitError;
use status::Status;
use tokio::time::{Instant, sleep};

use crate::local::{AdminClient, output, with_node};

/// Prints the status of this node, or also that of all `nodes`.
pub(super) fn run(file: &Path, nodes: bool, json: bool) -> Result<(), ExitError> {
    let status = with_node(file, async |node| settled(&node).await)?;
    if json {
        return output::json(&status);
    }
    output::line(&if nodes {
        status.cluster_screen()
    } else {
        status.node_screen()
    });
    Ok(())
}

/// How long to wait for nodes that still connect, or check a new key.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(6);
/// The interval at which to ask the node again.
const INTERVAL: Duration = Duration::from_millis(100);

/// Returns the status as soon as the nodes have reported what they can do. Right after a start or a
/// new key, it would look worse than it is.
pub(super) async fn settled(node: &AdminClient) -> Result<Status, ExitError> {
    let started = Instant::now();
    loop {
        let status = node.status().await?;
        if !status.settling || started.elapsed() > SETTLE_TIMEOUT {
            return Ok(status);
        }
        sleep(INTERVAL).await;
    }
}
