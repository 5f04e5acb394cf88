//! Output options that several commands share.

use std::path::PathBuf;

use clap::Args;
use millrace_driver::parse::report_file;

/// Where the results are written, besides the summary on standard output.
#[derive(Debug, Args)]
pub(crate) struct Output {
    /// Write the result as JSON; `-` for standard output instead of the summary.
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    pub(crate) json: Option<PathBuf>,
    /// Write a self-contained HTML report.
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    pub(crate) html: Option<PathBuf>,
    /// Commit of the broker under test. The Kafka protocol does not tell it.
    #[arg(long)]
    pub(crate) commit: Option<String>,
    /// Show no progress bar.
    #[arg(long, short)]
    pub(crate) quiet: bool,
}
