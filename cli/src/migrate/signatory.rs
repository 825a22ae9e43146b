//! Reads Signatory's `<base_dir>/watermark_v2/<chain>.json`.
//!
//! Source of the format: ecadlabs/signatory, commit `1199064c48a6a38238d81213fc96f5da5c50f014`,
//! `pkg/signatory/watermark/file.go` (key, request kind, watermark) and `pkg/signatory/request/request.go`
//! (`level`, `round`, `hash`). The kinds are named by ecadlabs/gotez: `preendorsement` and `endorsement`
//! (`protocol/sign_request.go`, commit `c3dd68ea16434c893e40048961bcb35bd9f498b5`), in later versions by
//! the names of the operations, with DAL content apart (`integration_test/tests/server/watermark_test.go`
//! of the same Signatory, and its `docs/dal_bls_attestations.md`).

use tezos::Kind;

use super::{ForeignWatermark, LevelAndRound, SourceSigner, entries};

/// Reads the watermarks of one chain. `chain` is the file name without `.json`.
pub fn watermarks(file: &str, chain: &str, text: &str) -> Result<Vec<ForeignWatermark>, String> {
    let signer = SourceSigner::Signatory;
    let entries = entries::<LevelAndRound>(file, signer, text)?.into_iter();
    let watermarks = entries.map(|(key, name, LevelAndRound { level, round })| {
        let kind = kind_of(&name).ok_or(name);
        ForeignWatermark {
            file: file.to_owned(),
            signer,
            key,
            chain: chain.to_owned(),
            round: round_of(kind.as_ref().ok().copied(), round),
            kind,
            level,
        }
    });
    Ok(watermarks.collect())
}

/// Returns the kind of a request. Signatory has separate watermarks for attestations with DAL content;
/// they are the same kind here, so the higher one counts.
pub(super) fn kind_of(name: &str) -> Option<Kind> {
    match name {
        "block" => Some(Kind::Block),
        "preattestation" | "preendorsement" => Some(Kind::Preattestation),
        "attestation" | "endorsement" | "attestation_with_dal" | "endorsement_with_dal" => {
            Some(Kind::Attestation)
        }
        _ => None,
    }
}

/// Returns the round. For a block, Signatory stores the round in which the payload was first proposed.
/// The block may have been signed in a later round, so the whole level counts as signed.
pub(super) const fn round_of(kind: Option<Kind>, round: Option<i64>) -> Option<i64> {
    match kind {
        Some(Kind::Block) => None,
        Some(Kind::Preattestation | Kind::Attestation) | None => round,
    }
}
