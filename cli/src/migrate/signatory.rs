//! Parses Signatory's `<base_dir>/watermark_v2/<chain>.json`, which maps each key and request type
//! to a `level`, `round` and `hash`.
//!
//! The format is defined in ecadlabs/signatory at commit
//! `1199064c48a6a38238d81213fc96f5da5c50f014`: see `pkg/signatory/watermark/file.go` and
//! `pkg/signatory/request/request.go`. The current request type names appear there in
//! `integration_test/tests/server/watermark_test.go` and `docs/dal_bls_attestations.md`. The older
//! `preendorsement` and `endorsement` come from `protocol/sign_request.go` in ecadlabs/gotez at
//! commit `c3dd68ea16434c893e40048961bcb35bd9f498b5`.

use tezos::Kind;

use super::nested_json;
use super::watermark::{ForeignWatermark, LevelAndRound, SourceSigner, invalid_file};

/// Parses the watermarks for one chain. `chain` is the file name without `.json`.
pub fn watermarks(file: &str, chain: &str, text: &str) -> Result<Vec<ForeignWatermark>, String> {
    let signer = SourceSigner::Signatory;
    let entries = nested_json::entries(text).map_err(|error| invalid_file(file, signer, error))?;

    let mut watermarks = Vec::new();
    for (key, request, LevelAndRound { level, round }) in entries {
        let kind = parse_kind(&request);
        watermarks.push(ForeignWatermark {
            file: file.to_owned(),
            signer,
            key,
            chain: chain.to_owned(),
            kind: kind.ok_or(request),
            level,
            round: signed_round(kind, round),
        });
    }
    Ok(watermarks)
}

/// Maps a Signatory request type to ours. Signatory tracks attestations with DAL content
/// separately, but we don't, so the higher of its two watermarks applies.
pub(super) fn parse_kind(name: &str) -> Option<Kind> {
    match name {
        "block" => Some(Kind::Block),
        "preattestation" | "preendorsement" => Some(Kind::Preattestation),
        "attestation" | "endorsement" | "attestation_with_dal" | "endorsement_with_dal" => {
            Some(Kind::Attestation)
        }
        _ => None,
    }
}

/// Returns the round that was signed, or `None` if the whole level must count as signed.
///
/// For a block, Signatory stores the round in which the payload was first proposed, and the block
/// itself may have been signed in a later one.
pub(super) const fn signed_round(kind: Option<Kind>, round: Option<i64>) -> Option<i64> {
    match kind {
        Some(Kind::Block) => None,
        Some(Kind::Preattestation | Kind::Attestation) | None => round,
    }
}
