//! Asks for the URL that receives the monitoring pings, and tests it.

use node::config::HeartbeatUrl;
use node::exit::{Exit, ExitError};
use node::ops::heartbeat_url;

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

async fn parse_and_test(text: &str) -> Result<Option<HeartbeatUrl>> {
    if text == LATER {
        return Ok(None);
    }

    let url = HeartbeatUrl::try_from(text.to_owned())
        .map_err(|error| ExitError::new(Exit::Config, error))?;
    with_progress("Sending a test ping", heartbeat_url::request(&url))
        .await
        .map_err(ExitError::failed)?;

    prompt::remark(&format!(
        "Sent a test ping to {url}. Your check should now be green.\n\
         Expect one alert if your key is not enrolled within five minutes."
    ));
    Ok(Some(url))
}
