//! How problems reach the operator: the status commands, the status page and alerts.

mod alerts;
mod chain_monitor;
mod commands;
mod next_steps;
mod outages;
mod page;
mod strangers;
