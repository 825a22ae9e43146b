//! Reads the high watermarks of other signers, and writes them for octez-signer. Works on text only;
//! the command line reads and writes the files.
//!
//! **Invariant:** what cannot be understood is an error. Nothing that is missing or odd is ever read as
//! "nothing signed yet" (R42).

mod dynamodb;
mod gather;
pub mod octez;
pub mod octez_baker;
pub mod quorate;
mod signatory;
mod tacoinfra;

use std::fmt::{self, Display};

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use tezos::Kind;

pub use gather::{Gathered, first_levels, gather, highest};
pub use signatory::watermarks as signatory_watermarks;
pub use tacoinfra::{Content, content};

#[cfg(test)]
mod tests;

/// The program that wrote a file. Each makes other mistakes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum SourceSigner {
    /// octez-signer.
    Octez,
    /// octez-baker.
    OctezBaker,
    /// Signatory.
    Signatory,
    /// tacoinfra's remote-signer.
    Tacoinfra,
    /// Another cluster, or an earlier version.
    Quorate,
}

/// A high watermark as another signer's file has it, before any check. Key and chain stay text,
/// because a file may hold keys of curves that this version does not know.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ForeignWatermark {
    /// The file, for messages.
    pub file: String,
    /// The program that wrote it.
    pub signer: SourceSigner,
    /// The public key hash.
    pub key: String,
    /// The chain id.
    pub chain: String,
    /// The kind, or its unknown name.
    pub kind: Result<Kind, String>,
    /// The level. A misread one may be negative or too high.
    pub level: i64,
    /// The round; `None` if the whole level counts as signed.
    pub round: Option<i64>,
}

impl Display for SourceSigner {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Octez => "octez-signer",
            Self::OctezBaker => "octez-baker",
            Self::Signatory => "Signatory",
            Self::Tacoinfra => "tacoinfra's remote-signer",
            Self::Quorate => "Quorate",
        })
    }
}

impl Display for ForeignWatermark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.kind {
            Ok(kind) => kind.name(),
            Err(unknown) => unknown,
        };
        let (file, chain, key, level) = (&self.file, &self.chain, &self.key, self.level);
        write!(out, "{file}: {chain} {key} {kind}: level {level}")?;
        match self.round {
            Some(round) => write!(out, " round {round}"),
            None => out.write_str(", all rounds"),
        }
    }
}

/// Returns all values, or all errors, one per line.
pub fn all<T>(results: impl IntoIterator<Item = Result<T, String>>) -> Result<Vec<T>, String> {
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(error),
        }
    }
    match errors.is_empty() {
        true => Ok(values),
        false => Err(errors.join("\n")),
    }
}

/// Returns the error for a file that is not what its signer writes.
fn not_understood(file: &str, signer: SourceSigner, what: impl Display) -> String {
    format!(
        "{file}: not a file with high watermarks of {signer}: {what}; use another file, or enter the watermarks by \
         hand with `--watermarks KIND:CHAIN=LEVEL`"
    )
}

/// Reads a JSON object of objects. Returns the two names and the value of each entry.
fn entries<V: for<'de> Deserialize<'de>>(
    file: &str,
    signer: SourceSigner,
    text: &str,
) -> Result<Vec<(String, String, V)>, String> {
    let Pairs(objects): Pairs<Pairs<V>> =
        serde_json::from_str(text).map_err(|error| not_understood(file, signer, error))?;
    let entries = objects.into_iter().flat_map(|(outer, Pairs(object))| {
        let entries = object.into_iter();
        entries.map(move |(inner, value)| (outer.clone(), inner, value))
    });
    Ok(entries.collect())
}

/// A watermark of octez-signer or Signatory. An old octez-signer writes no round and refuses the whole
/// level.
#[derive(Debug, serde::Deserialize)]
struct LevelAndRound {
    level: i64,
    round: Option<i64>,
}

/// The entries of a JSON object in their order. It keeps both entries of a name that occurs twice: a
/// map would drop one watermark, which might be the higher one.
struct Pairs<V>(Vec<(String, V)>);

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Pairs<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de, V: Deserialize<'de>> Visitor<'de> for Pairs<V> {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(pair) = map.next_entry()? {
            self.0.push(pair);
        }
        Ok(self)
    }
}
