//! The settings of `--client-config`, which apply to every new connection of the process.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millrace_client::core::login::Credentials;
use millrace_client::{ClientConfig, Properties, Sasl, Secured, Security, Tls};

use crate::error::BenchError;

/// The time limit for reaching the cluster with new settings.
const TIMEOUT: Duration = Duration::from_secs(5);

static SETTINGS: Mutex<Option<Arc<Settings>>> = Mutex::new(None);

/// TLS and the login, in the forms that the client library and the raw client need.
#[derive(Debug, Default)]
pub struct Settings {
    library: Security,
    /// The file of these settings, for child processes.
    pub file: Option<PathBuf>,
    /// The configuration of TLS, if the connections use it.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// The login, if the connections need one.
    pub credentials: Option<Credentials>,
}

impl Settings {
    /// Reads the properties in `file`, and tries them at `bootstrap`.
    ///
    /// The trial uses the client library, because that explains a failure better than the raw client does.
    pub fn read(file: &Path, bootstrap: &str) -> Result<Self, BenchError> {
        let properties = Properties::read(file)?;
        for warning in properties.warnings() {
            eprintln!("warning: {warning}");
        }
        let library = Security::try_from(&properties)?;
        let tls = library.tls().map(Tls::rustls_config).transpose()?;
        let credentials = library.sasl().map(Sasl::read_credentials).transpose()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| BenchError::Options(format!("cannot start a runtime: {error}")))?;
        runtime.block_on(library.secure(ClientConfig::new(bootstrap)).connect_within(TIMEOUT))?;
        Ok(Self { library, file: Some(file.to_owned()), tls, credentials })
    }
}

/// Makes the properties in `file` the settings of all later connections.
pub fn configure(file: &Path, bootstrap: &str) -> Result<(), BenchError> {
    select(Some(file), bootstrap)
}

/// Like [`configure`], but returns to plaintext without a file. So one cluster never gets the login of another.
pub fn select(file: Option<&Path>, bootstrap: &str) -> Result<(), BenchError> {
    let settings = file.map(|file| Settings::read(file, bootstrap)).transpose()?;
    *SETTINGS.lock().unwrap_or_else(PoisonError::into_inner) = settings.map(Arc::new);
    Ok(())
}

/// Returns the settings, which are plaintext without `--client-config`.
pub fn settings() -> Arc<Settings> {
    SETTINGS.lock().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_default()
}

/// Adds the settings to a configuration of the client library.
pub fn secure<C>(config: C) -> Secured<C> {
    settings().library.secure(config)
}
