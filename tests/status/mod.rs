//! What is wrong: the status, the page and the alerts.

mod alerts;
mod commands;
mod next_steps;
mod outages;
mod page;
mod witness;
