//! Defines a fault scenario.

use std::pin::Pin;
use std::time::Duration;

use super::context::ScenarioContext;
use super::error::ScenarioError;
use super::requirement::Requirement;

/// Deliberately not `Send`. A node is killed when the thread that started it exits, so scenarios
/// must stay on the main thread.
pub(crate) type ScenarioFuture<'a> = Pin<Box<dyn Future<Output = Result<(), ScenarioError>> + 'a>>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// Must not be a substring of another scenario's name, so that `--only` can select it.
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
    pub(crate) needs: &'static [Requirement],
    /// Whether the faults exceed what Quorate tolerates, so the checker must find double signing.
    pub(crate) expects_violation: bool,
    /// Only meant to catch hangs, so it's several times the normal duration on a busy machine.
    pub(crate) limit: Duration,
    /// Must clear every fault before returning, except on nodes that it has marked as lost.
    pub(crate) run: for<'a> fn(&'a mut ScenarioContext) -> ScenarioFuture<'a>,
}

pub(crate) const SCENARIO_TIMEOUT: Duration = Duration::from_mins(15);
