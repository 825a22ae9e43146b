//! Interprets the address of an octez-node as an operator types it, without its port or its chain.

use std::collections::BTreeSet;
use std::str::FromStr;

use rules::names::Address;
use tezos::ChainId;

use super::{DEFAULT_PORT, OctezNode, split_chain};
use crate::exit::ExitError;

/// The plausible readings of a typed address. Only the octez-node can tell which one was meant.
#[derive(Clone, Debug)]
pub struct TypedAddress {
    named_chain: Option<ChainId>,
    likeliest: OctezNode,
    alternative: Option<OctezNode>,
}

impl FromStr for TypedAddress {
    type Err = String;

    /// Strictly, `http://host` means port 80, but most people intend the default RPC port, so both
    /// are kept.
    fn from_str(text: &str) -> Result<Self, String> {
        let (named_chain, text) = split_chain(text)?;
        let scheme = text.split_once("://").map(|(scheme, _)| scheme);
        let is_plain = !text.contains(['=', '@']) && scheme != Some("https");
        let with_default_port = Address::parse_user_input(text, DEFAULT_PORT)
            .ok()
            .filter(|_| is_plain)
            .and_then(|address| format!("http://{address}").parse::<OctezNode>().ok());

        let (likeliest, alternative) = match (text.parse::<OctezNode>(), with_default_port) {
            (Ok(literal), Some(guess)) if scheme.is_some() && literal != guess => {
                (literal, Some(guess))
            }
            (_, Some(guess)) => (guess, None),
            (literal, None) => (literal?, None),
        };
        Ok(Self {
            named_chain,
            likeliest,
            alternative,
        })
    }
}

impl TypedAddress {
    /// Returns the octez-node for a command whose keys use `chains`, even if it is down.
    ///
    /// **Invariant:** the octez-node doesn't choose the chain, or a testnet node's head could decide
    /// where a Mainnet key starts. It must follow the named chain, else the keys' only one, else Mainnet.
    pub async fn for_keys_on(&self, chains: &BTreeSet<ChainId>) -> OctezNode {
        let only_chain = chains.first().copied().filter(|_| chains.len() == 1);
        let chain = self.named_chain.or(only_chain).unwrap_or(ChainId::MAINNET);

        let mut node = &self.likeliest;
        if let Some(alternative) = &self.alternative
            && node.header().await.is_err()
            && alternative.header().await.is_ok()
        {
            node = alternative;
        }
        OctezNode {
            chain,
            ..node.clone()
        }
    }
}

impl OctezNode {
    /// Interprets an address that an operator typed, and detects the chain unless it names one.
    pub async fn from_user_input(text: &str) -> Result<Self, ExitError> {
        let address: TypedAddress = text.parse().map_err(ExitError::failed)?;
        if address.named_chain.is_some() {
            return Ok(address.for_keys_on(&BTreeSet::new()).await);
        }

        let found = address.likeliest.with_detected_chain().await;
        match &address.alternative {
            Some(alternative) if found.is_err() => alternative.with_detected_chain().await,
            Some(_) | None => found,
        }
    }

    async fn with_detected_chain(&self) -> Result<Self, ExitError> {
        match self.header().await {
            Ok(head) => Ok(Self {
                chain: head.chain_id,
                ..self.clone()
            }),
            // Here, `unavailable_chain` is set only if no response arrived.
            Err(error) if error.unavailable_chain.is_none() || self.is_https() => {
                Err(ExitError::failed(error.to_string()))
            }
            Err(_) => Err(ExitError::failed(self.explain_unreachable().await)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_can_mean_the_default_rpc_port() {
        for (text, expected) in [
            ("10.0.0.50", &["10.0.0.50:8732"][..]),
            ("mainnet=10.0.0.50", &["10.0.0.50:8732"]),
            ("10.0.0.50:80", &["10.0.0.50:80"]),
            ("http://10.0.0.50:8732", &["10.0.0.50:8732"]),
            ("http://10.0.0.50", &["10.0.0.50", "10.0.0.50:8732"]),
            ("https://rpc.example", &["https://rpc.example"]),
        ] {
            let address: TypedAddress = text.parse().unwrap();
            let readings = [Some(address.likeliest), address.alternative];
            let expected = expected.iter().map(|url| url.parse::<OctezNode>().unwrap());
            assert_eq!(
                Vec::from_iter(readings.into_iter().flatten()),
                Vec::from_iter(expected),
                "{text}"
            );
        }
    }

    #[tokio::test]
    async fn a_named_chain_is_never_replaced_by_the_one_that_the_node_follows() {
        use test_kit::octez_node::MockOctezNode;

        let testnet = ChainId([1, 2, 3, 4]);
        let url = MockOctezNode::start(testnet, 100).url;
        let chain_of = async |text: &str| OctezNode::from_user_input(text).await.unwrap().chain();

        assert_eq!(chain_of(&url).await, testnet);
        let named = format!("{}={url}", ChainId::MAINNET);
        assert_eq!(chain_of(&named).await, ChainId::MAINNET);
    }
}
