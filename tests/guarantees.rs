//! Tests the guarantees P1 to P6 in `docs/reference/guarantees.md`. The checker sees only the
//! signatures that nodes return, not their internal state.

mod p1_one_message;
mod p2_one_signature;
mod p3_same_bytes;
mod p4_refusal_or_outage;
mod p5_untrusted_state;
mod p6_minority_lost;
