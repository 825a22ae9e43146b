//! Finds files that contain key material by their names, without opening them.

use std::fs;
use std::path::PathBuf;

use tezos::PublicKeyHash;

use crate::config::KeystoreConfig;

/// Returns every file that is named after a key, including leftovers from an interrupted import.
/// Unreadable directories are skipped.
pub fn secret_files(
    keystores: &[KeystoreConfig],
) -> impl Iterator<Item = (PublicKeyHash, PathBuf)> {
    keystores
        .iter()
        .filter_map(KeystoreConfig::dir)
        .filter_map(|dir| fs::read_dir(dir).ok())
        .flatten()
        .filter_map(|entry| {
            let path = entry.ok()?.path();
            let key = path.file_prefix()?.to_str()?.parse().ok()?;
            Some((key, path))
        })
}

/// Like [`secret_files`], but without the shares of threshold keys.
pub fn scan_full_key_files(
    keystores: &[KeystoreConfig],
) -> impl Iterator<Item = (PublicKeyHash, PathBuf)> {
    secret_files(keystores).filter(|(_, path)| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !name.contains(".share")
    })
}
