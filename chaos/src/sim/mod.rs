//! Simulates whole clusters in one thread, with virtual time.
//!
//! The nodes run the product's own code and the real openraft, from the HTTP request to the
//! response. Only their environment is simulated: disks, network, signers, clocks and processes.
//!
//! ```text
//! seed ─► plan ─► machines, bakers, operator ─► faults ─► healing ─► history ─► checker
//! ```
//!
//! **Invariant:** a run depends on its seed only. Nothing here may read a real clock, the system's
//! random numbers or the order of a hash map.

pub mod baker;
pub mod command;
pub mod coverage;
mod device;
mod device_drill;
pub mod dice;
pub mod disk;
pub mod drills;
pub mod environment;
pub mod fault_point;
mod fault_tolerance;
pub mod faults;
pub mod features;
pub mod healing;
pub mod history;
pub mod host;
mod hsm_module;
pub mod keys;
pub mod mempool;
pub mod nemesis;
pub mod network;
pub mod operator;
pub mod plan;
pub mod range;
pub mod recorder;
mod recovery;
pub mod request;
pub mod rivals;
pub mod saved_seed;
pub mod schedule;
pub mod shares;
pub mod signer;
mod slow;
mod tenderbake;
mod traitor;
pub mod transport;
pub mod trust;
pub mod upgrade;
pub mod world;

pub use command::{Args, run};
