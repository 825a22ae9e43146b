//! Chain ids.

use std::fmt;
use std::str::FromStr;

use crate::encoding::{TextAndBinary, exact_array, impl_serde};
use crate::typed::trim;
use crate::{ParseError, base58};

/// A chain id: four bytes, in text `Net...`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ChainId(pub [u8; 4]);

/// The prefix of `Net`.
const PREFIX: &[u8] = &[0x57, 0x52, 0x00];

impl ChainId {
    /// Tezos mainnet, `NetXdQprcVkpaWU`.
    pub const MAINNET: Self = Self([0x7a, 0x06, 0xa7, 0x70]);

    /// Returns the four bytes.
    pub const fn as_bytes(&self) -> &[u8; 4] {
        &self.0
    }
}

impl fmt::Display for ChainId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&base58::encode(PREFIX, &self.0))
    }
}

impl FromStr for ChainId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if trim(text).eq_ignore_ascii_case("mainnet") {
            return Ok(Self::MAINNET);
        }
        let what = Self::NAME;
        let problem = "does not start with Net; write mainnet, or the result of `octez-client rpc get /chains/main/chain_id`";
        if !trim(text).starts_with("Net") {
            return Err(ParseError::Form { what, problem });
        }
        let decoded = base58::decode(what, text)?;
        let bytes = decoded.strip_prefix(PREFIX);
        Self::from_binary(bytes.ok_or(ParseError::Form { what, problem })?)
    }
}

impl TextAndBinary for ChainId {
    const NAME: &'static str = "chain id";

    fn to_binary(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn from_binary(bytes: &[u8]) -> Result<Self, ParseError> {
        exact_array(Self::NAME, bytes).map(Self)
    }
}

impl_serde!(ChainId);
