//! Edits the text of `node.toml`, keeping the operator's comments and layout.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use tezos::user_input::trim;
use toml_edit::visit_mut::{self, VisitMut};
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

/// [`remove_keystores`] recognizes this text in existing files, so it must not change.
const DEFAULT_KEYSTORE_COMMENT: &str =
    "\n# The password is random, and encrypts the key files of this machine only.\n";

/// Sets a top-level field.
pub(crate) fn set(document: &mut DocumentMut, field: &str, text: &str) {
    if let Some(value) = document.get_mut(field).and_then(Item::as_value_mut) {
        replace(value, text);
    } else {
        document.insert(field, text.into());
    }
}

/// Sets a field by its dotted name. A table becomes a section of its own.
pub(crate) fn set_nested(
    document: &mut DocumentMut,
    name: &str,
    value: &toml::Value,
) -> Result<(), String> {
    let mut item = document.as_item_mut();
    for part in name.split('.') {
        let table = item
            .as_table_mut()
            .ok_or_else(|| format!("{name} is not in a table"))?;
        item = table.entry(part).or_insert_with(toml_edit::table);
    }

    let value: Value = value
        .to_string()
        .parse()
        .map_err(|_invalid| format!("{name} has an invalid value"))?;
    *item = match Item::from(value).into_table() {
        Ok(table) => table.into(),
        Err(scalar) => scalar,
    };
    Ok(())
}

/// Returns the keystore that `setup` and `join` start with.
pub(crate) fn default_keystore(password_file: &Path) -> Table {
    let password_file = password_file.to_string_lossy();
    let mut table = Table::from_iter([("backend", "file"), ("password_file", &password_file)]);
    table.decor_mut().set_prefix(DEFAULT_KEYSTORE_COMMENT);
    table
}

/// Adds a keystore after the existing ones, in the same notation.
pub(crate) fn add_keystore(document: &mut DocumentMut, keystore: Table) {
    let field = keystore_field(document);
    let keystores = document
        .entry(field)
        .or_insert_with(|| ArrayOfTables::new().into());
    if let Some(tables) = keystores.as_array_of_tables_mut() {
        tables.push(keystore);
    } else if let Some(array) = keystores.as_array_mut() {
        array.push(keystore.into_inline_table());
    }
}

/// Returns whether the only keystore is an unmodified [`default_keystore`].
pub(crate) fn has_only_default_keystore(document: &DocumentMut, password_file: &Path) -> bool {
    // A legacy `[[keys]]` table doesn't count, because removing it changes the default ops port.
    let keystores = document.get("keystore");
    let keystore = |index: usize| keystores?.get(index)?.as_table_like();
    let is_default = |table: &dyn TableLike| {
        let field = |name| table.get(name)?.as_str();
        table.len() == 2
            && field("backend") == Some("file")
            && field("password_file").map(Path::new) == Some(password_file)
    };
    keystore(0).is_some_and(is_default) && keystore(1).is_none()
}

pub(crate) fn remove_keystores(document: &mut DocumentMut) {
    let field = keystore_field(document);
    let Some(Item::ArrayOfTables(removed)) = document.remove(field) else {
        return;
    };

    // The comments above a table go with it, although they may be about the previous table.
    let comments: String = removed
        .iter()
        .filter_map(|table| table.decor().prefix()?.as_str())
        .chain(document.trailing().as_str())
        .collect();
    document.set_trailing(comments.replace(DEFAULT_KEYSTORE_COMMENT, ""));
}

/// Earlier versions called the keystores `keys`, and a file can't use both names.
fn keystore_field(document: &DocumentMut) -> &'static str {
    if document.contains_key("keys") {
        "keys"
    } else {
        "keystore"
    }
}

/// Changes the IP address in every `IP:PORT` value. URLs are left alone.
pub(crate) fn move_address(document: &mut DocumentMut, old: IpAddr, new: IpAddr) {
    AddressChange { old, new }.visit_document_mut(document);
}

struct AddressChange {
    old: IpAddr,
    new: IpAddr,
}

impl VisitMut for AddressChange {
    fn visit_value_mut(&mut self, value: &mut Value) {
        match value.as_str().map(trim).map(str::parse::<SocketAddr>) {
            Some(Ok(address)) if address.ip() == self.old => {
                replace(
                    value,
                    &SocketAddr::new(self.new, address.port()).to_string(),
                );
            }
            Some(_) | None => visit_mut::visit_value_mut(self, value),
        }
    }
}

fn replace(value: &mut Value, text: &str) {
    let decor = value.decor().clone();
    *value = text.into();
    *value.decor_mut() = decor;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(text: &str, change: impl FnOnce(&mut DocumentMut)) -> String {
        let mut document = text.parse().unwrap();
        change(&mut document);
        document.to_string()
    }

    #[test]
    fn a_field_is_set_however_it_was_written() {
        for (before, after) in [
            ("# a\n  name='old' # b\n", "# a\n  name=\"new\" # b\n"),
            ("\"name\" = '''\nold'''\n", "\"name\" = \"new\"\n"),
            ("a = 1\r\nname = 'old'", "a = 1\nname = \"new\"\n"),
            ("[a]\nname = 'old'\n", "name = \"new\"\n[a]\nname = 'old'\n"),
        ] {
            assert_eq!(edited(before, |file| set(file, "name", "new")), after);
        }
    }

    #[test]
    fn an_address_moves_in_every_notation() {
        let old = "10.0.0.1".parse().unwrap();
        let new = "fd00::2".parse().unwrap();
        for layout in [
            "[peers]\naddress = ADDRESS # was '10.0.0.1:7101'\n",
            "peers.address=ADDRESS\noctez_node = 'http://10.0.0.1:8732'\n",
            "peers = { address = ADDRESS, listen = '10.0.0.11:7101' }\n",
        ] {
            for address in [
                "'10.0.0.1:7101'",
                "' 10.0.0.1:7101 '",
                r#""\u00310.0.0.1:7101""#,
            ] {
                let before = layout.replace("ADDRESS", address);
                let after = edited(&before, |file| move_address(file, old, new));
                assert_eq!(after, layout.replace("ADDRESS", "\"[fd00::2]:7101\""));
            }
        }
    }

    #[test]
    fn a_new_keystore_comes_last_in_every_notation() {
        for before in [
            "[[keystore]]\nbackend = 'file'\n[ops]\nlisten = 'a'",
            "[[keystore]]\nbackend = 'pkcs11'\n[ops]\n[[keystore.key]]\nlabel = 'a'\n",
            "keystore = [{ backend = 'file' }]\n",
            "[[keys]]\nbackend = 'file'\n",
        ] {
            let signer = Table::from_iter([("backend", "signer")]);
            let after = edited(before, |file| add_keystore(file, signer));

            let mut expected: toml::Table = before.parse().unwrap();
            let keystores = expected
                .iter_mut()
                .find_map(|(_, value)| value.as_array_mut())
                .unwrap();
            keystores.push(toml::toml! { backend = "signer" }.into());
            assert_eq!(after.parse(), Ok(expected));
        }
    }

    #[test]
    fn only_the_unmodified_default_keystore_is_recognized() {
        for (text, expected) in [
            ("[[ keystore ]]\npassword_file='/p'\nbackend='file'", true),
            ("[[keys]]\npassword_file='/p'\nbackend='file'", false),
            (
                "keystore = [{ backend = 'file', password_file = '/p' }]",
                true,
            ),
            (
                "keystore = [{ backend = 'file', password_file = '/q' }]",
                false,
            ),
            (
                "keystore = [{ backend = 'file', password_file = '/p', dir = 'd' }]",
                false,
            ),
            (
                "keystore = [{ backend = 'file', password_file = '/p' }, {}]",
                false,
            ),
        ] {
            let is_default = has_only_default_keystore(&text.parse().unwrap(), Path::new("/p"));
            assert_eq!(is_default, expected, "{text}");
        }
    }

    #[test]
    fn removing_the_keystore_keeps_the_operators_comments() {
        let rest = "[ops]\n# listen = 'a'\n";
        let before = format!("{rest}{DEFAULT_KEYSTORE_COMMENT}[[keystore]]\nbackend = 'file'\n");
        assert_eq!(edited(&before, remove_keystores), rest);
    }
}
