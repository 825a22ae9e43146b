//! The binary `quorate`.

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::commands::main()
}
