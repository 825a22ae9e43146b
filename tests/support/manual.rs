//! Finds the commands in a page of the manual.

/// Returns the shell blocks of a page.
pub(crate) fn shell_blocks(page: &str) -> Vec<&str> {
    let blocks = page.split("```sh\n").skip(1);
    blocks
        .map(|rest| rest.split_once("```").unwrap().0)
        .collect()
}

/// Returns the first shell block after these words.
pub(crate) fn block_after<'a>(page: &'a str, words: &str) -> &'a str {
    let (_, rest) = page.split_once(words).unwrap();
    shell_blocks(rest).first().unwrap()
}
