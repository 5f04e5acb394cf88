//! Reads and checks the file of a history.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::time::Duration;

use millrace_driver::error::BenchError;

use super::check::{self, Findings};
use super::event;

pub(super) fn findings(file: &Path, stale: Duration) -> Result<Findings, BenchError> {
    Ok(check::check(&events(file)?, u64::try_from(stale.as_nanos()).unwrap_or(u64::MAX)))
}

pub(super) fn events(file: &Path) -> Result<Vec<event::Event>, BenchError> {
    let failed = |source| BenchError::Io { address: file.display().to_string(), operation: "read the history", source };
    event::read(BufReader::new(File::open(file).map_err(failed)?)).map_err(failed)
}
