//! Key ceremonies with SoftHSM tokens.

#![expect(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test may panic")]

#[path = "ceremony/copying.rs"]
mod copying;
#[path = "ceremony/durability.rs"]
mod durability;
#[path = "ceremony/failures.rs"]
mod failures;
#[path = "ceremony/generation.rs"]
mod generation;
#[path = "ceremony/importing.rs"]
mod importing;
#[path = "ceremony/initialization.rs"]
mod initialization;
#[path = "ceremony/pins.rs"]
mod pins;
#[path = "ceremony/power.rs"]
mod power;
#[path = "ceremony/sealing.rs"]
mod sealing;
#[path = "ceremony/tokens.rs"]
mod tokens;
