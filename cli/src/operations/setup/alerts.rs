//! Asks for the URL of the heartbeats, and tries it.

use node::config::HeartbeatUrl;
use node::exit::{Exit, ExitError};
use node::ops::heartbeat_url;

use crate::Result;
use crate::ui::output::note;
use crate::ui::{Prompt, prompt};

/// Returns the URL of the option, or asks a person for one. Either way, it has taken a heartbeat.
pub(super) async fn url(given: Option<&str>, prompt: Prompt) -> Result<Option<HeartbeatUrl>> {
    match given {
        Some(text) => tried(text).await,
        None if !prompt.is_attended() => Ok(None),
        None => {
            note(
                "\nFor alerts on your phone, create a check at healthchecks.io, with a period of\n\
                 1 minute and a grace time of 5. It rings when Quorate stops calling its URL.",
            );
            prompt::ask(
                "Its ping URL",
                Some(LATER.to_owned()),
                "--heartbeat-url URL",
                tried,
            )
            .await
        }
    }
}

const LATER: &str = "later";

async fn tried(text: &str) -> Result<Option<HeartbeatUrl>> {
    if text == LATER {
        return Ok(None);
    }
    let url = HeartbeatUrl::try_from(text.to_owned())
        .map_err(|what| ExitError::new(Exit::Config, what))?;
    heartbeat_url::request(&url)
        .await
        .map_err(ExitError::failed)?;
    prompt::remark(&format!(
        "{url} has taken a test. The check there must be green now.\nIf your key is not enrolled within five minutes, it rings once."
    ));
    Ok(Some(url))
}
