//! `quorate package-files`: writes the manual pages and the shell completions for a package.

use std::path::Path;

use clap::CommandFactory as _;
use clap_complete::Shell;
use node::exit::ExitError;

use super::Cli;

/// Writes all files to an existing directory.
pub(super) fn write(dir: &Path) -> Result<(), ExitError> {
    let cannot = |error| ExitError::io(format!("cannot write to {}: {error}", dir.display()));
    clap_mangen::generate_to(Cli::command(), dir).map_err(cannot)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut Cli::command(), "quorate", dir).map_err(cannot)?;
    }
    Ok(())
}
