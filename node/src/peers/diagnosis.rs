//! Explains why a connection to a peer failed.
//!
//! Call errors are passed around as text. So that the status page can still give specific advice,
//! this module writes fixed phrases for the causes that matter, and later recognizes them.

use std::io;

use rustls::AlertDescription;
use status::UnreachableReason;

use super::pins::WRONG_SERVER;

pub(super) const OTHER_VERSION: &str = "it is running an incompatible version of Quorate";
const KEY_REJECTED: &str = "it does not recognize this node's key";

/// Converts a connection error to text, explaining the TLS alerts that have a known cause.
pub(super) fn describe(error: &io::Error) -> String {
    if is_other_version(error) {
        OTHER_VERSION.to_owned()
    } else if is_alert(error, AlertDescription::CertificateUnknown) {
        format!("{KEY_REJECTED} ({error})")
    } else {
        error.to_string()
    }
}

/// Recovers the reason that a peer is unreachable from the text of a call error.
pub(crate) fn unreachable_reason(error: &str) -> Option<UnreachableReason> {
    if error.contains(OTHER_VERSION) {
        Some(UnreachableReason::OtherVersion)
    } else if error.contains(KEY_REJECTED) {
        Some(UnreachableReason::Stranger)
    } else if error.contains(WRONG_SERVER) {
        Some(UnreachableReason::OtherNode)
    } else {
        None
    }
}

/// Returns whether the server rejected the application protocol that we offered.
pub(super) fn is_other_version(error: &io::Error) -> bool {
    is_alert(error, AlertDescription::NoApplicationProtocol)
}

fn is_alert(error: &io::Error, alert: AlertDescription) -> bool {
    let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref());
    tls_error == Some(&rustls::Error::AlertReceived(alert))
}
