//! Tests that extract commands from the manual and run them, so that the manual stays correct.

mod baker_host;
mod keys_page;
mod operations;
mod runbook;
