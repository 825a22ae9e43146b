//! A deterministic simulator that runs whole clusters on one thread, in virtual time.
//!
//! The nodes run the production code, including openraft, from the HTTP request to the response.
//! Only their environment is simulated: disks, network, signers, clocks and processes.
//!
//! ```text
//! seed ─► plan ─► machines, bakers, operator ─► faults ─► healing ─► history ─► checker
//! ```
//!
//! Start reading at [`schedule`], which drives one run through these stages. Checks that can't be
//! made from the history alone run inside the simulator, and report *unexplained* events. For the
//! themes and the numbered invariants, see `docs/dev/fault-injection.md`.
//!
//! **Invariant:** a run depends only on its seed. Nothing in a run may read a real clock, use the
//! system's random numbers or iterate over a hash map.
//!
//! Adding, removing or reordering a random draw, a sleep or a spawn changes what existing seeds do,
//! so the [saved seeds](saved_seed) may no longer reach the bugs that they once found.

pub mod baker;
mod byzantine;
pub mod chain;
pub mod command;
pub mod coverage;
mod device;
mod device_drill;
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
pub mod key_plan;
mod keyring;
pub mod keys;
mod look_back;
pub mod mempool;
pub mod nemesis;
pub mod network;
mod node_state;
pub mod operator;
pub mod plan;
mod probe;
pub mod range;
pub mod recorder;
mod recovery;
pub mod request;
pub mod rivals;
pub mod rng;
pub mod saved_seed;
pub mod schedule;
mod script;
mod setup;
pub mod shares;
pub mod signer;
mod slow;
mod tenderbake;
pub mod theme;
mod time;
pub mod transport;
pub mod trust;
pub mod world;

pub use command::{Args, run};
