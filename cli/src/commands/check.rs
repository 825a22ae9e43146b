//! `quorate check`: looks at everything that a baker depends on, and prints the problems, the most
//! expensive first.

use std::path::Path;

use node::config::CONFIG;
use status::Cost;

use crate::Result;
use crate::baker_host::connection::Connection;
use crate::baker_host::frontend::DEFAULT_ADDRESS;
use crate::baker_host::slot::Slot;
use crate::baker_host::survey::Survey;
use crate::local::machine::Machine;
use crate::local::runtime;
use crate::operations::check::finding::{Finding, LocalCode};
use crate::operations::check::report::Report;
use crate::operations::check::{baker, cluster, devices, local_node};
use crate::ui::output;

#[derive(Debug, clap::Args)]
pub(super) struct CheckArgs {
    /// On the machine of your baker: the address of its signer. Default: that of `quorate connect`
    #[arg(value_name = "URL")]
    url: Option<String>,
    /// Also list what is fine
    #[arg(long)]
    all: bool,
}

impl CheckArgs {
    pub(super) fn run(&self, file: &Path) -> Result<()> {
        let mut report = Report::default();
        let machine = &Machine {
            file: file.to_owned(),
        };
        let mut connections = Vec::new();
        let mut is_baker_host = false;
        for slot in Slot::used(machine) {
            match Connection::load(&slot) {
                Ok(Some(connection)) => connections.push(connection),
                Err(error) if slot.record_file().exists() => report.add(Finding::new(
                    LocalCode::ConnectionUnreadable,
                    Cost::Soon,
                    error.what,
                )),
                Err(error) if slot.has_our_config() => {
                    report.note(format!("Not checked: the load balancer, because {error}."));
                    continue;
                }
                // The operator's own configuration can have the same name as ours.
                Ok(None) | Err(_) => continue,
            }
            is_baker_host = true;
        }

        let has_no_node = (file == Path::new(CONFIG) || is_baker_host)
            && file.try_exists().is_ok_and(|exists| !exists);
        if self.url.is_none() && !has_no_node {
            Machine::with(file, async |machine| {
                devices::check(&mut report, machine);
                if let Some(status) = local_node::check(&mut report, machine).await {
                    cluster::check(&mut report, machine, &status).await?;
                }
                Ok(())
            })?;
        }

        let url = self
            .url
            .clone()
            .or_else(|| (has_no_node && !is_baker_host).then(|| DEFAULT_ADDRESS.to_string()));
        if let Some(url) = url {
            runtime()?.block_on(baker::check_url(
                &mut report,
                machine,
                &Survey::take(connections),
                &url,
            ))?;
        } else if !connections.is_empty() {
            return runtime()?.block_on(self.check_connections(
                report,
                machine,
                &Survey::take(connections),
            ));
        }
        report.print(self.all);
        report.outcome()
    }

    /// Prints one report for each cluster. The first also contains the `report` so far.
    async fn check_connections(
        &self,
        mut report: Report,
        machine: &Machine,
        survey: &Survey,
    ) -> Result<()> {
        let mut result = Ok(());
        for connection in &survey.connections {
            if survey.connections.len() > 1 {
                output::line(&format!(
                    "\n== The cluster behind {} ==\n",
                    connection.frontend().url
                ));
            }
            baker::check(&mut report, machine, survey, connection, None).await;
            report.print(self.all);
            let printed = std::mem::take(&mut report).outcome();
            result = result.and(printed);
        }
        result
    }
}
