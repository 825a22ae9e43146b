//! The reply to a signing request, and its only translation to HTTP.
//!
//! A refusal is a decision, a failure is the lack of one. They have different types, HTTP statuses
//! and metrics (P4). Octez prints the text of each in the baker's log, so these texts are the user
//! interface.

mod edit_command;
mod failed;
mod refused;

#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};
use rules::state::EnrolledKey;
use serde::{Deserialize, Serialize};
use serde_json::json;
use status::Reason;
use tezos::Signature;

use crate::request::ClientAddress;

pub use failed::Failed;
pub use refused::{Refused, UNKNOWN_KEY_MARK};

/// The reply to one request. Nodes forward it unchanged, so a refusal stays a refusal (R21).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// A signature.
    Signed {
        /// The signature.
        signature: Signature,
        /// Whether it was recorded for an earlier request.
        replayed: bool,
    },
    /// A proof of possession.
    Proven {
        /// The proof.
        proof: Signature,
    },
    /// A decision not to sign.
    Refused(Box<Refused>),
    /// No decision, or no signature for one.
    Failed(Failed),
}

/// What this node knows of a request, for the text of its reply.
#[derive(Clone, Copy, Debug, Default)]
pub struct Known<'a> {
    /// Its key, if that is enrolled. Then the commands in the text are complete.
    pub enrolled: Option<&'a EnrolledKey>,
    /// Its client.
    pub client: ClientAddress,
    /// Whether it asks for a proof of possession.
    pub proves: bool,
    /// Whether its key is shared.
    pub is_shared: bool,
}

impl Reply {
    /// Returns the HTTP response without what only this node knows.
    pub fn http(&self) -> Response<Full<Bytes>> {
        self.http_with(Known::default())
    }

    /// Returns the HTTP response.
    pub fn http_with(&self, known: Known<'_>) -> Response<Full<Bytes>> {
        let signed = |field: &str, signature: &Signature| {
            json(StatusCode::OK, &json!({ field: signature.to_string() }))
        };
        let (status, _, text) = match self {
            Self::Signed { signature, .. } => return signed("signature", signature),
            Self::Proven { proof } => return signed("bls_prove_possession", proof),
            Self::Refused(refused) => refused.describe(known),
            Self::Failed(failed) => failed.describe(),
        };
        let mut response = trace(status, &text);
        if matches!(self, Self::Failed(Failed::Overloaded(_))) {
            let headers = response.headers_mut();
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }

    /// Returns the label of the result, for logs and metrics.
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

    /// Returns the label of a refusal or failure, for logs and metrics.
    pub fn reason(&self) -> Option<&'static str> {
        self.unsigned(Known::default())
            .map(|(_, reason, _)| reason.name())
    }

    /// Returns the status, the label and the text of a refusal or failure.
    pub(crate) fn unsigned(&self, known: Known<'_>) -> Option<(StatusCode, Reason, String)> {
        match self {
            Self::Signed { .. } | Self::Proven { .. } => None,
            Self::Refused(refused) => Some(refused.describe(known)),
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

/// Creates a response with an error trace, as octez reads it.
pub(crate) fn trace(status: StatusCode, message: &str) -> Response<Full<Bytes>> {
    json(status, &trace_body(message))
}

/// Creates the body of an error trace.
pub(crate) fn trace_body(message: &str) -> serde_json::Value {
    json!([{ "kind": "temporary", "id": "failure", "msg": message }])
}

/// Creates a response with minified JSON and a line feed, as octez-signer writes it. The length is
/// known, so head and body leave in one write.
pub(crate) fn json(status: StatusCode, value: &serde_json::Value) -> Response<Full<Bytes>> {
    text(status, "application/json", format!("{value}\n"))
}

/// Creates a response with a text of this type.
pub(crate) fn text(
    status: StatusCode,
    content_type: &'static str,
    text: String,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// Creates a response without a body.
pub(crate) fn empty(status: StatusCode) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::new()));
    *response.status_mut() = status;
    response
}
