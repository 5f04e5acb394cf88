//! Reports the certificates with which the broker calls issuers of tokens, the remote store and an adopted cluster.
//!
//! Each handshake reads these files itself. But handshakes can be hours apart, so the reports need their own reads.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use millrace_client::properties::Properties;
use millrace_client::{Security, Tls};
use millrace_cluster::Directory;
use millrace_cluster::concern::Restart;
use millrace_metadata::config::{
    BrokerConfig, REMOTE_STORE_TRUSTSTORE_LOCATION, SASL_OAUTHBEARER_JWKS_ENDPOINT_URL,
    SASL_OAUTHBEARER_JWKS_TRUSTSTORE_LOCATION, SSL_CERTIFICATE_EXPIRY_WARNING_MS,
};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;

use crate::clock::Clock;
use crate::config::Config;
use crate::file_watcher::{FileWatcher, Reloadable};
use crate::metrics::tls::TLS_CERTIFICATE_EXPIRY;
use crate::state::ServerState;
use crate::tls::expiry::{Expiry, report_reload};

/// How often a broker without such certificates checks whether it has got a link.
const LINK_INTERVAL: Duration = Duration::from_secs(2);

/// A larger truststore is a bundle of public CAs. Some of those have always expired, so only the last one counts.
const OWN_AUTHORITIES_MAX: usize = 32;

const STORES: [&str; 2] = ["keystore", "truststore"];

struct Outgoing {
    truststores: Vec<Mutex<Watched>>,
    /// The certificates of the link, and the time of the file of credentials that names them.
    adoption: Mutex<(Watched, Option<SystemTime>)>,
    credentials: PathBuf,
    is_named: bool,
    directory: Arc<Directory>,
    file_watcher: FileWatcher,
}

/// The certificates for one server.
struct Watched {
    /// The value of the label `listener`.
    name: String,
    tls: Tls,
    digest: Vec<u8>,
    /// The last usable content of each of [`STORES`].
    stores: [Vec<CertificateDer<'static>>; 2],
    errors: Vec<String>,
    expiry: Expiry,
}

/// Starts the reports. They get a thread as soon as there is a file to read.
pub(super) fn start(shared: &ServerState, config: &Config) {
    let broker = &config.broker;
    let truststore = |name: String, path: Option<&str>| {
        let tls = Tls::new().ca_file(path.filter(|path| !path.is_empty())?);
        Some(Mutex::new(Watched::new(name, tls, broker)))
    };
    let issuers = crate::oauth::listeners_with_tokens(config).into_iter().filter_map(|(name, own)| {
        own.configured(SASL_OAUTHBEARER_JWKS_ENDPOINT_URL).filter(|url| url.starts_with("https:"))?;
        truststore(format!("jwks:{name}"), own.configured(SASL_OAUTHBEARER_JWKS_TRUSTSTORE_LOCATION))
    });
    let store = truststore("remote-store".to_owned(), broker.configured(REMOTE_STORE_TRUSTSTORE_LOCATION));
    let (credentials, is_named) = shared.source_credentials();
    let outgoing = Arc::new(Outgoing {
        truststores: issuers.chain(store).collect(),
        adoption: Mutex::new((Watched::new("adoption".to_owned(), Tls::new(), broker), None)),
        credentials,
        is_named,
        directory: Arc::clone(&shared.node.directory),
        file_watcher: FileWatcher::default(),
    });
    actix_rt::spawn(async move {
        while outgoing.truststores.is_empty() && !outgoing.adopts() {
            tokio::time::sleep(LINK_INTERVAL).await;
        }
        outgoing.file_watcher.start("certificates", Arc::<Outgoing>::downgrade(&outgoing));
        // The thread ends when this task is dropped.
        std::future::pending::<()>().await;
    });
}

impl Outgoing {
    fn adopts(&self) -> bool {
        self.is_named || self.directory.image().link().is_some()
    }

    /// The link itself reports a file of credentials that it cannot use.
    fn link_tls(&self) -> Option<Tls> {
        Security::try_from(&Properties::read(&self.credentials).ok()?).ok()?.tls().cloned()
    }
}

impl Reloadable for Outgoing {
    fn reread(&self) -> Result<(), String> {
        let mut errors: Vec<String> = self.truststores.iter().flat_map(|it| it.lock().report(Restart::Fails)).collect();
        let file = self.credentials.metadata().ok().filter(|file| file.is_file() && self.adopts());
        let modified = file.and_then(|file| file.modified().ok());
        let (link, seen) = &mut *self.adoption.lock();
        if std::mem::replace(seen, modified) != modified {
            link.tls = modified.and_then(|_| self.link_tls()).unwrap_or_default();
            link.digest.clear();
        }
        errors.extend(link.report(Restart::Risky));
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }

    fn warn(&self, reason: &str) {
        tracing::warn!(reason, "cannot use a certificate file for outgoing connections");
    }
}

impl Watched {
    fn new(name: String, tls: Tls, config: &BrokerConfig) -> Self {
        let expiry = Expiry::new(config.get(SSL_CERTIFICATE_EXPIRY_WARNING_MS), Restart::Risky);
        Self { name, tls, digest: Vec::new(), stores: Default::default(), errors: Vec::new(), expiry }
    }

    /// Returns the errors of the files. `restart` is their meaning for a stop.
    fn report(&mut self, restart: Restart) -> Vec<String> {
        let now = Clock::start().now().wall;
        let changed = self.tls.changed_stores(&mut self.digest);
        let is_due = self.expiry.begin_report(now, changed.is_some());
        if let Some(results) = changed {
            self.errors.clear();
            for (at, result) in results.into_iter().enumerate() {
                match result {
                    Ok(certificates) => self.replace(at, certificates),
                    Err(error) => self.errors.push(error.to_string()),
                }
            }
            report_reload(&self.name, &self.errors, restart);
        }
        if is_due {
            for (store, certificates) in STORES.into_iter().zip(&self.stores) {
                self.expiry.report(now, &self.name, store, certificates);
            }
        }
        self.errors.clone()
    }

    fn replace(&mut self, at: usize, mut certificates: Vec<CertificateDer<'static>>) {
        if certificates.len() > OWN_AUTHORITIES_MAX {
            certificates = certificates.into_iter().max_by_key(crate::tls::certificate::expiry).into_iter().collect();
        }
        if certificates.is_empty() && !self.stores[at].is_empty() {
            // The recorder cannot drop a series, and no alert fires for this value.
            metrics::gauge!(TLS_CERTIFICATE_EXPIRY, "listener" => self.name.clone(), "store" => STORES[at])
                .set(f64::NAN);
        }
        self.stores[at] = certificates;
    }
}
