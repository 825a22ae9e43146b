//! The Tezos protocols that Quorate supports. `docs/dev/messages.md` explains how to add one.

/// The protocols whose message layouts this version supports.
pub const PROTOCOLS: &str = "protocols 023 (Seoul) to 027 (Vienna)";

const SEOUL: &str = "PtSeouLouXkxhg39oWzjxDWaCydNfR3RxCUrNe4Q9Ro8BTehcbh";
const TALLINN: &str = "PtTALLiNtPec7mE7yY4m3k26J8Qukef3E3ehzhfXgFZKGtDdAXu";
const USHUAIA: &str = "PsUshuai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY";
const USHUAIA_2: &str = "PtUSHuaiA2pg9vB3Lruk6qkuvu55J41qxECxUuNRXj3HDFmykQy";
const VIENNA: &str = "PtViennaBpBo7SqMhW2PbXBeBDnKS4QyyaBb3pQNkAx86WL8Ezc";

/// Returns whether the protocol with this hash is one of [`PROTOCOLS`].
pub fn is_known_protocol(hash: &str) -> bool {
    [SEOUL, TALLINN, USHUAIA, USHUAIA_2, VIENNA].contains(&hash)
}

/// Returns whether registering a key under this protocol takes a
/// [`RegistrationProof`](crate::possession::RegistrationProof).
///
/// That includes every unknown protocol, because a patch before its activation would change
/// Vienna's hash.
pub fn needs_registration_proof(hash: &str) -> bool {
    ![SEOUL, TALLINN, USHUAIA, USHUAIA_2].contains(&hash)
}
