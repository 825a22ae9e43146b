//! What is wrong: the status, the page and the alerts.

mod alerts;
mod next_steps;
mod outages;
mod page;
mod witness;
