//! How problems reach the operator: the status commands, the status page and alerts.

mod alerts;
pub(crate) mod chain_monitor;
pub(crate) mod commands;
mod next_steps;
mod outages;
mod page;
mod strangers;
