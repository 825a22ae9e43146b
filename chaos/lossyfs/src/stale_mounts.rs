//! Unmounts what killed processes left.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::mount::detach;

/// The kernel's table of mounts.
const MOUNT_TABLE: &str = "/proc/self/mountinfo";

/// Unmounts everything inside a directory, even if it is in use. Returns the mounts.
pub fn detach_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = directory.canonicalize()?;
    let found = mounts_below(&fs::read(MOUNT_TABLE)?, &directory);
    // The newest mount is on top.
    for point in found.iter().rev() {
        if !detach(point) {
            detach_with_fusermount(point);
        }
    }
    match mounts_below(&fs::read(MOUNT_TABLE)?, &directory).first() {
        None => Ok(found),
        Some(left) => Err(io::Error::other(format!(
            "{} is still mounted; unmount it as root with `umount -l`",
            left.display()
        ))),
    }
}

/// Unmounts as another user than root.
fn detach_with_fusermount(point: &Path) {
    // The table of mounts shows whether it worked.
    let _seen_later: io::Result<_> = Command::new("fusermount3")
        .args(["-u", "-z", "--"])
        .arg(point)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
}

fn mounts_below(table: &[u8], directory: &Path) -> Vec<PathBuf> {
    let points = table.split(|byte| *byte == b'\n').filter_map(|line| {
        // 36 35 98:0 /root /point options ...
        let field = line.split(|byte| *byte == b' ').nth(4)?;
        Some(PathBuf::from(OsString::from_vec(unescape(field))))
    });
    points
        .filter(|point| point.starts_with(directory))
        .collect()
}

/// Decodes a path. The kernel encodes special characters as `\` and three octal digits.
fn unescape(field: &[u8]) -> Vec<u8> {
    let mut rest = field;
    let mut bytes = Vec::new();
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        let code = (*byte == b'\\')
            .then(|| after.get(..3))
            .flatten()
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(code.unwrap_or(*byte));
        if code.is_some() {
            rest = after.get(3..).unwrap_or_default();
        }
    }
    bytes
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
