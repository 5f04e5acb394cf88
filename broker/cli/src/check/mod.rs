//! `millrace check`: checks a data directory without modifying it, and reports what the next start would recover.
//!
//! A check is a repair whose changes stay in memory. So `millrace repair` does what the check has found necessary.

mod directory;
mod journals;
mod logs;
pub(crate) mod repair;
mod report;
mod topics;

use std::path::{Path, PathBuf};

use clap::Args;
use millrace_metadata::config::LOG_DIR;
use millrace_server::config::{self, Config, Flags};
use millrace_server::error::StartError;
use millrace_storage::{DataDirError, LockedDir, Severity};

use super::CliResult;
use super::connect::print;
use super::error::CliError;

/// Exit code for a directory that could not be checked.
const EXIT_UNCHECKED: u8 = 3;

/// The reason why a check or a repair cannot go on.
type Failure = Box<dyn std::error::Error + Send + Sync>;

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

fn load(directory: Option<&Path>) -> Result<Config, StartError> {
    let root = directory.map(|dir| ("DIRECTORY", LOG_DIR.name.to_owned(), dir.display().to_string()));
    Config::load(&Flags { config: None, values: root.into_iter().collect() }, config::variables())
}

fn unchecked(error: DataDirError) -> CliError {
    CliError::with_code(EXIT_UNCHECKED, error.to_string())
}

/// Checks the directory and prints the findings.
///
/// # Errors
/// The check found a problem, or could not run. The exit code gives the kind of problem.
pub(super) fn run(args: &CheckArgs) -> CliResult {
    let config = load(args.directory.as_deref())?;
    let (report, _) = directory::check(&config, &LockedDir::inspect(&config.data_dir).map_err(unchecked)?);
    print(args.json, &report.json(), || report.text())?;
    match report.worst() {
        None => Ok(()),
        Some(Severity::Recovery) => Err(Box::new(CliError::with_code(1, "the next start recovers the directory"))),
        Some(Severity::Corruption) => Err(Box::new(CliError::with_code(2, "the directory is corrupt"))),
    }
}
