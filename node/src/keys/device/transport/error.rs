//! Errors from an upstream signer, sanitized so that they are safe to log and display.

use std::io;

use client::ClientError;

use crate::input::without_secrets;

const ERROR_CHARS_MAX: usize = 200;

/// Why a request to an upstream signer failed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum UpstreamError {
    /// No complete response arrived.
    #[error("{0}")]
    NoResponse(String),
    /// The signer responded with an error or with invalid data. `status` is set only for HTTP.
    #[error("{}{text}", status.map_or_default(|status| format!("{status}: ")))]
    Refused { status: Option<u16>, text: String },
}

impl UpstreamError {
    pub(super) fn refused(text: impl ToString) -> Self {
        Self::Refused {
            status: None,
            text: sanitize(&text.to_string()),
        }
    }

    pub(in crate::keys::device) fn http_status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => *status,
            Self::NoResponse(_) => None,
        }
    }

    /// Returns whether this could be an unfamiliar signer's way of saying that it signs only
    /// consensus messages. Such a signer can bake even though it refuses our health check, which
    /// asks it to sign a `failing_noop`.
    pub(in crate::keys::device) fn may_be_policy_refusal(&self) -> bool {
        /// Signatory's errors for a key that is missing from its configuration, and for a vault
        /// that denies access.
        const UNUSABLE_KEY: [&str; 2] = ["is not listed in config", "(Azure/"];

        let Self::Refused {
            status: Some(403),
            text,
        } = self
        else {
            return false;
        };
        !UNUSABLE_KEY.iter().any(|error| text.contains(error))
    }
}

impl From<io::Error> for UpstreamError {
    fn from(error: io::Error) -> Self {
        Self::NoResponse(error.kind().to_string())
    }
}

impl From<ClientError> for UpstreamError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::ErrorResponse {
                status, message, ..
            } => Self::Refused {
                status: Some(status),
                text: sanitize(&message),
            },
            ClientError::InvalidSignature { why, .. } => Self::refused(why),
            ClientError::NoResponse { why, .. } => {
                let root_cause = why.rsplit(": ").next().unwrap_or(&why);
                Self::NoResponse(sanitize(root_cause))
            }
            ClientError::AllNodesFailed { mut attempts } => match attempts.pop() {
                Some(last) => Self::from(last),
                // Unreachable: a client has at least one node, and records each failed attempt.
                None => Self::refused(""),
            },
        }
    }
}

/// Reduces untrusted text to one short line of ASCII, without HTML tags or secret keys.
fn sanitize(text: &str) -> String {
    let fragments = if text.trim_start().starts_with('<') {
        text_between_tags(text)
    } else {
        vec![text]
    };

    // Drop backticks too, because they mark the commands that Quorate itself suggests.
    let words: Vec<_> = fragments
        .into_iter()
        .flat_map(|fragment| fragment.split(|c: char| !c.is_ascii_graphic() || c == '`'))
        .filter(|word| !word.is_empty())
        .take(ERROR_CHARS_MAX)
        .collect();

    // Redact before truncating, because a truncated key might no longer be recognized.
    without_secrets(&words.join(" "))
        .chars()
        .take(ERROR_CHARS_MAX)
        .collect()
}

fn text_between_tags(html: &str) -> Vec<&str> {
    html.split('<')
        .map(|fragment| match fragment.split_once('>') {
            Some((_tag, text)) => text,
            None => fragment,
        })
        .collect()
}
