//! The errors that end a scenario without a result.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use node::exit::ExitError;

/// A scenario could not be completed, so it says nothing about the promises.
///
/// **Invariant:** a fault without an effect is such an error. It never counts as passed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScenarioError {
    /// A node, a command or a port.
    #[error(transparent)]
    Node(#[from] ExitError),
    /// A file of the test.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A resource of the system.
    #[error("{what}: {source}")]
    System {
        /// What failed.
        what: &'static str,
        /// The error of the system.
        source: io::Error,
    },
    /// The lossy disk of a node.
    #[error("the disk of node {node}: {what}")]
    Disk {
        /// The node.
        node: u64,
        /// What is wrong.
        what: String,
    },
    /// Nothing shows that a fault had an effect.
    #[error("the fault {fault:?} had no effect: {instead}")]
    NoEffect {
        /// The name of the fault.
        fault: String,
        /// What happened instead.
        instead: String,
    },
    /// A step of the scenario failed.
    #[error("{0}")]
    Step(String),
    /// The machine lacks something. The scenario is skipped.
    #[error("{0}")]
    Missing(String),
    /// The scenario reached its time limit.
    #[error("did not end within {} s", .0.as_secs())]
    TooLong(Duration),
}

impl ScenarioError {
    /// Creates an error about a file.
    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { path, source }
    }

    /// Creates an error about a resource of the system.
    pub(crate) fn system(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System { what, source }
    }

    /// Creates an error about a fault without an effect.
    pub(crate) fn no_effect(fault: &str, instead: impl ToString) -> Self {
        Self::NoEffect {
            fault: fault.to_owned(),
            instead: instead.to_string(),
        }
    }

    /// Creates an error about a step of the scenario.
    pub(crate) fn step(text: impl Into<String>) -> Self {
        Self::Step(text.into())
    }
}
