//! Where a node reads whether its machine runs on a battery.

use std::fmt;
use std::path::PathBuf;

use rules::names::Address;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Error as _, IntoDeserializer as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::address::with_brackets;

/// The setting `power`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PowerSource {
    /// A UPS of Network UPS Tools (NUT).
    Ups(Ups),
    /// The power supplies that Linux knows, in `/sys/class/power_supply`.
    System,
    /// A file with one word: `mains`, `battery`, `low` or `unknown`.
    File(PathBuf),
}

/// The full form of the setting, `{ ups = "ups@localhost" }`.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum TableForm {
    Ups(Ups),
    System,
    File(PathBuf),
}

impl<'de> Deserialize<'de> for PowerSource {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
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
                        "{other:?} is no power supply; write \"system\", {{ ups = \"ups@localhost\" }} or {{ file = \
                         \"/run/power\" }}"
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
        deserializer.deserialize_any(PowerSourceVisitor)
    }
}

/// The name of a UPS, and the address of the server that knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Ups {
    /// The name.
    pub name: String,
    /// `host:port` of `upsd`.
    pub address: String,
}

/// The port of `upsd`.
const UPSD_PORT: u16 = 3493;

impl<'de> Deserialize<'de> for Ups {
    /// Reads `name@host` or `name@host:port`, like the commands of NUT.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let plain = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_graphic());
        match text.split_once('@') {
            Some((name, host)) if plain(name) => {
                let address = match host.contains(':') {
                    true => host.to_owned(),
                    false => format!("{host}:{UPSD_PORT}"),
                };
                let name = name.to_owned();
                match address
                    .parse()
                    .is_ok_and(|address: Address| address.is_specific())
                {
                    true => Ok(Self { name, address }),
                    false => {
                        let suggestion = with_brackets(host, &UPSD_PORT.to_string())
                            .unwrap_or_else(|| "HOST:PORT".to_owned());
                        Err(D::Error::custom(format!(
                            "{address:?} is not host:port; write \"{name}@{suggestion}\""
                        )))
                    }
                }
            }
            _ => Err(D::Error::custom(format!(
                "{text:?} is not the name of a UPS; write one such as \"ups@localhost\""
            ))),
        }
    }
}
