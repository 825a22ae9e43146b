//! What each permission can cost the baker if an attacker chooses the requests.
//!
//! Warnings, the advice in refusals and the table in `docs/operate/signing-policies.md` all follow
//! from [`Permission::risk`]. Its comments name the functions that each decision rests on. They are
//! in `apply.ml` unless another file is given. The costs are those of protocol 026, and none is
//! higher under 027, which removes `drain_delegate`.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use tezos::message::{Content, Operation};
use tezos::{Kind, Mutez, OperationName};

/// The most that one message can pay in fees, unless the policy allows transfers anyway. This is
/// also the default of octez-client's `--fee-cap`.
///
/// The protocol limits a fee only by the balance, and pays it to the baker that includes the
/// operation. An uncapped fee is therefore a transfer to any attacker who can bake a block.
pub const FEE_CAP: Mutez = Mutez::ONE_TEZ;

/// The worst kind of loss that a permission allows, from least to most serious. Nodes exchange
/// these in status messages, so the variants can't change.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cost {
    /// No money is at risk.
    Nothing,
    /// The baker can lose income, but not what it already owns.
    Rewards,
    /// Each signature can spend up to [`FEE_CAP`], and every block can include another one.
    Fees,
    /// One signature can put the whole spendable balance or the stake at risk.
    FundsAndStake,
}

impl Cost {
    /// Returns whether tez can leave the account. We never recommend keeping such a permission.
    pub fn can_spend(self) -> bool {
        self >= Self::Fees
    }
}

/// A kind of request that a client can be allowed to make.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Permission {
    /// A block, preattestation or attestation, subject to the high watermark.
    Consensus(Kind),
    /// A generic operation.
    Operation(OperationName),
    /// A key's proof of possession of itself.
    OwnProof,
    /// A proof of possession for another public key.
    ForeignProof,
}

/// The worst that an attacker can do with a permission.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Risk {
    /// The kind of loss.
    pub cost: Cost,
    /// A phrase that completes "an attacker can".
    pub abuse: &'static str,
}

impl Permission {
    /// Looks up what this permission can cost.
    ///
    /// **Invariant:** the match has no wildcard, so a new kind of request needs a decision here.
    ///
    /// Of the operations that pay a fee, only a transaction can also burn tez for storage
    /// (`burn_manager_storage_fees`), so the others need no cap on their storage limit. That holds
    /// for staking only because the decoder counts a call to any other account as a transaction.
    pub const fn risk(self) -> Risk {
        let (cost, abuse) = match self {
            // Both forfeits are in `delegate_cycles.ml`.
            Self::Consensus(Kind::Block) => (
                Cost::Rewards,
                "waste your blocks, or forfeit a cycle's attestation rewards by withholding a nonce",
            ),
            Self::Consensus(Kind::Attestation) => (
                Cost::Rewards,
                "waste your attestations, or forfeit a cycle's DAL rewards by attesting a trap",
            ),
            Self::Consensus(Kind::Preattestation) => (Cost::Rewards, "waste your preattestations"),

            Self::OwnProof => (Cost::Nothing, "obtain a proof that is meant to be public"),
            // Such a proof lets another baker register a *rogue key*, which cancels ours out in an
            // aggregate. `check_double_consensus_operation_evidence` in `validate.ml` accepts
            // aggregates, and verifies them against the plain sum of their keys.
            Self::ForeignProof => (
                Cost::FundsAndStake,
                "forge evidence of double signing, if the key ever bakes",
            ),

            Self::Operation(name) => operation_risk(name),
        };
        Risk { cost, abuse }
    }
}

const fn operation_risk(name: OperationName) -> (Cost, &'static str) {
    match name {
        // These have no fee.
        OperationName::Ballot | OperationName::Proposals => (Cost::Nothing, "vote in your name"),
        // The protocol doesn't check their signatures.
        OperationName::SeedNonceRevelation | OperationName::VdfRevelation => {
            (Cost::Nothing, "publish only what anyone can publish")
        }
        OperationName::FailingNoop => (
            Cost::Nothing,
            "sign a text in your name, which is never valid on chain",
        ),

        // `take_fees` charges even for an operation that fails, as `set_deposits_limit` always does.
        OperationName::Reveal
        | OperationName::FinalizeUnstake
        | OperationName::SetDepositsLimit => (Cost::Fees, "spend your balance on fees"),
        OperationName::Stake => (Cost::Fees, "spend your balance on fees, or lock it up"),
        OperationName::Unstake => (
            Cost::Fees,
            "spend your balance on fees, or unstake until you lose your rights",
        ),
        OperationName::SetDelegateParameters => (
            Cost::Fees,
            "spend your balance on fees, or give up your income from stakers",
        ),
        // A companion key can't get the baker slashed, because its signatures are valid only
        // together with the consensus key's (`validate.ml`).
        OperationName::UpdateCompanionKey => (
            Cost::Fees,
            "spend your balance on fees, or stop your DAL rewards",
        ),

        // A drain has no fee field, so the cap doesn't limit it (`drain` in `delegate_storage.ml`).
        OperationName::Transaction | OperationName::DrainDelegate => {
            (Cost::FundsAndStake, "take your spendable balance")
        }
        OperationName::UpdateConsensusKey => (
            Cost::FundsAndStake,
            "register their own key, and then take your spendable balance or get you slashed",
        ),
        // A registered baker can only reactivate itself, but a policy doesn't say whether its key
        // belongs to one (`apply_delegation`).
        OperationName::Delegation => (
            Cost::FundsAndStake,
            "spend your balance on fees, or, unless the account is a baker, delegate it to one \
             that gets its future stake slashed",
        ),
    }
}

/// Returns the operations that a message needs permission for. Fees above [`FEE_CAP`] count as a
/// transaction.
pub fn required_operations(operation: &Operation) -> impl Iterator<Item = OperationName> {
    let transfer = (operation.total_fee() > FEE_CAP).then_some(OperationName::Transaction);
    operation
        .contents()
        .iter()
        .map(Content::name)
        .chain(transfer)
}

/// Returns the operation that can cost the most, or the first of several that cost the same.
pub fn costliest(names: impl IntoIterator<Item = OperationName>) -> Option<OperationName> {
    names
        .into_iter()
        .min_by_key(|name| Reverse(Permission::Operation(*name).risk().cost))
}
