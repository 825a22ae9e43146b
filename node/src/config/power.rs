//! The `power` setting, which tells a node how to find out whether it is running on battery.

use std::fmt;
use std::path::PathBuf;

use rules::names::Address;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Error as _, IntoDeserializer as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::address::with_brackets;

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PowerSource {
    /// A UPS managed by Network UPS Tools (NUT).
    Ups(Ups),
    /// The power supplies that Linux lists in `/sys/class/power_supply`.
    System,
    /// A file with one word: `mains`, `battery`, `low` or `unknown`.
    File(PathBuf),
}

/// The setting written as a table, such as `{ ups = "ups@localhost" }`.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum TableForm {
    Ups(Ups),
    System,
    File(PathBuf),
}

impl<'de> Deserialize<'de> for PowerSource {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PowerSourceVisitor)
    }
}

/// Accepts either a table or a string, from whose shape it infers the kind of source.
struct PowerSourceVisitor;

impl<'de> Visitor<'de> for PowerSourceVisitor {
    type Value = PowerSource;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the power supply of this machine")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<PowerSource, E> {
        match text {
            "system" => Ok(PowerSource::System),
            path if path.starts_with('/') => Ok(PowerSource::File(path.into())),
            ups if ups.contains('@') => {
                Ups::deserialize(ups.into_deserializer()).map(PowerSource::Ups)
            }
            other => Err(E::custom(format!(
                "{other:?} is not a power source; use \"system\", {{ ups = \"ups@localhost\" }} or \
                 {{ file = \"/run/power\" }}"
            ))),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<PowerSource, A::Error> {
        let table = TableForm::deserialize(MapAccessDeserializer::new(map))?;
        Ok(match table {
            TableForm::Ups(ups) => PowerSource::Ups(ups),
            TableForm::System => PowerSource::System,
            TableForm::File(path) => PowerSource::File(path),
        })
    }
}

/// A UPS and the NUT server that monitors it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Ups {
    pub name: String,
    /// `host:port` of `upsd`.
    pub address: String,
}

const UPSD_PORT: u16 = 3493;

impl<'de> Deserialize<'de> for Ups {
    /// Parses NUT's notation, `name@host` or `name@host:port`.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let Some((name, host)) = text.split_once('@').filter(|(name, _)| is_ups_name(name)) else {
            return Err(D::Error::custom(format!(
                "{text:?} is not the name of a UPS; use a value such as \"ups@localhost\""
            )));
        };

        let address = if host.contains(':') {
            host.to_owned()
        } else {
            format!("{host}:{UPSD_PORT}")
        };
        if !address
            .parse::<Address>()
            .is_ok_and(|parsed| parsed.is_specific())
        {
            let suggestion = with_brackets(host, &UPSD_PORT.to_string())
                .unwrap_or_else(|| "HOST:PORT".to_owned());
            return Err(D::Error::custom(format!(
                "{address:?} is not host:port; use \"{name}@{suggestion}\""
            )));
        }

        Ok(Self {
            name: name.to_owned(),
            address,
        })
    }
}

fn is_ups_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_graphic())
}
