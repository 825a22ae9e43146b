//! `quorate check`: tests everything that a baker depends on, and lists the problems with their
//! fixes.

use std::path::Path;

use serde_json::json;

use crate::Result;
use crate::operations::check;
use crate::operations::check::report::{PassedChecks, Report};
use crate::ui::{Style, Text, output, screen};

const EXAMPLES: &str = "\
Examples:
  # Check this node or baker host
  quorate check

  # Also list the checks that passed
  quorate check --all

  # Print the findings for a script
  quorate check --json

  # Check your own load balancer
  quorate check http://127.0.0.1:6732";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CheckArgs {
    /// Signer URL to check from a baker host [default: those that `quorate connect` set up]
    #[arg(value_name = "URL")]
    url: Option<String>,
    /// Also list the checks that passed
    #[arg(long)]
    all: bool,
    /// Print JSON, with a stable code for each finding
    #[arg(long)]
    json: bool,
}

impl CheckArgs {
    pub(super) fn run(&self, config_file: &Path) -> Result<()> {
        let reports = check::run(config_file, self.url.as_deref())?;
        let outcome = reports.iter().try_for_each(Report::outcome);

        if self.json {
            let reports: Vec<_> = reports.iter().map(Report::to_json).collect();
            output::json(&json!({ "ok": outcome.is_ok(), "reports": reports }))?;
        } else {
            self.print(&reports);
        }
        outcome
    }

    fn print(&self, reports: &[Report]) {
        let passed = if self.all {
            PassedChecks::Listed
        } else {
            PassedChecks::Counted
        };

        let mut screen = screen::new();
        for report in reports {
            if reports.len() > 1
                && let Some(url) = &report.signer_url
            {
                screen.blank_line();
                screen.text(&Text::new(Style::Heading, format!("Cluster behind {url}")));
            }
            report.render(&mut screen, passed);
        }
        screen::print(screen);
    }
}
