//! Extracts commands from the documentation, so that tests can run them as written.

/// Returns the shell blocks of a page.
pub(crate) fn shell_blocks(page: &str) -> Vec<&str> {
    let blocks = page.split("```sh\n").skip(1);
    blocks
        .map(|rest| rest.split_once("```").unwrap().0)
        .collect()
}

/// Returns the first shell block that follows `text`.
pub(crate) fn block_after<'a>(page: &'a str, text: &str) -> &'a str {
    let (_, rest) = page.split_once(text).unwrap();
    shell_blocks(rest).first().unwrap()
}

/// Adds `--yes` to the commands that a reader would confirm at a prompt.
pub(crate) fn confirmed(text: &str) -> String {
    let commands = [
        "cluster recover",
        "cluster replace",
        "key disable",
        "key edit",
        "key enroll",
        "quorate connect",
    ];
    commands.iter().fold(text.to_owned(), |text, command| {
        text.replace(&format!("{command} "), &format!("{command} --yes "))
    })
}
