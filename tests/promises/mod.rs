//! The promises of the README. The checker only sees signatures, and nothing inside a node.

mod p1_one_message;
mod p2_one_signature;
mod p3_same_bytes;
mod p4_refusal_or_outage;
mod p5_untrusted_state;
mod p6_minority_lost;
