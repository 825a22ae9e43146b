//! Reads `tests/compatibility/releases.txt`. The build script also compiles this file.

/// Returns the version and commit of each release, oldest first.
pub(crate) fn rows() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("../../../compatibility/releases.txt").lines();
    let rows = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));

    rows.map(|row| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [version, commit] => (version, commit),
        _ => panic!("releases.txt: expected a version and a commit, but found {row:?}"),
    })
}
