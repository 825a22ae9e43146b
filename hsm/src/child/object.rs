//! Searches for, inspects and destroys the key objects on a [token](crate), working around vendor
//! quirks.
//!
//! A key's *name* is its `CKA_ID`, its `CKA_LABEL` or both, and the token doesn't require either to
//! be unique.

use cryptoki::error::{Error, RvError};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;

use super::template::{Extractable, name_attributes};
use crate::{HsmError, KeyName};

const KEY_CLASSES: [ObjectClass; 3] = [
    ObjectClass::PRIVATE_KEY,
    ObjectClass::PUBLIC_KEY,
    ObjectClass::SECRET_KEY,
];

/// Finds the elliptic curve private keys that match `name`.
pub(super) fn private_keys(
    session: &Session,
    name: &KeyName,
) -> Result<Vec<ObjectHandle>, HsmError> {
    let types = [KeyType::EC, KeyType::EC_EDWARDS];
    find_keys(session, ObjectClass::PRIVATE_KEY, &types, name)
}

/// Finds the keys of one class that match `name` and have any of the given types.
pub(super) fn find_keys(
    session: &Session,
    class: ObjectClass,
    types: &[KeyType],
    name: &KeyName,
) -> Result<Vec<ObjectHandle>, HsmError> {
    // Filter by type ourselves. Some tokens fail a search for a type that they don't support, and
    // others ignore the type.
    let mut template = vec![Attribute::Class(class)];
    template.extend(name_attributes(name));

    let mut keys = Vec::new();
    for object in session.find_objects(&template)? {
        let is_wanted = match session.get_attributes(object, &[AttributeType::KeyType]) {
            Ok(found) => types
                .iter()
                .any(|key_type| found.contains(&Attribute::KeyType(*key_type))),
            // Another user of the token has just deleted it.
            Err(Error::Pkcs11(RvError::ObjectHandleInvalid, _)) => false,
            Err(error @ Error::Pkcs11(..)) => return Err(error.into()),
            // The key type is unknown to cryptoki.
            Err(_unknown) => false,
        };
        if is_wanted && !keys.contains(&object) {
            keys.push(object);
        }
    }
    Ok(keys)
}

/// Returns the only result of a search for `name`, or an error if the name is missing or ambiguous.
pub(super) fn exactly_one(
    name: &KeyName,
    objects: &[ObjectHandle],
) -> Result<ObjectHandle, HsmError> {
    match objects {
        [object] => Ok(*object),
        [] => Err(HsmError::unusable(format!(
            "the token has no private {name} on a curve that Tezos supports"
        ))),
        several => Err(HsmError::unusable(format!(
            "the token has {} private keys that match the {name}; give each a unique ID, or \
             specify both the ID and the label",
            several.len()
        ))),
    }
}

/// Reads byte string attributes. An attribute that the token doesn't expose comes back empty.
pub(super) fn read_attributes<const N: usize>(
    session: &Session,
    object: ObjectHandle,
    wanted: [AttributeType; N],
) -> Result<[Vec<u8>; N], HsmError> {
    let found = session.get_attributes(object, &wanted)?;
    Ok(wanted.map(|wanted| {
        match found
            .iter()
            .find(|attribute| attribute.attribute_type() == wanted)
        {
            Some(
                Attribute::Id(value)
                | Attribute::Label(value)
                | Attribute::EcParams(value)
                | Attribute::EcPoint(value)
                | Attribute::Modulus(value)
                | Attribute::PublicExponent(value),
            ) => value.clone(),
            _ => Vec::new(),
        }
    }))
}

pub(super) fn name_of(session: &Session, object: ObjectHandle) -> Result<KeyName, HsmError> {
    let [id, label] = read_attributes(session, object, [AttributeType::Id, AttributeType::Label])?;
    let label = String::from_utf8(label).ok();
    Ok(KeyName {
        id: Some(id).filter(|id| !id.is_empty()),
        label: label.filter(|label| !label.is_empty()),
    })
}

/// Checks that no key uses this ID or this label, which would make later lookups ambiguous.
pub(super) fn check_name_is_free(session: &Session, name: &KeyName) -> Result<(), HsmError> {
    for attribute in name_attributes(name) {
        for class in KEY_CLASSES {
            let found = session.find_objects(&[Attribute::Class(class), attribute.clone()])?;
            if let Some(object) = found.first() {
                let name = name_of(session, *object)?;
                return Err(HsmError::unusable(format!(
                    "the token already has a {name}, which will not be overwritten; choose a \
                     different --id and --label"
                )));
            }
        }
    }
    Ok(())
}

/// Checks that a key is protected as requested, because some tokens ignore parts of a template.
pub(super) fn check_protected(
    session: &Session,
    object: ObjectHandle,
    extractable: Extractable,
) -> Result<(), HsmError> {
    let wanted = [AttributeType::Sensitive, AttributeType::Extractable];
    let found = session.get_attributes(object, &wanted)?;

    let expected = [Attribute::Sensitive(true), extractable.into()];
    if !expected.iter().all(|attribute| found.contains(attribute)) {
        return Err(HsmError::unusable(format!(
            "the token did not protect the key as requested: found {found:?}, expected {expected:?}"
        )));
    }
    Ok(())
}

/// Destroys objects on a best-effort basis, for cleaning up.
pub(super) fn destroy(session: &Session, objects: &[ObjectHandle]) {
    for object in objects {
        session.destroy_object(*object).ok();
    }
}

/// Destroys every key whose `CKA_ID` is exactly `id`.
pub(super) fn destroy_by_id(session: &Session, id: &[u8]) -> Result<(), HsmError> {
    for class in KEY_CLASSES {
        let template = [Attribute::Class(class), Attribute::Id(id.to_vec())];
        for object in session.find_objects(&template)? {
            // Don't rely on the search: some tokens ignore part of the template, or truncate IDs.
            if name_of(session, object)?.id.as_deref() == Some(id) {
                session.destroy_object(object)?;
            }
        }
    }
    Ok(())
}
