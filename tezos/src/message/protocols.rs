//! The Tezos protocols that the decoder supports.

/// The protocols whose message layouts this version supports. See `docs/dev/messages.md`.
pub const PROTOCOLS: &str = "023 Seoul, 024 Tallinn and 025 Ushuaia";

/// Returns whether the protocol with this hash is one of [`PROTOCOLS`].
pub fn is_known_protocol(hash: &str) -> bool {
    [
        "PtSeouLouXkxhg39oWzjxDWaCydNfR3RxCUrNe4Q9Ro8BTehcbh",
        "PtTALLiNtPec7mE7yY4m3k26J8Qukef3E3ehzhfXgFZKGtDdAXu",
        "PsUshuai9QapM5TGj1JpuVGkdxz5GykdnEvS6Rh8SUVrARvZLCY",
    ]
    .contains(&hash)
}
