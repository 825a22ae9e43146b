//! Damages files.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Flips a bit in place, so a second call repairs the file.
pub(crate) fn flip(path: &Path) {
    let byte = fs::read(path).unwrap()[12] ^ 4;
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[byte], 12).unwrap();
}
