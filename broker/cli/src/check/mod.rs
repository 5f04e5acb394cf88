//! `millrace check`: checks a data directory without modifying it, and reports what the next start would recover.

mod directory;
mod report;

use std::path::PathBuf;

use clap::Args;
use millrace_metadata::config::LOG_DIR;
use millrace_server::config::{self, Config, Flags};
use millrace_storage::{DataDir, DataDirError, Finding, Severity};

use super::CliResult;
use super::connect::print;
use super::error::CliError;
use report::Report;

/// Exit code for a directory that could not be checked.
const EXIT_UNCHECKED: u8 = 3;

/// Flags of `millrace check`.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit code 0: in order. 1: the next start recovers it. 2: corrupt. 3: it could not be checked, as \
                        when a broker uses it."
)]
pub struct CheckArgs {
    /// The data directory [default: as for `millrace serve`].
    directory: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Checks the directory and prints the findings.
///
/// # Errors
/// The check found a problem, or could not run. The exit code gives the kind of problem.
pub(super) fn run(args: &CheckArgs) -> CliResult {
    let root = args.directory.iter().map(|dir| ("DIRECTORY", LOG_DIR.name.to_owned(), dir.display().to_string()));
    let flags = Flags { config: None, values: root.collect() };
    let config = Config::load(&flags, config::variables())?;
    let mut report = Report::new(&config.data_dir);
    match DataDir::inspect(&config.data_dir) {
        Ok(data_dir) => directory::check(&data_dir, &config.broker, &mut report),
        Err(error @ (DataDirError::UnknownVersion { file, .. } | DataDirError::Malformed { file, .. })) => {
            report.findings.push(Finding {
                severity: Severity::Corruption,
                file: file.into(),
                position: None,
                offset: None,
                what: error.to_string(),
                next_start: report::REFUSES.to_owned(),
            });
        }
        Err(error) => return Err(Box::new(CliError::with_code(EXIT_UNCHECKED, error.to_string()))),
    }
    print(args.json, &report.json(), || report.text())?;
    match report.worst() {
        None => Ok(()),
        Some(Severity::Recovery) => Err(Box::new(CliError::with_code(1, "the next start recovers the directory"))),
        Some(Severity::Corruption) => Err(Box::new(CliError::with_code(2, "the directory is corrupt"))),
    }
}
