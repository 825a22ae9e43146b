//! Cleans up the mounts that a killed test leaves behind, so that its directory can be deleted.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::mount::detach;

const MOUNT_TABLE: &str = "/proc/self/mountinfo";

/// Unmounts everything inside a directory, even if it's in use, and returns the mount points.
pub fn detach_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = directory.canonicalize()?;
    let found = mounts_below(&fs::read(MOUNT_TABLE)?, &directory);

    // Newer mounts can cover older ones, so start with the newest.
    for point in found.iter().rev() {
        let is_detached = detach(point);
        if !is_detached {
            detach_with_fusermount(point);
        }
    }

    match mounts_below(&fs::read(MOUNT_TABLE)?, &directory).first() {
        None => Ok(found),
        Some(remaining) => Err(io::Error::other(format!(
            "{} is still mounted; unmount it as root with `umount -l`",
            remaining.display()
        ))),
    }
}

/// Unmounts without root privileges.
fn detach_with_fusermount(point: &Path) {
    // The caller rereads the mount table to see whether this worked.
    let _ignored: io::Result<_> = Command::new("fusermount3")
        .args(["-u", "-z", "--"])
        .arg(point)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
}

fn mounts_below(table: &[u8], directory: &Path) -> Vec<PathBuf> {
    table
        .split(|byte| *byte == b'\n')
        .filter_map(parse_mount_point)
        .filter(|point| point.starts_with(directory))
        .collect()
}

/// Extracts the fifth field from a line such as `36 35 98:0 /root /mount/point rw ...`.
fn parse_mount_point(line: &[u8]) -> Option<PathBuf> {
    let field = line.split(|byte| *byte == b' ').nth(4)?;
    Some(PathBuf::from(OsString::from_vec(unescape(field))))
}

fn unescape(field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = field;
    while let Some((first, tail)) = rest.split_first() {
        let (byte, remaining) = split_escape(rest).unwrap_or((*first, tail));
        bytes.push(byte);
        rest = remaining;
    }
    bytes
}

/// Decodes a leading `\` and three octal digits, which is how the kernel writes special characters.
fn split_escape(text: &[u8]) -> Option<(u8, &[u8])> {
    let (digits, rest) = text.strip_prefix(b"\\")?.split_at_checked(3)?;
    let byte = u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok()?;
    Some((byte, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_inside_the_directory_are_found() {
        let table = b"\
22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
41 22 0:41 / /out/run-7/node\\0401/data rw - fuse.lossyfs lossyfs rw\n\
42 22 0:42 / /out/run-77/data rw - fuse.lossyfs lossyfs rw\n\
43 22 0:43 / /out/run-7\\134 rw - fuse.lossyfs lossyfs rw\n";

        let found = mounts_below(table, Path::new("/out/run-7"));
        assert_eq!(found, [PathBuf::from("/out/run-7/node 1/data")]);
        assert_eq!(mounts_below(table, Path::new("/out")).len(), 3);
        assert_eq!(mounts_below(table, Path::new("/out/run-7\\")).len(), 1);
    }
}
