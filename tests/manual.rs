//! Tests that extract commands from the manual and run them, so that the manual stays correct.

mod keys_page;
mod moving_in;
mod operations;
mod runbook;
