//! Builds the `octez-client` command that registers a consensus or companion key, and obtains the
//! [proof](tezos::possession) that it needs.

use std::fmt::Display;

use node::admin::KeyReports;
use node::exit::{Exit, ExitError};
use rules::state::Chains;
use tezos::{ChainId, Curve, PublicKey, PublicKeyHash, Signature};

use crate::Result;
use crate::local::AdminClient;

/// The form of proof that a protocol accepts in a registration. No protocol accepts both.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ProofForm {
    /// Up to protocol 026, a tz4 key needs its plain proof, and any other key must have none.
    Plain,
    /// From protocol 027 on, every key needs a proof for its baker on this chain.
    Registration(ChainId),
}

impl ProofForm {
    /// Asks the cluster for the proof with which `baker` registers `key`, if the key needs one.
    pub(crate) async fn request(
        self,
        node: &AdminClient,
        key: PublicKeyHash,
        baker: PublicKeyHash,
    ) -> Result<Option<Signature>> {
        match self {
            Self::Registration(chain) => node.prove_registration(key, chain, baker).await.map(Some),
            Self::Plain if key.curve() == Curve::Bls12_381 => {
                node.prove_possession(key).await.map(Some)
            }
            Self::Plain => Ok(None),
        }
    }
}

/// Returns what follows `octez-client` and its global options. `role` is Octez's word for it.
pub(crate) fn client_arguments(
    role: &str,
    baker: impl Display,
    key: &PublicKey,
    proof: Option<&Signature>,
) -> String {
    // Spell out the public key instead of using a wallet alias. For a remote key, Octez stores
    // whichever public key a node sends it.
    let arguments = format!("set {role} key for {baker} to text:unencrypted:{key}");
    match proof {
        Some(proof) => format!("{arguments} --{role}-key-pop {proof}"),
        None => arguments,
    }
}

/// Names the chain that a proof is for, so that an operator can notice a wrong one.
pub(crate) fn chain_name(chain: ChainId) -> String {
    match chain {
        ChainId::MAINNET => "Mainnet".to_owned(),
        _ => format!("the test network {chain}"),
    }
}

/// Returns the chain on which `key` can sign, unless the operator has to choose one.
pub(crate) fn only_chain(key: PublicKeyHash, reports: &KeyReports) -> Result<ChainId> {
    let policy = reports.chosen_policy(key).ok_or_else(|| {
        ExitError::failed(format!(
            "{key} is not enrolled; see `quorate key list`, or enroll it with `quorate key enroll`"
        ))
    })?;

    if let Chains::Listed(chains) = &policy.chains
        && let [chain] = Vec::from_iter(chains.keys())[..]
    {
        return Ok(*chain);
    }
    Err(ExitError::new(
        Exit::Config,
        format!("{key} is not limited to one chain; name your baker's chain with `--chain`"),
    ))
}
