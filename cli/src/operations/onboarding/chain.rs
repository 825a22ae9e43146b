//! Finds an octez-node through which to read the chain, or asks for one.

use node::exit::ExitError;
use node::octez_node::OctezNode;
use tezos::ChainId;

use crate::Result;
use crate::local::machine::Machine;
use crate::local::octez::{Survey, default_endpoint};
use crate::local::wallets::Wallet;
use crate::operations::with_progress;
use crate::ui::{Progress, output, prompt};

const OPTION: &str = "--octez-node ADDRESS";

/// Returns the given octez-node or the one in `node.toml`. Failing that, detects one or asks.
pub(crate) async fn choose_octez_node(machine: &Machine, given: Option<&str>) -> Result<OctezNode> {
    if let Some(configured) = machine.config()?.octez_node
        && given.is_none()
    {
        return Ok(configured);
    }
    show_or_ask(find_octez_node(given).await?).await
}

/// Returns the given octez-node, or else one that runs on this machine or that Octez uses here.
pub(crate) async fn find_octez_node(given: Option<&str>) -> Result<Option<OctezNode>> {
    let _progress = Progress::start("Looking for octez-node");
    if let Some(address) = given {
        let octez_node = OctezNode::from_user_input(address)
            .await
            .map_err(|error| ExitError::failed(format!("--octez-node: {error}")))?;
        return Ok(Some(octez_node));
    }

    for address in candidates() {
        if let Ok(octez_node) = OctezNode::from_user_input(&address).await
            && octez_node.head().await.is_ok()
        {
            return Ok(Some(octez_node));
        }
    }
    Ok(None)
}

fn candidates() -> Vec<String> {
    let programs = Survey::visible().programs;

    // An address from another network namespace could mean something else in ours.
    let of_bakers = programs
        .iter()
        .filter(|program| program.is_baker && !program.has_own_network())
        .flat_map(|baker| baker.settings.clone());
    let of_wallets = Wallet::all(&programs)
        .into_iter()
        .flat_map(|wallet| wallet.client_settings());

    let mut addresses = vec!["127.0.0.1".to_owned()];
    addresses.extend(
        of_bakers
            .chain(of_wallets)
            .map(|settings| settings.endpoint),
    );
    addresses.retain(|address| *address != default_endpoint());
    addresses
}

/// Shows which chain an octez-node is on, after asking for its address if none is known.
pub(crate) async fn show_or_ask(known: Option<OctezNode>) -> Result<OctezNode> {
    if let Some(octez_node) = known {
        output::paragraph(&format!("Your octez-node is at {}.", octez_node.name()));
        show_head(&octez_node).await?;
        return Ok(octez_node);
    }

    prompt::ask("Address of your octez-node", None, OPTION, async |text| {
        let octez_node =
            with_progress("Looking for octez-node", OctezNode::from_user_input(text)).await?;
        show_head(&octez_node).await?;
        Ok(octez_node)
    })
    .await
}

async fn show_head(octez_node: &OctezNode) -> Result<()> {
    let (chain, level) = with_progress("Querying octez-node", octez_node.head()).await?;
    if chain == ChainId::MAINNET {
        prompt::remark(&format!("Mainnet, level {level}"));
    } else {
        prompt::remark(&format!(
            "Test network {chain} (not Mainnet), level {level}"
        ));
    }
    Ok(())
}

/// Asks for an octez-node on the same chain as one that is unavailable.
pub(crate) async fn ask_replacement(unavailable: &OctezNode) -> Result<OctezNode> {
    let expected = unavailable.chain();
    let check = async |text: &str| {
        let _progress = Progress::start("Looking for octez-node");
        let replacement = OctezNode::from_user_input(text).await?;
        let (chain, _head) = replacement.head().await?;
        if chain != expected {
            return Err(ExitError::failed(format!(
                "That octez-node is on {chain}, but your baker is on {expected}."
            )));
        }
        Ok(replacement)
    };

    prompt::ask("Address of another octez-node", None, OPTION, check).await
}
