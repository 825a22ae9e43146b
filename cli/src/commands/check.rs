//! `quorate check`: looks at everything that a baker depends on, and prints the problems, the most expensive first.

mod baker;
mod cluster;
mod findings;
mod machine;

use std::path::Path;

use node::exit::ExitError;

use self::findings::Findings;
use super::CONFIG;
use crate::local::machine::Machine;
use crate::local::runtime;

#[derive(Debug, clap::Args)]
pub(super) struct Check {
    /// On the machine of your baker: the address of its signer. Default without a node: `http://127.0.0.1:6732`
    #[arg(value_name = "URL")]
    url: Option<String>,
    /// Also list what is fine
    #[arg(long)]
    all: bool,
}

impl Check {
    pub(super) fn run(&self, file: &Path) -> Result<(), ExitError> {
        let mut findings = Findings::default();
        let has_no_node = file == Path::new(CONFIG) && file.try_exists().is_ok_and(|exists| !exists);
        match self.url.as_deref().or_else(|| has_no_node.then_some("http://127.0.0.1:6732")) {
            Some(url) => runtime()?.block_on(baker::look(&mut findings, url))?,
            None => Machine::with(file, async |machine| {
                if let Some(status) = machine::look(&mut findings, machine).await {
                    cluster::look(&mut findings, machine, &status).await?;
                }
                Ok(())
            })?,
        }
        findings.print(self.all)
    }
}
