//! Keys in an HSM.

mod ceremonies;
mod commands;
mod crashes;
mod faults;
mod outages;
mod secrets;
