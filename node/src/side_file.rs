//! Reads and writes *side files*: the JSON files that a node keeps beside its log.
//!
//! **Invariant:** a node can run without them, and losing one never permits more. A file whose
//! damage could do so is [`Checksummed`], which turns damage into loss.
//!
//! **Invariant:** losing one never blocks a key for good. An unknown stop is a safety stop, a node
//! of unknown role joins without keys, and a level from a side file reaches the log only with a
//! signature that proves it. The one exception to both invariants is an unsettled role that all
//! nodes forget at once.
//!
//! `shared-keys.json` isn't a side file. It holds what a key share must know without trusting the
//! cluster, so a node never ignores damage to it.

use std::path::Path;
use std::{fs, io};

use raft_store::disk;
use raft_store::runtime::run_blocking;
use serde::de::{self, DeserializeOwned};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::{Map, Value};
use tezos::Digest;

use crate::input::parse_untrusted_json;

const CHECKSUM_FIELD: &str = "checksum";

/// Returns `None` if the file is missing, unreadable or damaged.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let file = path.display();
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(%file, %error, "ignoring an unreadable file");
            return None;
        }
    };

    // The parser's error could quote an invitation code.
    parse_untrusted_json(&bytes)
        .inspect_err(|_| tracing::warn!(%file, "ignoring a damaged file"))
        .ok()
}

pub(crate) fn store(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    Ok(run_blocking(|| disk::write_atomically(path, &[&bytes]))?)
}

/// A `format` field that deserializes only if it has this number.
#[derive(Debug, PartialEq)]
pub(crate) struct Format<const NUMBER: u16>;

impl<const NUMBER: u16> Serialize for Format<NUMBER> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        NUMBER.serialize(serializer)
    }
}

impl<'de, const NUMBER: u16> Deserialize<'de> for Format<NUMBER> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if u16::deserialize(deserializer)? != NUMBER {
            return Err(de::Error::custom("unknown format"));
        }
        Ok(Self)
    }
}

/// A JSON object with an additional field for its checksum. That field is optional, because files
/// that versions up to 0.9.0 wrote lack it.
pub(crate) struct Checksummed<T>(pub(crate) T);

impl<T: Serialize> Serialize for Checksummed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // `load` sanitizes every string, and must then still arrive at the same checksum.
        let mut fields: Map<_, _> = serde_json::to_vec(&self.0)
            .and_then(|json| parse_untrusted_json(&json))
            .map_err(ser::Error::custom)?;
        fields.insert(CHECKSUM_FIELD.to_owned(), checksum(&fields));
        fields.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Checksummed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut fields = Map::deserialize(deserializer)?;
        let stored = fields.remove(CHECKSUM_FIELD);
        if stored.is_some_and(|stored| stored != checksum(&fields)) {
            return Err(de::Error::custom("wrong checksum"));
        }

        serde_json::from_value(fields.into())
            .map(Self)
            .map_err(de::Error::custom)
    }
}

fn checksum(fields: &Map<String, Value>) -> Value {
    let mut canonical = Value::from(fields.clone());
    canonical.sort_all_objects();
    Digest::of(canonical.to_string().as_bytes())
        .to_string()
        .into()
}
