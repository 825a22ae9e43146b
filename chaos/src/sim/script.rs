//! Assertions for scripted schedules.
//!
//! A script returns an error instead of panicking, so that its history is still checked and the
//! remaining seeds still run.

/// The error describes the first expectation that wasn't met.
pub(super) type ScriptResult<T = ()> = Result<T, String>;

pub(super) fn ensure(condition: bool, message: &str) -> ScriptResult {
    if condition {
        Ok(())
    } else {
        Err(message.to_owned())
    }
}
