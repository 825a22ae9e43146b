//! Key ceremonies with SoftHSM tokens.

#![expect(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test may panic"
)]

mod copying;
mod durability;
mod failures;
mod generation;
mod importing;
mod initialization;
mod pins;
mod power;
mod protection;
mod sealing;
mod tokens;
