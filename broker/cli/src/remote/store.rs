//! Opens a store from flags, and finds the backups in it.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use millrace_services::backup::{Backup, backups_of};
use millrace_stores::{Credentials, Store, StoreOptions};
use millrace_tier::restore::{Archive, RestoreError};
use millrace_tier::{Backoff, Failure, Outcome, Request};

use crate::error::CliError;
use crate::exit_code::{EXIT_REFUSED, EXIT_UNREACHABLE};

/// How often a call is repeated while the store is unavailable.
const RETRIES: usize = 4;

/// The flags that go with the URL of a store.
#[derive(Debug, Args)]
pub(crate) struct StoreFlags {
    /// The address of the store's service, as `remote.store.endpoint`.
    #[arg(long, value_name = "URL", help_heading = "Store")]
    endpoint: Option<String>,
    /// The region of the bucket, as `remote.store.region`.
    #[arg(long, help_heading = "Store")]
    region: Option<String>,
    /// The source of the credentials, as `remote.credentials`.
    #[arg(long, default_value = "static", value_parser = ["static", "web-identity", "instance"])]
    #[arg(help_heading = "Store")]
    credentials: String,
    /// The file with static credentials, as `remote.credentials.file`.
    #[arg(long, value_name = "FILE", help_heading = "Store")]
    credentials_file: Option<PathBuf>,
    /// The certificates that the store's must lead to, as `remote.store.truststore.location`.
    #[arg(long, value_name = "FILE", help_heading = "Store")]
    truststore: Option<PathBuf>,
}

/// A store whose calls are repeated for a short time.
pub(crate) struct Patient(Arc<dyn Store>);

impl Store for Patient {
    fn call(&self, request: &Request) -> Outcome {
        let mut backoff = Backoff::default();
        for _ in 0..RETRIES {
            match self.0.call(request) {
                Err(error) if error.failure == Failure::Unavailable => std::thread::sleep(backoff.pause()),
                outcome => return outcome,
            }
        }
        self.0.call(request)
    }
}

impl StoreFlags {
    pub(crate) fn open(&self, url: &str) -> Result<Patient, CliError> {
        let credentials = Credentials::named(&self.credentials, self.credentials_file.clone());
        let options = StoreOptions {
            credentials: credentials.ok_or_else(|| CliError::new("--credentials names no source"))?,
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            truststore: self.truststore.clone(),
            ..StoreOptions::new(url)
        };
        millrace_stores::open(&options).map(Patient).map_err(|error| CliError::new(error.to_string()))
    }
}

impl From<RestoreError> for CliError {
    fn from(error: RestoreError) -> Self {
        let is_down = matches!(&error, RestoreError::Store(cause) if cause.failure == Failure::Unavailable);
        Self::with_code(if is_down { EXIT_UNREACHABLE } else { EXIT_REFUSED }, error.to_string())
    }
}

/// The paths of the backups in the folder of a cluster, the newest last.
pub(crate) fn backups(archive: Archive<'_>, cluster: &str) -> Result<Vec<String>, RestoreError> {
    Ok(archive.list(&backups_of(cluster))?.into_iter().map(|object| object.path).collect())
}

pub(crate) fn read_backup(archive: Archive<'_>, path: &str) -> Result<Backup, RestoreError> {
    Backup::decode(&archive.get(path, None)?).map_err(|error| RestoreError::Corrupt(path.to_owned(), error))
}

/// The partition that a name in a topic's folder stands for.
pub(crate) fn partition_of(name: &str) -> Option<i32> {
    name.strip_suffix('/')?.parse().ok().filter(|number| *number >= 0 && name == format!("{number}/"))
}
