//! The reply to a signing request, and its conversion to an HTTP response.
//!
//! A *refusal* means that Quorate decided not to sign, whereas a *failure* means that it couldn't
//! reach or carry out a decision. The two have separate types, HTTP statuses and metrics (P4).
//! Octez prints the text of either in the baker's log, so the texts are written for operators.

mod description;
mod edit_command;
mod failed;
mod refused;
mod response;

#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use status::Reason;
use tezos::Signature;

pub(crate) use self::description::ErrorDescription;
pub use self::description::RefusalContext;
pub use self::failed::Failed;
pub use self::refused::{Refused, UNKNOWN_KEY_MARKER};
pub(crate) use self::response::{empty, error_trace, json, text};

/// The outcome of a request. Followers relay it unchanged, so a refusal stays a refusal (R21).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Signed {
        signature: Signature,
        /// Whether the signature was recorded for an earlier request.
        replayed: bool,
    },
    /// A proof of possession, or the signature of a fencing order.
    Proven {
        proof: Signature,
    },
    Refused(Box<Refused>),
    Failed(Failed),
}

impl Reply {
    /// Returns the HTTP response, with generic advice in case of a refusal.
    pub fn to_http(&self) -> Response<Full<Bytes>> {
        self.to_http_with(RefusalContext::default())
    }

    /// Returns the HTTP response, using `context` to tailor the advice in a refusal.
    pub fn to_http_with(&self, context: RefusalContext<'_>) -> Response<Full<Bytes>> {
        let error = match self {
            Self::Signed { signature, .. } => return signature_response("signature", signature),
            Self::Proven { proof } => return signature_response("bls_prove_possession", proof),
            Self::Refused(refused) => refused.describe(context),
            Self::Failed(failed) => failed.describe(),
        };

        let mut response = error_trace(error.status, &error.text);
        if matches!(self, Self::Failed(Failed::Overloaded(_))) {
            response
                .headers_mut()
                .insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }

    /// Returns the outcome as a label for logs and metrics.
    pub const fn outcome(&self) -> &'static str {
        match self {
            Self::Signed {
                replayed: false, ..
            } => "signed",
            Self::Signed { replayed: true, .. } => "replayed",
            Self::Proven { .. } => "proven",
            Self::Refused(_) => "refused",
            Self::Failed(Failed::Overloaded(_)) => "overloaded",
            Self::Failed(_) => "failed",
        }
    }

    /// Returns the reason for a refusal or failure.
    pub fn reason(&self) -> Option<Reason> {
        Some(self.describe_error(RefusalContext::default())?.reason)
    }

    /// Describes a refusal or failure, or returns `None` if the request succeeded.
    pub(crate) fn describe_error(&self, context: RefusalContext<'_>) -> Option<ErrorDescription> {
        match self {
            Self::Signed { .. } | Self::Proven { .. } => None,
            Self::Refused(refused) => Some(refused.describe(context)),
            Self::Failed(failed) => Some(failed.describe()),
        }
    }
}

impl From<Refused> for Reply {
    fn from(refused: Refused) -> Self {
        Self::Refused(Box::new(refused))
    }
}

impl From<Failed> for Reply {
    fn from(failed: Failed) -> Self {
        Self::Failed(failed)
    }
}

fn signature_response(field: &str, signature: &Signature) -> Response<Full<Bytes>> {
    json(StatusCode::OK, &json!({ field: signature.to_string() }))
}
