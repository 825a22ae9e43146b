//! Types for presenting a refusal or failure to the client.

use hyper::StatusCode;
use rules::state::EnrolledKey;
use status::Reason;

use crate::request::client_address::ClientAddress;

/// A refusal or failure as clients and operators see it.
#[derive(Debug)]
pub(crate) struct ErrorDescription {
    pub(crate) status: StatusCode,
    /// The label for logs and metrics.
    pub(crate) reason: Reason,
    /// The message that appears in the baker's log.
    pub(crate) text: String,
}

/// Details that make the advice in a refusal more specific. They aren't part of the leader's reply,
/// so the node that responds to the client supplies them.
#[derive(Clone, Copy, Debug, Default)]
pub struct RefusalContext<'a> {
    /// The requested key, if it is enrolled. Its policy is needed to suggest a complete command.
    pub enrolled: Option<&'a EnrolledKey>,
    pub client: ClientAddress,
    /// Whether the requested key is a threshold key.
    pub is_threshold_key: bool,
}
