//! Reads and writes sealed key files, which are named `<public key hash>.sealed`.
//!
//! A sealed file is encrypted with a sealing key that can't leave its PKCS#11 token, so a stolen
//! disk alone doesn't reveal the key. Unlike signing inside the token, this also works for tz4
//! keys.
//!
//! Sealing and unsealing go through a `Ceremony`, which is a logged-in connection to the token.

use std::path::{Path, PathBuf};

use hsm::parent::Ceremony;
use hsm::{HsmError, SealingMechanism};
use raft_store::disk::FileError;
use serde::{Deserialize, Serialize};
use tezos::{PublicKey, PublicKeyHash, SecretKey};

use super::error::{check_file_name, damaged, newer_format};
use super::private_file::{self, GROUP_OR_OTHER_ACCESS};
use crate::exit::ExitError;
use crate::input;
use crate::json_file;

/// A generous limit, since a sealed file is 500 to 1,000 bytes long.
const FILE_BYTES_MAX: usize = 4_096;

const EXTENSION: &str = "sealed";

/// Has no `mechanism` field, and implies AES-GCM.
const FORMAT_AES: u32 = 1;

/// Adds the `mechanism` field.
const FORMAT_WITH_MECHANISM: u32 = 2;

/// The length of the initialization vector, which the token returns before the ciphertext.
const IV_BYTES: usize = 12;

/// The contents of a sealed file, none of which are secret.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Sealed {
    format: u32,
    pub public_key: PublicKey,
    /// The label of the sealing key in the token.
    pub sealing_key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mechanism: Option<SealingMechanism>,
    /// Empty for RSA.
    iv: String,
    ciphertext: String,
}

impl Sealed {
    /// Encrypts `secret` with the token's key that has the label `sealing_key`.
    pub async fn seal(
        token: &Ceremony,
        sealing_key: &str,
        secret: &SecretKey,
    ) -> Result<Self, HsmError> {
        let public_key = secret.public_key().clone();
        let (format, mechanism, iv_bytes) = match token.sealing_mechanism(sealing_key).await? {
            // `None` means that the token has no such key, which `token.seal` reports below.
            Some(SealingMechanism::AesGcm) | None => (FORMAT_AES, None, IV_BYTES),
            rsa @ Some(SealingMechanism::RsaOaep) => (FORMAT_WITH_MECHANISM, rsa, 0),
        };

        let associated_data = associated_data(format, &public_key.hash());
        let sealed = token
            .seal(sealing_key, &associated_data, secret.reveal().as_bytes())
            .await?;
        let (iv, ciphertext) = sealed
            .split_at_checked(iv_bytes)
            .ok_or_else(|| HsmError::unusable("the token returned too few bytes"))?;

        Ok(Self {
            format,
            mechanism,
            public_key,
            sealing_key: sealing_key.to_owned(),
            iv: hex::encode(iv),
            ciphertext: hex::encode(ciphertext),
        })
    }

    /// Decrypts the secret key in the token that encrypted it, and checks that it matches the
    /// public key.
    ///
    /// # Errors
    /// An error of kind [`hsm::HsmErrorKind::Unusable`] concerns only this file. Any other kind
    /// means that the token has failed.
    pub async fn unseal(&self, token: &Ceremony) -> Result<SecretKey, HsmError> {
        let damaged = |reason: &str| HsmError::unusable(format!("it is damaged: {reason}"));

        let sealed = hex::decode([self.iv.as_str(), self.ciphertext.as_str()].concat())
            .map_err(|_not_hex| damaged("its ciphertext is not hex"))?;
        let associated_data = associated_data(self.format, &self.public_key.hash());
        let plaintext = token
            .unseal(&self.sealing_key, &associated_data, &sealed)
            .await?;

        let text = std::str::from_utf8(&plaintext).unwrap_or_default();
        let secret =
            SecretKey::parse(text).map_err(|_parse| damaged("it contains no secret key"))?;
        if *secret.public_key() != self.public_key {
            return Err(damaged("its secret key does not match its public key"));
        }
        Ok(secret)
    }

    /// Reads a sealed file without decrypting the key.
    pub fn read(path: &Path) -> Result<Self, ExitError> {
        let bytes = private_file::read(path, GROUP_OR_OTHER_ACCESS, FILE_BYTES_MAX)?;
        if input::has_newer_format(&bytes, FORMAT_WITH_MECHANISM) {
            return Err(newer_format(path));
        }
        let sealed: Self =
            serde_json::from_slice(&bytes).map_err(|error| damaged(path, &error.to_string()))?;

        let expected = match sealed.mechanism {
            Some(_) => FORMAT_WITH_MECHANISM,
            None => FORMAT_AES,
        };
        if sealed.format != expected {
            let reason = format!("found format {}, expected {expected}", sealed.format);
            return Err(damaged(path, &reason));
        }

        check_file_name(path, &sealed.public_key.hash())?;
        Ok(sealed)
    }

    /// Writes the file atomically and returns its path. The process exits if the fsync fails.
    pub fn write(&self, dir: &Path) -> Result<PathBuf, FileError> {
        let path = path(dir, &self.public_key.hash());
        json_file::write(&path, self)?;
        Ok(path)
    }
}

/// Returns the path of a key's sealed file.
#[must_use]
pub fn path(dir: &Path, key: &PublicKeyHash) -> PathBuf {
    dir.join(format!("{key}.{EXTENSION}"))
}

/// Lists the sealed files of a directory.
pub fn list(dir: &Path) -> Result<Vec<PathBuf>, ExitError> {
    private_file::list(dir, EXTENSION)
}

/// Binds a ciphertext to its format and key, so that it can't be passed off as another key's.
fn associated_data(format: u32, key: &PublicKeyHash) -> String {
    format!("quorate sealed {format} {key}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;
    use std::os::unix::fs::PermissionsExt as _;
    use tezos::Curve;

    fn sealed() -> Sealed {
        let secret = SecretKey::generate(Curve::Bls12_381).unwrap();
        Sealed {
            format: FORMAT_AES,
            mechanism: None,
            public_key: secret.public_key().clone(),
            sealing_key: "quorate-seal".to_owned(),
            iv: "00".repeat(IV_BYTES),
            ciphertext: "11".repeat(64),
        }
    }

    #[test]
    fn only_its_owner_can_access_a_sealed_file_r32() {
        let dir = tempfile::tempdir().unwrap();
        let sealed = sealed();
        let path = sealed.write(dir.path()).unwrap();
        assert_eq!(path, super::path(dir.path(), &sealed.public_key.hash()));
        assert_eq!(Sealed::read(&path).unwrap(), sealed);
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        let error = Sealed::read(&path).unwrap_err();
        assert!(error.message.contains("chmod go-rwx"), "{error}");
    }

    #[test]
    fn a_sealed_file_with_a_wrong_format_name_or_field_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let sealed = sealed();
        let path = sealed.write(dir.path()).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let other = sealed.public_key.hash().to_string();
        let other = path
            .with_file_name(other.replace("tz4", "tz1"))
            .with_extension(EXTENSION);

        for (path, text) in [
            (&path, text.replace("\"format\": 1", "\"format\": 2")),
            (&path, text.replacen('{', "{\"secret\": 1,", 1)),
            (&path, String::new()),
            (&other, text.clone()),
        ] {
            raft_store::disk::write_atomically(path, &[text.as_bytes()]).unwrap();
            let error = Sealed::read(path).unwrap_err();
            assert_eq!(error.exit, Exit::Damaged, "{text}: {error}");
        }
    }

    #[test]
    fn a_ciphertext_is_bound_to_its_format_and_key() {
        let key = sealed().public_key.hash();
        let other = sealed().public_key.hash();
        assert_ne!(associated_data(1, &key), associated_data(1, &other));
        assert_eq!(associated_data(1, &key), format!("quorate sealed 1 {key}"));
    }
}
