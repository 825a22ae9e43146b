//! The settings that select an HSM token, for the `pkcs11` and `sealed` backends.

use std::collections::BTreeMap;
use std::path::PathBuf;

use hsm::parent::WantedKey;
use hsm::{KeyName, TokenName, Uri};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use tezos::PublicKeyHash;

use super::RawKeystore;
use super::password::{self, PasswordSource};
use crate::config::checker::Checker;

/// An HSM token, and the keys to use in it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TokenSource {
    /// The HSM vendor's PKCS#11 library.
    pub module: PathBuf,
    /// Must match exactly one token.
    pub token: TokenName,
    /// If empty, every Tezos-compatible key in the token is used.
    pub keys: Vec<WantedKey>,
    /// The number of concurrent signatures, from 1 to 64, of which at most 16 are used. Default 4.
    pub sessions: usize,
    /// The user PIN, if the token requires a login.
    pub pin: Option<PasswordSource>,
    /// Environment variables for the module.
    pub environment: BTreeMap<String, String>,
}

pub(super) const SETTINGS: [&str; 11] = [
    "module",
    "uri",
    "token",
    "serial",
    "slot",
    "pin_file",
    "pin_credential",
    "pin_variable",
    "sessions",
    "environment",
    "key",
];

/// An item of the `key` array.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Key {
    #[serde(deserialize_with = "deserialize_id")]
    id: Option<Vec<u8>>,
    label: Option<String>,
    public_key_hash: Option<PublicKeyHash>,
}

pub(super) const fn default_sessions() -> usize {
    4
}

pub(super) fn deserialize_uri<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Uri, D::Error> {
    String::deserialize(deserializer)?
        .parse()
        .map_err(|error: hsm::ParseUriError| {
            D::Error::custom(format!(
                "{error}; use the form uri = \"pkcs11:token=LABEL;id=%01\" (RFC 7512)"
            ))
        })
}

fn deserialize_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<u8>>, D::Error> {
    let bytes = hex::decode(String::deserialize(deserializer)?).unwrap_or_default();
    if bytes.is_empty() {
        return Err(D::Error::custom(
            "is not hexadecimal; give the bytes of CKA_ID, as in id = \"01\"",
        ));
    }
    Ok(Some(bytes))
}

/// Merges the table's individual settings with its `uri`, and validates the result.
pub(super) fn check(
    table: RawKeystore,
    prefix: &str,
    checker: &mut Checker<'_>,
) -> Option<TokenSource> {
    let uri = table.uri;
    let module = table.module.map(|path| checker.path(&path));
    let module = setting_or_uri(module, uri.module, prefix, "module", checker);
    if module.is_none() {
        checker.require(
            &format!("{prefix}.module"),
            "set it to your HSM's PKCS#11 library, such as \"/usr/lib/softhsm/libsofthsm2.so\"",
        );
    }

    let token = TokenName {
        label: setting_or_uri(table.token, uri.token.label, prefix, "token", checker),
        serial: setting_or_uri(table.serial, uri.token.serial, prefix, "serial", checker),
        // Unlike the others, a slot can be set in both places, which released versions accept.
        slot: table.slot.or(uri.token.slot),
        ..uri.token
    };
    if token.is_empty() {
        checker.require(
            &format!("{prefix}.token"),
            "set token = \"LABEL\", serial = \"..\" or slot = 0",
        );
    }

    let pins = [
        uri.pin_file.map(PasswordSource::File),
        table.pin_file.map(PasswordSource::File),
        table.pin_credential.map(PasswordSource::Credential),
        table.pin_variable.map(PasswordSource::Variable),
    ];
    let pin = if pins.iter().any(Option::is_some) {
        password::check("pin", pins, prefix, checker)
    } else {
        None
    };
    let keys = wanted_keys(uri.key, table.key, prefix, checker);

    Some(TokenSource {
        keys,
        module: module?,
        token,
        sessions: table.sessions,
        pin,
        environment: table.environment,
    })
}

/// Returns a value that can be set on its own or in the URI, and records an error if it is in both.
fn setting_or_uri<T>(
    own: Option<T>,
    in_uri: Option<T>,
    prefix: &str,
    field: &str,
    checker: &mut Checker<'_>,
) -> Option<T> {
    if own.is_some() && in_uri.is_some() {
        let field = format!("{prefix}.{field}");
        checker.error(&field, "is also in the uri; remove one of them");
    }
    own.or(in_uri)
}

/// Returns the key in the uri and those in `tables`.
fn wanted_keys(
    in_uri: KeyName,
    tables: Vec<Key>,
    prefix: &str,
    checker: &mut Checker<'_>,
) -> Vec<WantedKey> {
    let mut keys = Vec::new();
    if !in_uri.is_empty() {
        keys.push(WantedKey {
            name: in_uri,
            public_key_hash: None,
        });
    }

    for (index, table) in tables.into_iter().enumerate() {
        let prefix = format!("{prefix}.key.{index}");
        let key = WantedKey {
            name: KeyName {
                id: table.id,
                label: table.label,
            },
            public_key_hash: table.public_key_hash,
        };

        if key.name.is_empty() {
            checker.require(
                &format!("{prefix}.id"),
                "set id = \"01\" (CKA_ID in hexadecimal), label = \"..\" (CKA_LABEL), or both",
            );
        } else if keys.iter().any(|other| other.name == key.name) {
            checker.error(
                &prefix,
                format!("the {} is listed twice; remove one of them", key.name),
            );
        }
        keys.push(key);
    }
    keys
}
