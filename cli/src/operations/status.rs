//! Reads the node's status.

use std::time::Duration;

use status::Status;
use tokio::time::{Instant, sleep};

use crate::Result;
use crate::local::AdminClient;

/// How long to wait for nodes that still connect, or check a new key.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(6);

/// The interval at which to ask the node again.
const INTERVAL: Duration = Duration::from_millis(100);

/// Returns the status as soon as the nodes have reported what they can do. Right after a start or a
/// new key, it would look worse than it is.
pub(crate) async fn settled(node: &AdminClient) -> Result<Status> {
    let started = Instant::now();
    loop {
        let status = node.status().await?;
        if !status.settling || started.elapsed() > SETTLE_TIMEOUT {
            return Ok(status);
        }
        sleep(INTERVAL).await;
    }
}
