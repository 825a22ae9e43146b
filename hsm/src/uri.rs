//! Parses `pkcs11:` URIs (RFC 7512), which identify a module, token, key and PIN file in one
//! string.

use std::path::PathBuf;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

use crate::{KeyName, TokenName};

/// The attributes of a `pkcs11:` URI that Quorate supports. Any others are rejected.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Uri {
    /// The module (`?module-path=`).
    pub module: Option<PathBuf>,
    /// The token (`token=`, `serial=`, `slot-id=`, `manufacturer=`, `model=`).
    pub token: TokenName,
    /// The key (`id=`, `object=`).
    pub key: KeyName,
    /// A file with the PIN (`?pin-source=`, a path or a `file:` URI).
    pub pin_file: Option<PathBuf>,
}

/// The error for a malformed or unsupported URI.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct ParseUriError(String);

/// The part of a URI that an attribute appears in.
#[derive(Clone, Copy)]
enum Component {
    Path,
    Query,
}

impl FromStr for Uri {
    type Err = ParseUriError;

    fn from_str(text: &str) -> Result<Self, ParseUriError> {
        let rest = text
            .trim()
            .strip_prefix("pkcs11:")
            .ok_or_else(|| ParseUriError("it does not start with `pkcs11:`".to_owned()))?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let attributes = path
            .split(';')
            .map(|part| (part, Component::Path))
            .chain(query.split('&').map(|part| (part, Component::Query)))
            .filter(|(part, _)| !part.is_empty());

        let mut uri = Self::default();
        let mut seen = Vec::new();
        for (part, component) in attributes {
            let (name, value) = part
                .split_once('=')
                .ok_or_else(|| ParseUriError(format!("attribute `{part}` has no value")))?;
            if seen.contains(&name) {
                return Err(ParseUriError(format!("attribute `{name}` is given twice")));
            }

            seen.push(name);
            uri.set_attribute(name, value, component)?;
        }
        Ok(uri)
    }
}

impl Uri {
    fn set_attribute(
        &mut self,
        name: &str,
        value: &str,
        component: Component,
    ) -> Result<(), ParseUriError> {
        use Component::{Path, Query};

        let error = |expected| ParseUriError(format!("attribute `{name}` must be {expected}"));
        let bytes: Vec<u8> = percent_decode_str(value).collect();
        let text = || String::from_utf8(bytes.clone()).map_err(|_binary| error("UTF-8"));

        match (name, component) {
            ("token", Path) => self.token.label = Some(text()?),
            ("serial", Path) => self.token.serial = Some(text()?),
            ("manufacturer", Path) => self.token.manufacturer = Some(text()?),
            ("model", Path) => self.token.model = Some(text()?),
            ("slot-id", Path) => {
                let slot = text()?.parse().map_err(|_text| error("a number"))?;
                self.token.slot = Some(slot);
            }
            ("id", Path) => self.key.id = Some(bytes),
            ("object", Path) => self.key.label = Some(text()?),
            ("type", Path) if value == "private" => {}
            ("type", Path) => return Err(error("`private`")),
            ("module-path", Query) => self.module = Some(PathBuf::from(text()?)),
            ("pin-source", Query) => {
                let source = text()?;
                let path = source.trim_prefix("file:");
                // In RFC 7512, `|` introduces a program to run for the PIN.
                if path.starts_with('|') {
                    return Err(error("a file"));
                }
                let path = path.trim_prefix("//");
                self.pin_file = Some(PathBuf::from(path));
            }
            ("pin-value", _) => {
                return Err(ParseUriError(
                    "it holds a PIN (`pin-value`); name a file with `pin-source` instead"
                        .to_owned(),
                ));
            }
            (other, _) => return Err(ParseUriError(format!("attribute `{other}` is unknown"))),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_names_module_token_key_and_pin_file() {
        let uri: Uri = "pkcs11:token=baker%20one;serial=0a;id=%01%ff;object=k;type=private\
                        ?module-path=/usr/lib/m.so&pin-source=file:/etc/pin"
            .parse()
            .unwrap();
        assert_eq!(uri.token.label.as_deref(), Some("baker one"));
        assert_eq!(uri.token.serial.as_deref(), Some("0a"));
        assert_eq!(uri.key.id, Some(vec![1, 255]));
        assert_eq!(uri.key.label.as_deref(), Some("k"));
        assert_eq!(uri.module, Some(PathBuf::from("/usr/lib/m.so")));
        assert_eq!(uri.pin_file, Some(PathBuf::from("/etc/pin")));

        let uri: Uri = "pkcs11:slot-id=3?pin-source=/etc/pin".parse().unwrap();
        assert_eq!(uri.token.slot, Some(3));
        assert_eq!(uri.pin_file, Some(PathBuf::from("/etc/pin")));
    }

    #[test]
    fn a_pin_in_a_uri_is_rejected_and_not_printed() {
        let error = "pkcs11:token=a?pin-value=123456".parse::<Uri>();
        let error = error.unwrap_err().to_string();
        assert!(error.contains("pin-value") && !error.contains("123456"));
    }

    #[test]
    fn an_unknown_or_invalid_attribute_is_named() {
        for (text, named) in [
            ("token=a", "pkcs11:"),
            ("pkcs11:tokn=a", "tokn"),
            ("pkcs11:token=a;token=b", "token"),
            ("pkcs11:slot-id=x", "slot-id"),
            ("pkcs11:token", "token"),
            ("pkcs11:token=a;type=cert", "type"),
            ("pkcs11:token=a?pin-source=|program", "pin-source"),
        ] {
            let error = text.parse::<Uri>().unwrap_err().to_string();
            assert!(error.contains(named), "{text}: {error}");
        }
    }
}
