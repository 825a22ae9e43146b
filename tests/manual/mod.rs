//! The commands in the manual.

mod keys_page;
mod moving_in;
mod operations;
mod runbook;
