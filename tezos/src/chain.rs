//! Chain IDs, which tie a consensus message to one Tezos network.

use std::fmt;
use std::str::FromStr;

use crate::encoding::{TextAndBinary, exact_array, impl_serde};
use crate::user_input::trim;
use crate::{ParseError, base58};

/// The four-byte ID of a Tezos network, written as `Net...`. Parsing also accepts `mainnet`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ChainId(pub [u8; 4]);

/// The Base58Check prefix that encodes as `Net`.
const PREFIX: &[u8] = &[0x57, 0x52, 0x00];

impl ChainId {
    /// Tezos mainnet, `NetXdQprcVkpaWU`.
    pub const MAINNET: Self = Self([0x7a, 0x06, 0xa7, 0x70]);

    /// Returns the ID as it appears in a consensus message.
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

        let wrong_prefix = ParseError::malformed(
            Self::NAME,
            "does not start with Net; use mainnet, or the output of \
             `octez-client rpc get /chains/main/chain_id`",
        );
        // Check before decoding, so that a name like "ghostnet" gets this advice instead of a
        // checksum error.
        if !trim(text).starts_with("Net") {
            return Err(wrong_prefix);
        }

        let decoded = base58::decode(Self::NAME, text)?;
        let bytes = decoded.strip_prefix(PREFIX).ok_or(wrong_prefix)?;
        Self::from_binary(bytes)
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
