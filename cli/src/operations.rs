//! The work behind the commands.
//!
//! An operation takes plain values and knows nothing about the command line. It can ask questions
//! and report its steps through `ui`.

mod arrival;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod connect;
pub(crate) mod drill;
pub(crate) mod key;
pub(crate) mod membership;
pub(crate) mod next_steps;
pub(crate) mod offline_copy;
pub(crate) mod onboarding;
pub(crate) mod recover;
pub(crate) mod setup;
pub(crate) mod status;
pub(crate) mod watermarks;

use crate::ui::Progress;

/// Awaits `work`, and shows `message` if that takes a while.
pub(crate) async fn with_progress<T>(message: &str, work: impl Future<Output = T>) -> T {
    let _progress = Progress::start(message);
    work.await
}
