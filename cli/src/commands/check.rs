//! `quorate check`: looks at everything that a baker depends on, and prints the problems, the most expensive first.

pub(super) mod baker;
mod cluster;
pub(super) mod devices;
pub(super) mod findings;
mod machine;
mod requests;
mod signers;
pub(super) mod wallets;

use std::path::Path;

use node::exit::ExitError;

use self::findings::Findings;
use super::CONFIG;
use crate::local::balancer::{Balancer, USUAL};
use crate::local::machine::Machine;
use crate::local::runtime;

#[derive(Debug, clap::Args)]
pub(super) struct Check {
    /// On the machine of your baker: the address of its signer. Default: that of `quorate connect`
    #[arg(value_name = "URL")]
    url: Option<String>,
    /// Also list what is fine
    #[arg(long)]
    all: bool,
}

impl Check {
    pub(super) fn run(&self, file: &Path) -> Result<(), ExitError> {
        let mut findings = Findings::default();
        let machine = &Machine { file: file.to_owned() };
        let balancer = Balancer::read(machine).ok().flatten();
        let has_no_node =
            (file == Path::new(CONFIG) || balancer.is_some()) && file.try_exists().is_ok_and(|exists| !exists);
        if self.url.is_none() && !has_no_node {
            Machine::with(file, async |machine| {
                devices::look(&mut findings, machine);
                if let Some(status) = machine::look(&mut findings, machine).await {
                    cluster::look(&mut findings, machine, &status).await?;
                }
                Ok(())
            })?;
        }
        runtime()?.block_on(async {
            match (&self.url, balancer) {
                (Some(url), _) => baker::look_at(&mut findings, machine, url).await?,
                (None, Some(it)) => baker::look(&mut findings, machine, &it, it.roster().await.as_ref()).await,
                (None, None) if has_no_node => baker::look_at(&mut findings, machine, &USUAL.to_string()).await?,
                (None, None) => {}
            }
            Ok::<_, ExitError>(())
        })?;
        findings.print(self.all)
    }
}
