//! The admin routes that give the operator a key's [proofs of possession](tezos::possession).

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use rules::command::Refusal;
use rules::policy::{PossessionRequest, Requester};
use status::manual;
use tezos::{ChainId, PublicKeyHash, Signature};

use super::Admin;
use super::error::ApiError;
use crate::request::SignerRequest;
use crate::request::reply::{RefusalContext, Refused, Reply};

/// Returns a tz4 key's plain proof of possession.
pub(super) async fn prove_possession(
    State(admin): State<Arc<Admin>>,
    Json(key): Json<PublicKeyHash>,
) -> Result<Json<Signature>, ApiError> {
    prove(&admin, key, Requester::Operator).await
}

/// Returns the proof with which `delegate` can register `key` on `chain`.
pub(super) async fn prove_registration(
    State(admin): State<Arc<Admin>>,
    Json((key, chain, delegate)): Json<(PublicKeyHash, ChainId, PublicKeyHash)>,
) -> Result<Json<Signature>, ApiError> {
    prove(&admin, key, Requester::Registration { chain, delegate }).await
}

async fn prove(
    admin: &Admin,
    key: PublicKeyHash,
    requester: Requester,
) -> Result<Json<Signature>, ApiError> {
    let keys = admin
        .cluster
        .key_holder()
        .ok_or_else(ApiError::no_cluster)?;
    // Without `bls_pk`, the proof covers the key itself. `authorized_only` protects plain HTTP
    // listeners, whereas this socket is protected by its file permissions.
    let request = PossessionRequest {
        key,
        bls_pk: None,
        requester: requester.clone(),
        authorized_only: false,
    };

    // The request originates here, so it has no forwarding context.
    match keys.sign(SignerRequest::Prove(request), None).await {
        Reply::Proven { proof } => Ok(Json(proof)),
        Reply::Signed { .. } => Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal error: expected a proof of possession, but got a signature",
        )),
        Reply::Refused(refused) => Err(ApiError::conflict(explain(&refused, &requester))),
        Reply::Failed(failed) => Err(ApiError::new(StatusCode::BAD_GATEWAY, failed.to_string())),
    }
}

/// Replaces the refusals whose usual advice is meant for a baker's request.
fn explain(refused: &Refused, requester: &Requester) -> String {
    let key = refused.key;
    match (&refused.refusal, requester) {
        (Refusal::NotBlsKey, _) => format!(
            "{key} is not a tz4 key, so it needs no proof up to protocol 026. For protocol 027 or \
             later, add `--baker ADDRESS`"
        ),
        (Refusal::ChainNotAllowed { chain }, _) => format!(
            "{key} cannot sign on {chain}, so registering it there would stop your baker; compare \
             `--chain` with the key's chains in `quorate key list`"
        ),
        (Refusal::SharedKey, Requester::Registration { chain, delegate }) => format!(
            "{key} is a threshold key, so only its full key can create this proof. On your offline \
             computer, run `quorate key split --key whole.key --nodes 1,2,3 --out NEW_DIR --role \
             ROLE --baker {delegate} --chain {chain}`, where ROLE is consensus or companion. Use \
             the registration commands that it prints, and delete the new shares; see {}",
            manual::section("threshold-signing", "Print the registration commands again")
        ),
        _ => refused.text(RefusalContext::default()),
    }
}
