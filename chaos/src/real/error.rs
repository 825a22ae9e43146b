//! The errors that end a scenario without a result.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use node::exit::ExitError;

/// A scenario could not be completed, so it says nothing about Quorate's guarantees.
///
/// **Invariant:** a fault without an effect is such an error. It never counts as passed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScenarioError {
    /// Starting a node, running a command or allocating a port failed.
    #[error(transparent)]
    Node(#[from] ExitError),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{what}: {source}")]
    System {
        what: &'static str,
        source: io::Error,
    },
    #[error("the disk of node {node}: {what}")]
    Disk { node: u64, what: String },
    /// There is no evidence that an injected fault had any effect.
    #[error("the fault {fault:?} had no effect: {instead}")]
    NoEffect { fault: String, instead: String },
    /// A step of the scenario failed.
    #[error("{0}")]
    Step(String),
    /// The host lacks a requirement, so the scenario is skipped.
    #[error("{0}")]
    Missing(String),
    #[error("timed out after {} s", .0.as_secs())]
    TimedOut(Duration),
}

impl ScenarioError {
    pub(crate) fn file<E: Into<io::Error>>(path: impl Into<PathBuf>) -> impl FnOnce(E) -> Self {
        let path = path.into();
        move |source| Self::File {
            path,
            source: source.into(),
        }
    }

    pub(crate) fn system(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System { what, source }
    }

    pub(crate) fn no_effect(fault: &str, instead: impl ToString) -> Self {
        Self::NoEffect {
            fault: fault.to_owned(),
            instead: instead.to_string(),
        }
    }

    pub(crate) fn step(text: impl Into<String>) -> Self {
        Self::Step(text.into())
    }
}
