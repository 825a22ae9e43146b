//! The questions for the octez-node and the baker.

use node::exit::ExitError;
use node::octez_node::OctezNode;
use rules::state::KeyRole;
use status::BakerKey;
use tezos::{ChainId, PublicKey, PublicKeyHash};

use crate::Result;
use crate::local::octez::Program;
use crate::local::wallets::Wallet;
use crate::operations::parse::key_hash;
use crate::ui::output::note;
use crate::ui::prompt::{self, remark};

/// A baker, and the keys that the chain names for it.
pub(crate) struct Baker {
    pub(crate) address: PublicKeyHash,
    pub(crate) keys: Vec<BakerKey>,
    /// The keys that must sign its requests, once they are known.
    pub(crate) authorized: Vec<PublicKey>,
}

/// Returns the octez-node of the option, or one that octez uses on this machine.
pub(crate) async fn find_chain(given: Option<&str>) -> Result<Option<OctezNode>> {
    if let Some(given) = given {
        let found = OctezNode::find(given).await;
        return found
            .map(Some)
            .map_err(|error| ExitError::failed(format!("--octez-node: {error}")));
    }
    let programs = Program::all();
    let others = programs
        .iter()
        .filter(|program| program.is_baker && !program.has_own_network())
        .filter_map(|it| it.option(["--endpoint", "-E"]));
    let others =
        Vec::from_iter(others.chain(Wallet::all(&programs).iter().filter_map(Wallet::endpoint)));
    for address in ["127.0.0.1".to_owned()].into_iter().chain(others) {
        if let Ok(node) = OctezNode::find(&address).await
            && node.head().await.is_ok()
        {
            return Ok(Some(node));
        }
    }
    Ok(None)
}

/// Shows the chain of an octez-node, and asks for one if none is known.
pub(crate) async fn chain(known: Option<OctezNode>) -> Result<OctezNode> {
    let show = async |node: OctezNode| {
        remark(&match node.head().await? {
            (ChainId::MAINNET, level) => format!("Mainnet, level {level}"),
            (chain, level) => format!("Not Mainnet, but the test network {chain}, level {level}"),
        });
        Ok(node)
    };
    if let Some(node) = known {
        note(&format!("Your octez-node is at {}.", node.name()));
        return show(node).await;
    }
    let check = async |text: &str| show(OctezNode::find(text).await?).await;
    prompt::ask(
        "Address of your octez-node",
        None,
        "--octez-node ADDRESS",
        check,
    )
    .await
}

/// Asks for an octez-node on the same chain as one that is unavailable.
pub(crate) async fn ask_replacement(unavailable: &OctezNode) -> Result<OctezNode> {
    let check = async |text: &str| {
        let replacement = OctezNode::find(text).await?;
        let (chain, _head) = replacement.head().await?;
        if chain != unavailable.chain() {
            let expected = unavailable.chain();
            return Err(ExitError::failed(format!(
                "That octez-node is on {chain}, but your baker is on {expected}."
            )));
        }
        Ok(replacement)
    };
    prompt::ask(
        "Address of another octez-node",
        None,
        "--octez-node ADDRESS",
        check,
    )
    .await
}

impl Baker {
    /// Shows the keys of a baker, and asks for one if none is known.
    pub(crate) async fn ask(
        chain: &OctezNode,
        known: Option<PublicKeyHash>,
        default: Option<PublicKeyHash>,
    ) -> Result<Self> {
        let check = async |text: &str| {
            let unknown =
                || ExitError::failed("There is no baker with this address. Copy it again.");
            let address = key_hash(text)
                .map_err(|what| ExitError::failed(format!("{what}. Copy it again.")))?;
            let keys = chain
                .keys_of(address)
                .await
                .map_err(|error| match error.status {
                    // That is how an octez-node says it.
                    Some(404 | 500) => unknown(),
                    Some(_) | None => error.into(),
                })?;
            keys.iter().for_each(|key| remark(&describe(key)));
            (!keys.is_empty())
                .then_some(Self {
                    address,
                    keys,
                    authorized: Vec::new(),
                })
                .ok_or_else(unknown)
        };
        if let Some(address) = known {
            note(&format!("Your baker is {address}."));
            return check(&address.to_string()).await;
        }
        let default = default.or_else(|| Wallet::here().iter().find_map(Wallet::baker));
        prompt::ask(
            "Address of your baker (tz...)",
            default.map(|key| key.to_string()),
            "--baker tz...",
            check,
        )
        .await
    }

    pub(crate) fn hashes(&self) -> Vec<PublicKeyHash> {
        self.keys.iter().map(|key| key.hash).collect()
    }
}

fn describe(key: &BakerKey) -> String {
    let it = key.pending.map_or_else(
        || "It".to_owned(),
        |cycle| format!("From cycle {cycle} on, it"),
    );
    match key.role {
        KeyRole::Baker => format!("{it} signs with this key itself."),
        KeyRole::Consensus => format!("{it} signs with the consensus key {}.", key.hash),
        KeyRole::Companion => format!("{it} also needs the companion key {}.", key.hash),
    }
}
