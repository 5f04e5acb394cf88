//! The settings of `--client-config`, which apply to every connection of the process.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_client::core::login::Credentials;
use millrace_client::{ClientConfig, Sasl, Secured, Security, Tls};

use crate::error::BenchError;

/// The time limit for reaching the cluster with new settings.
const TIMEOUT: Duration = Duration::from_secs(5);

static SETTINGS: OnceLock<Settings> = OnceLock::new();

/// TLS and the login, in the forms that the client library and the raw client need.
#[derive(Debug, Default)]
pub struct Settings {
    library: Security,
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
        let library = Security::from_file(file)?;
        let tls = library.tls().map(Tls::rustls_config).transpose()?;
        let credentials = library.sasl().map(Sasl::read_credentials).transpose()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| BenchError::Options(format!("cannot start a runtime: {error}")))?;
        runtime.block_on(library.secure(ClientConfig::new(bootstrap)).connect_within(TIMEOUT))?;
        Ok(Self { library, tls, credentials })
    }
}

/// Makes the properties in `file` the settings of the process. Call it before the first connection.
pub fn configure(file: &Path, bootstrap: &str) -> Result<(), BenchError> {
    let late = |_| BenchError::Options("the security settings are already in use".to_owned());
    SETTINGS.set(Settings::read(file, bootstrap)?).map_err(late)
}

/// Returns the settings, which are plaintext without `--client-config`.
pub fn settings() -> &'static Settings {
    SETTINGS.get_or_init(Settings::default)
}

/// Adds the settings to a configuration of the client library.
pub fn secure<C>(config: C) -> Secured<C> {
    settings().library.secure(config)
}
