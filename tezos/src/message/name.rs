//! The operation types and votes that a signing policy can allow.

use crate::coded_enum::coded_enum;

coded_enum! {
    /// The type of a generic operation, named as in Octez.
    pub enum OperationName as "operation" known
        "transaction, stake, unstake, finalize_unstake, set_delegate_parameters, reveal, \
         delegation, ballot, proposals, set_deposits_limit, update_consensus_key, \
         update_companion_key, drain_delegate, seed_nonce_revelation, vdf_revelation, failing_noop"
    {
        /// A transfer or a contract call.
        Transaction = 0 "transaction",
        /// Stakes tez.
        Stake = 1 "stake",
        /// Starts withdrawing staked tez.
        Unstake = 2 "unstake",
        /// Makes unstaked tez spendable again.
        FinalizeUnstake = 3 "finalize_unstake",
        /// Sets a baker's terms for external stakers.
        SetDelegateParameters = 4 "set_delegate_parameters",
        /// Publishes a public key.
        Reveal = 5 "reveal",
        /// Sets or removes a delegate, or registers one.
        Delegation = 6 "delegation",
        /// Votes on a protocol amendment.
        Ballot = 7 "ballot",
        /// Submits or upvotes protocol amendments.
        Proposals = 8 "proposals",
        /// Caps a baker's frozen deposits.
        SetDepositsLimit = 9 "set_deposits_limit",
        /// Changes a baker's consensus key.
        UpdateConsensusKey = 10 "update_consensus_key",
        /// Sets the key that signs DAL content for a tz4 consensus key.
        UpdateCompanionKey = 11 "update_companion_key",
        /// Sends the spendable balance of a delegate to another account. A consensus key can sign
        /// it.
        DrainDelegate = 12 "drain_delegate",
        /// Reveals the nonce of an earlier block.
        SeedNonceRevelation = 13 "seed_nonce_revelation",
        /// Publishes the solution of the verifiable delay function.
        VdfRevelation = 14 "vdf_revelation",
        /// Arbitrary bytes, which no protocol ever applies.
        FailingNoop = 15 "failing_noop",
    }
}

coded_enum! {
    /// A vote on a protocol amendment.
    pub enum Ballot as "ballot" known "yay, nay, pass" {
        /// In favor.
        Yay = 0 "yay",
        /// Against.
        Nay = 1 "nay",
        /// An abstention, which still counts toward the participation quorum.
        Pass = 2 "pass",
    }
}
