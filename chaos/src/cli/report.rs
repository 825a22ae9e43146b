//! `quorate-chaos report`: combines results files into a full report and a page for the manual.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use raft_store::disk;

use crate::report;
use crate::results::{Grade, Results, ResultsError, Summary, results_dir};
use crate::screen;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Results files from `sim`, `run`, `long` or `make chaos-mutants`
    #[arg(required = true)]
    results: Vec<PathBuf>,
    /// Where to write the full report [default: `report.md` in the results directory]
    #[arg(long)]
    out: Option<PathBuf>,
    /// Where to write the page for the manual [default: `reliability.md` in the results directory]
    #[arg(long)]
    page: Option<PathBuf>,
    /// Also write the combined results to this JSON file
    #[arg(long)]
    merged: Option<PathBuf>,
}

pub(super) fn run(args: &Args) -> ExitCode {
    match write(args) {
        Ok((out, grade)) => {
            screen::line(&format!("report: {}", out.display()));
            match grade {
                Grade::Held | Grade::Partly => ExitCode::SUCCESS,
                Grade::NotShown | Grade::Broken => ExitCode::FAILURE,
            }
        }
        Err(error) => {
            screen::error(&error);
            ExitCode::FAILURE
        }
    }
}

fn write(args: &Args) -> Result<(PathBuf, Grade), ResultsError> {
    let results = Results::read_all(&args.results)?;
    if let Some(merged) = &args.merged {
        results.write(merged)?;
    }

    let out = args
        .out
        .clone()
        .unwrap_or_else(|| results_dir().join("report.md"));
    write_page(&out, &report::full(&results))?;

    let page = args
        .page
        .clone()
        .unwrap_or_else(|| results_dir().join("reliability.md"));
    write_page(&page, &report::page(&results))?;

    let summary = Summary::of(&results);
    screen::line(&summary.headline);
    for sentence in &summary.sentences {
        screen::line(&format!("  {sentence}"));
    }
    Ok((out, summary.grade))
}

fn write_page(path: &Path, page: &str) -> Result<(), ResultsError> {
    let write_error = |source| ResultsError::File {
        what: "cannot write",
        path: path.into(),
        source,
    };

    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(write_error)?;
    }
    disk::write_atomically(path, &[page.as_bytes()]).map_err(|error| write_error(error.into()))
}
