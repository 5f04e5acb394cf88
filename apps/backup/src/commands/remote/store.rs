//! Opens a store from flags, and gives its errors their exit codes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use millrace_cli::connect::key_value;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_REFUSED;
use millrace_metadata::config::{
    BrokerConfig, REMOTE_CREDENTIALS, REMOTE_CREDENTIALS_FILE, REMOTE_STORE_ENDPOINT, REMOTE_STORE_REGION,
    REMOTE_STORE_TRUSTSTORE_LOCATION, STORE_KEYS,
};
use millrace_stores::{RemoteStore, StoreOptions};
use millrace_types::Timestamp;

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
    /// Any other broker key of the store, such as remote.store.encryption=aws:kms. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value, help_heading = "Store")]
    set: Vec<(String, String)>,
}

impl StoreFlags {
    /// Opens the store as a broker would. A command has no core that repeats its calls, so the store retries for longer.
    pub(crate) fn open(&self, url: &str) -> Result<Arc<dyn RemoteStore>, CliError> {
        if let Some((name, _)) = self.set.iter().find(|(name, _)| STORE_KEYS.iter().all(|key| key.name != name)) {
            return Err(CliError::new(format!(
                "--set {name}: this command's --set takes only keys of the remote store"
            )));
        }
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let flags = [
            (REMOTE_CREDENTIALS.name, Some(self.credentials.clone())),
            (REMOTE_CREDENTIALS_FILE.name, path(&self.credentials_file)),
            (REMOTE_STORE_ENDPOINT.name, self.endpoint.clone()),
            (REMOTE_STORE_REGION.name, self.region.clone()),
            (REMOTE_STORE_TRUSTSTORE_LOCATION.name, path(&self.truststore)),
        ];
        let flags = flags.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
        let values: BTreeMap<String, String> = flags.chain(self.set.clone()).collect();
        let config = BrokerConfig::new(values).map_err(|error| CliError::new(error.to_string()))?;
        let options = StoreOptions::with(url.to_owned(), &config);
        let options = StoreOptions { retry_timeout: options.timeout, ..options };
        millrace_stores::open(&options).map_err(|error| CliError::new(error.to_string()))
    }
}

/// Gives an error of a backup or a restore its exit code.
pub(crate) fn failure(error: impl Into<millrace_backup::Error>) -> CliError {
    match error.into() {
        millrace_backup::Error::Archive(error) => error.into(),
        millrace_backup::Error::Missing(text) => CliError::missing(text),
        error => CliError::with_code(EXIT_REFUSED, error.to_string()),
    }
}

/// The time of a backup, a point or a record.
pub(crate) fn time(millis: Timestamp) -> String {
    jiff::Timestamp::from_millisecond(millis).map_or_else(|_| millis.to_string(), |time| format!("{time:.0}"))
}
