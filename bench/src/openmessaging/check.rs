//! `openmessaging-check`, which loads workload files without a cluster.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use millrace_driver::error::BenchError;

use super::file::WorkloadFile;
use super::options::check_size;

/// Settings of `openmessaging-check`.
#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Workload files, or directories with files that end in `.yaml` or `.yml`.
    #[arg(required = true)]
    pub(super) paths: Vec<PathBuf>,
}

/// Prints a line for each file, and fails unless all of them load.
pub(crate) fn check(options: &Check) -> Result<(), BenchError> {
    let mut all = 0;
    let mut loaded = 0;
    let mut large = 0;
    for given in &options.paths {
        let unlisted = |source| BenchError::Io { address: given.display().to_string(), operation: "list", source };
        for path in files(given).map_err(unlisted)? {
            all += 1;
            match WorkloadFile::load(&path) {
                Ok(file) => {
                    let note = check_size(&file).err().map(|note| format!("; {note}"));
                    loaded += 1;
                    large += u32::from(note.is_some());
                    let clients = format!("producers {}, consumers {}", file.producers(), file.consumers());
                    println!("ok {}: topics {}, {clients}{}", file.path, file.topics, note.unwrap_or_default());
                }
                Err(problem) => println!("INVALID {}: {problem}", path.display()),
            }
        }
    }
    println!("{loaded} of {all} workloads load; {large} of them must be scaled down to run");
    if loaded == all { Ok(()) } else { Err(BenchError::Options(format!("invalid workloads: {}", all - loaded))) }
}

fn files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = path.read_dir()?.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "yaml" || extension == "yml"));
    files.sort();
    if files.is_empty() { Err(io::Error::other("no file ends in .yaml or .yml")) } else { Ok(files) }
}
