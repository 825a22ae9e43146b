//! The watermark type that every format's parser produces, and the parsers' shared helpers.

use std::fmt::{self, Display};

use tezos::Kind;

/// The program that wrote a watermark, which determines how far we can trust it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum SourceSigner {
    Octez,
    OctezBaker,
    Signatory,
    /// tacoinfra's remote-signer.
    Tacoinfra,
    /// Another cluster, or an earlier version.
    Quorate,
}

/// An unvalidated high watermark from another signer's file.
///
/// The key and chain remain text, because the file can also contain keys on curves that this
/// version doesn't support.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ForeignWatermark {
    /// The name of the source file, for use in messages.
    pub file: String,
    pub signer: SourceSigner,
    /// The public key hash.
    pub key: String,
    /// The chain ID.
    pub chain: String,
    /// The message type, or its name if we don't recognize it.
    pub kind: Result<Kind, String>,
    /// Can be negative or out of range if the signer misread it.
    pub level: i64,
    /// `None` if the whole level counts as signed.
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
        let Self {
            file,
            chain,
            key,
            level,
            ..
        } = self;

        write!(out, "{file}: {chain} {key} {kind}: level {level}")?;
        match self.round {
            Some(round) => write!(out, " round {round}"),
            None => out.write_str(", all rounds"),
        }
    }
}

/// Like `collect`, but reports every error, one per line, instead of only the first.
pub fn collect_all_errors<T>(
    results: impl IntoIterator<Item = Result<T, String>>,
) -> Result<Vec<T>, String> {
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(error),
        }
    }

    if !errors.is_empty() {
        return Err(errors.join("\n"));
    }
    Ok(values)
}

/// Builds the error for a file that isn't in the format of `source`.
pub(super) fn invalid_file(file: &str, source: impl Display, reason: impl Display) -> String {
    format!(
        "{file}: not a valid watermark file from {source}: {reason}; use a different file, or \
         enter the watermarks manually with `--watermarks KIND:CHAIN=LEVEL`"
    )
}

/// The JSON fields that Octez and Signatory watermarks have in common.
#[derive(Debug, serde::Deserialize)]
pub(super) struct LevelAndRound {
    pub(super) level: i64,
    /// Old versions of octez-signer omit the round and refuse the whole level.
    pub(super) round: Option<i64>,
}
