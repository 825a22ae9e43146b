//! Explains why a connection to a peer failed.

use std::io;

use rustls::{AlertDescription, CertificateError};
use status::UnreachableReason;

use super::pins::PinError;

pub(super) const OTHER_VERSION: &str = "it is running an incompatible version of Quorate";

/// What went wrong with a call.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    pub text: String,
    pub kind: FailureKind,
}

/// The causes that have their own advice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FailureKind {
    /// Something is listening, but not the member that we expect.
    WrongListener(UnreachableReason),
    Other,
}

impl Failure {
    pub(super) fn other(text: impl ToString) -> Self {
        Self {
            text: text.to_string(),
            kind: FailureKind::Other,
        }
    }

    fn wrong_listener(reason: UnreachableReason, text: impl ToString) -> Self {
        Self {
            text: text.to_string(),
            kind: FailureKind::WrongListener(reason),
        }
    }
}

/// Classifies a connection error, explaining the TLS alerts that have a known cause.
pub(super) fn describe(error: &io::Error) -> Failure {
    if is_other_version(error) {
        return Failure::wrong_listener(UnreachableReason::OtherVersion, OTHER_VERSION);
    }
    if is_alert(error, AlertDescription::CertificateUnknown) {
        let text = format!("it does not recognize this node's key ({error})");
        return Failure::wrong_listener(UnreachableReason::Stranger, text);
    }
    if has_wrong_key(error) {
        return Failure::wrong_listener(UnreachableReason::OtherNode, error);
    }
    Failure::other(error)
}

/// Returns whether the server rejected the application protocol that we offered.
pub(super) fn is_other_version(error: &io::Error) -> bool {
    is_alert(error, AlertDescription::NoApplicationProtocol)
}

fn is_alert(error: &io::Error, alert: AlertDescription) -> bool {
    tls_error(error) == Some(&rustls::Error::AlertReceived(alert))
}

fn has_wrong_key(error: &io::Error) -> bool {
    let Some(rustls::Error::InvalidCertificate(CertificateError::Other(cause))) = tls_error(error)
    else {
        return false;
    };
    matches!(cause.0.downcast_ref(), Some(PinError::WrongServer { .. }))
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}
