//! Asks for the URL that receives the monitoring pings, and tests it.

use node::config::HeartbeatUrl;
use node::exit::{Exit, ExitError};
use node::ops::heartbeat_url;
use status::Status;

use crate::Result;
use crate::operations::with_progress;
use crate::ui::{Prompt, output, prompt};

/// The answer that skips this step.
const LATER: &str = "later";

/// Returns the given URL, or asks for one. Either way, the URL has accepted a test ping.
pub(super) async fn ping_url(given: Option<&str>, prompt: Prompt) -> Result<Option<HeartbeatUrl>> {
    if let Some(text) = given {
        return parse_and_test(text).await;
    }
    if !prompt.is_attended() {
        return Ok(None);
    }

    output::paragraph(
        "\nTo receive alerts, create a check at healthchecks.io with a period of 1 minute and a \
         grace time of 5 minutes. It will alert you if Quorate stops pinging it.",
    );
    let default = Some(LATER.to_owned());
    prompt::ask("Ping URL", default, "--heartbeat-url URL", parse_and_test).await
}

/// Returns the URL to save on an existing node. A test ping says that all is well, so none is sent
/// for the `current` URL or during an outage, where it would resolve the alert.
pub(super) async fn changed_ping_url(
    text: &str,
    current: Option<&HeartbeatUrl>,
    status: Option<&Status>,
) -> Result<Option<HeartbeatUrl>> {
    let Some(url) = parse(text)? else {
        return Ok(None);
    };
    if current.is_some_and(|current| current.secret() == url.secret()) {
        return Ok(None);
    }

    if status.is_none_or(Status::has_outage) {
        prompt::remark("No test ping was sent, because it could hide an outage.");
    } else {
        test(&url).await?;
    }
    Ok(Some(url))
}

async fn parse_and_test(text: &str) -> Result<Option<HeartbeatUrl>> {
    let url = parse(text)?;
    if let Some(url) = &url {
        test(url).await?;
        prompt::remark("Expect one alert if your key is not enrolled within five minutes.");
    }
    Ok(url)
}

fn parse(text: &str) -> Result<Option<HeartbeatUrl>> {
    if text == LATER {
        return Ok(None);
    }

    HeartbeatUrl::try_from(text.to_owned())
        .map(Some)
        .map_err(|error| ExitError::new(Exit::Config, error))
}

async fn test(url: &HeartbeatUrl) -> Result<()> {
    with_progress("Sending a test ping", heartbeat_url::request(url))
        .await
        .map_err(ExitError::failed)?;

    prompt::remark(&format!(
        "Sent a test ping to {url}. Your check should now be green."
    ));
    Ok(())
}
