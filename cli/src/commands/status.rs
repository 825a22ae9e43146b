//! `quorate status`: the status page as text, on a node or a baker host.

use std::path::Path;
use std::time::Duration;

use node::exit::{Exit, ExitError};
use node::facts::Roster;
use status::phrasing::duration;
use tokio::time::sleep;

use crate::Result;
use crate::baker_host::health::{Health, View, unreachable_headline};
use crate::local::machine::Machine;
use crate::local::{runtime, with_node};
use crate::operations::check::host::Host;
use crate::operations::check::outage;
use crate::operations::status::{
    ClusterStatus, HostStatus, Mode, NodeStatus, wait_for_settled_status,
};
use crate::ui::{LiveView, Progress, Screen, Style, Table, Text, output, screen};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  # See whether your baker is getting signatures
  quorate status

  # Follow a restart or a failover
  quorate status --watch

  # Include Raft details and the member string
  quorate status --verbose";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatusArgs {
    /// Refresh every two seconds until interrupted
    #[arg(long, short)]
    watch: bool,
    /// Also show latency, fsync times and older refusals and, on a node, Raft details and the member string
    #[arg(long, short)]
    verbose: bool,
    /// Print the local node's status as JSON
    #[arg(long, conflicts_with_all = ["watch", "verbose"])]
    json: bool,
}

impl StatusArgs {
    pub(super) fn run(&self, config_file: &Path) -> Result<()> {
        let machine = Machine {
            config_file: config_file.to_owned(),
        };
        if self.json {
            return print_json(&machine);
        }

        let runtime = runtime()?;
        let progress = Progress::start("Waiting for the nodes to report");
        let mode = if self.watch { Mode::Watch } else { Mode::Once };
        let status = runtime.block_on(HostStatus::gather(&machine, mode))?;
        drop(progress);

        if self.watch {
            return runtime.block_on(self.watch(&machine, status));
        }
        let is_available = status.is_available();
        screen::print(self.render(status));
        if is_available {
            Ok(())
        } else {
            // The screen already explains the failure, so only set the exit code.
            Err(ExitError::failed(""))
        }
    }

    async fn watch(&self, machine: &Machine, mut status: HostStatus) -> Result<()> {
        let mut view = LiveView::default();
        loop {
            let Ok(()) = view.show(self.render(status)) else {
                return Ok(());
            };
            sleep(WATCH_INTERVAL).await;
            status = HostStatus::gather(machine, Mode::Watch).await?;
        }
    }

    fn render(&self, status: HostStatus) -> Screen {
        let mut screen = screen::new();
        match &status.node {
            Some(NodeStatus::Running(overview)) => overview.render(&mut screen, self.verbose),
            Some(NodeStatus::Down(problem)) => {
                screen.headline(&outage::headline(), None);
                screen.problems([problem]);
                screen.blank_line();
                screen.text(&Text::plain("For a full diagnosis, run `quorate check`."));
            }
            None => {}
        }

        for cluster in status.clusters {
            screen.blank_line();
            self.render_cluster(&mut screen, cluster);
        }
        screen.problems(&status.unreadable);
        screen
    }

    fn render_cluster(&self, screen: &mut Screen, cluster: ClusterStatus) {
        let heading = format!("Cluster behind {}", cluster.signer_url);
        let Some(Health { source, view }) = cluster.health else {
            screen.text(&Text::new(Style::Dim, heading));
            screen.headline(&unreachable_headline(), None);
            screen.problems(&cluster.problems);
            return;
        };

        screen.text(&Text::new(
            Style::Dim,
            format!("{heading}, as reported by node {}", source.name),
        ));
        match view {
            View::Overview(mut overview) => {
                for problem in cluster.problems {
                    overview.add_problem(problem);
                }
                overview.render(screen, self.verbose);
            }
            View::Basic(basic) => {
                let mut headline = basic.headline();
                for problem in &cluster.problems {
                    headline.include(problem);
                }
                screen.headline(&headline, cluster.problems.first());
                screen.problems(&cluster.problems);
                render_roster(screen, &basic.roster);
                screen.blank_line();
                screen.text(&Text::plain("Status page: ").then(Style::Command, source.page_url()));
            }
        }
    }
}

fn render_roster(screen: &mut Screen, roster: &Roster) {
    let mut nodes = Table::with_header(["NODE", "ADDRESS", "STATE"]);
    for node in &roster.nodes {
        let state = if node.answers {
            Text::plain("reachable")
        } else {
            Text::new(Style::Error, "unreachable")
        };
        nodes.row([
            Text::plain(&*node.name),
            Text::plain(node.signer.bare_host()),
            state,
        ]);
    }
    screen.blank_line();
    screen.table(&nodes);

    let mut keys = Table::with_header(["KEY", "LAST ATTESTATION"]);
    for key in &roster.keys {
        let last = match key.attested_s {
            Some(age_s) => format!("{} ago", duration(age_s)),
            None => "none".to_owned(),
        };
        keys.row([Text::plain(key.key.to_string()), Text::plain(last)]);
    }
    screen.blank_line();
    screen.table(&keys);
}

fn print_json(machine: &Machine) -> Result<()> {
    let host = Host::inspect(machine);
    if host.is_baker_host() && !host.expects_node {
        return Err(ExitError::new(
            Exit::Config,
            "`status --json` needs a local node; on a baker host, use `quorate check --json`",
        ));
    }

    let status = with_node(&machine.config_file, async |node| {
        wait_for_settled_status(&node).await
    })?;
    output::json(&status)
}
