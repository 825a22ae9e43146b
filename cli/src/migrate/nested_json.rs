//! Parses a JSON object of objects without losing duplicate names.
//!
//! An ordinary map keeps only the last of two entries with the same name. In a watermark file, the
//! discarded entry could be the higher one.

use std::fmt;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, Visitor};

/// Returns the outer name, inner name and value of every entry, in the order of the text.
pub(super) fn entries<V: DeserializeOwned>(
    text: &str,
) -> serde_json::Result<Vec<(String, String, V)>> {
    let Pairs(objects): Pairs<Pairs<V>> = serde_json::from_str(text)?;

    let mut entries = Vec::new();
    for (outer_name, Pairs(object)) in objects {
        for (inner_name, value) in object {
            entries.push((outer_name.clone(), inner_name, value));
        }
    }
    Ok(entries)
}

/// The entries of one JSON object. The type doubles as its own visitor.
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
