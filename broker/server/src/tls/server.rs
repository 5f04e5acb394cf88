//! The TLS settings of one listener, which follow its files (security S18).

use std::sync::Arc;

use arc_swap::ArcSwap;
use millrace_cluster::concern::Restart;
use millrace_metadata::config::{BrokerConfig, SSL_CERTIFICATE_EXPIRY_WARNING_MS, SSL_PRINCIPAL_MAPPING_RULES};
use millrace_types::{Principal, SecurityProtocol};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::{ConfigBuilder, ServerConfig, WantsVerifier};

use super::certificate::warn_of_unmarked_roots;
use super::client_check::{ClientCheck, load_trust};
use super::expiry::{Expiry, report_reload};
use super::keystore::Keystores;
use super::mapping::{NoPrincipal, Rules};
use super::options::{self, ClientAuth};
use crate::clock::Clock;
use crate::error::StartError;
use crate::file_watcher::{FileWatcher, Reloadable};

/// The TLS settings of one listener.
#[derive(Debug)]
pub struct ServerTls {
    listener: String,
    builder: ConfigBuilder<ServerConfig, WantsVerifier>,
    keystores: Arc<Keystores>,
    /// `None` if clients are not asked for a certificate.
    check: Option<ClientCheck>,
    /// The configuration for the next handshake. It is built again when the truststore changes.
    current: ArcSwap<ServerConfig>,
    /// The configured versions and cipher suites that the broker does not have.
    ignored: Vec<String>,
    expiry: Mutex<Expiry>,
    file_watcher: FileWatcher,
}

impl ServerTls {
    /// Reads the keys and the files of the listener `listener`.
    ///
    /// # Errors
    /// Names the key or the file that cannot be used.
    pub(crate) fn load(
        broker: &BrokerConfig,
        listener: &str,
        protocol: SecurityProtocol,
    ) -> Result<Arc<Self>, StartError> {
        let refused = |reason| StartError::ConfigSyntax { location: format!("listener {listener}"), reason };
        Self::new(broker, listener, protocol).map(Arc::new).map_err(refused)
    }

    fn new(broker: &BrokerConfig, listener: &str, protocol: SecurityProtocol) -> Result<Self, String> {
        let config = broker.of_listener(listener);
        let mut ignored = Vec::new();
        let builder = options::builder(&config, &mut ignored)?;
        let keystores = Arc::new(Keystores::load(&config)?);
        let check = match ClientAuth::of(broker, listener, protocol)? {
            ClientAuth::None => None,
            auth => {
                let rules = || Rules::parse(&config.get(SSL_PRINCIPAL_MAPPING_RULES)).map(Arc::new);
                let rules = (!protocol.has_sasl())
                    .then(rules)
                    .transpose()
                    .map_err(|why| format!("`{SSL_PRINCIPAL_MAPPING_RULES}`: {why}"))?;
                let trust = Arc::new(load_trust(&config)?);
                Some(ClientCheck { trust, is_required: auth == ClientAuth::Required, rules, hints: Vec::new() })
            }
        };
        Ok(Self {
            listener: listener.to_owned(),
            current: ArcSwap::new(build(&builder, &keystores, check.as_ref().map(ClientCheck::with_hints))),
            builder,
            keystores,
            check,
            ignored,
            expiry: Mutex::new(Expiry::new(config.get(SSL_CERTIFICATE_EXPIRY_WARNING_MS), Restart::Risky)),
            file_watcher: FileWatcher::default(),
        })
    }

    /// Returns the configuration for one handshake. The next handshake must ask again, since the files may change.
    pub fn current(&self) -> Arc<ServerConfig> {
        self.current.load_full()
    }

    /// Whether a client without a certificate is refused.
    pub(crate) fn needs_client_certificate(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_required)
    }

    /// Returns the principal of a client that has shown `chain` in a successful handshake.
    ///
    /// A client without a certificate is anonymous. So is every client of a SASL listener, until it logs in.
    pub fn principal(&self, chain: &[CertificateDer<'_>]) -> Result<Principal, NoPrincipal> {
        match (&self.check, chain.first()) {
            (Some(check), Some(own)) => check.principal(own),
            _ => Ok(Principal::anonymous()),
        }
    }

    /// Reports the expiry of the certificates, and starts the thread that rereads the files. Logging and metrics must
    /// be set up before this call.
    pub fn follow(self: &Arc<Self>) {
        if self.file_watcher.start("certificates", Arc::<Self>::downgrade(self)) {
            if !self.ignored.is_empty() {
                let listener = &self.listener;
                let names = self.ignored.join(", ");
                tracing::warn!(
                    listener,
                    names,
                    "these TLS versions or cipher suites are not supported, and are left out"
                );
            }
            self.report(false, &[]);
        }
    }

    /// Updates the metrics, and logs certificates that expire soon if that is due.
    fn report(&self, has_changed: bool, errors: &[String]) {
        report_reload(&self.listener, errors, Restart::Fails);
        let now = Clock::start().now().wall;
        let mut expiry = self.expiry.lock();
        if expiry.begin_report(now, has_changed) {
            let own: Vec<_> = self.keystores.0.iter().flat_map(|keystore| keystore.current().cert.clone()).collect();
            expiry.report(now, &self.listener, "keystore", &own);
            if let Some(check) = &self.check {
                let trusted = check.trust.current();
                expiry.report(now, &self.listener, "truststore", trusted.certificates());
                warn_of_unmarked_roots(&self.listener, trusted.certificates());
            }
        }
    }
}

impl Reloadable for ServerTls {
    /// Rereads each store on its own, so that a broken keystore does not delay the removal of a CA.
    fn reread(&self) -> Result<(), String> {
        let mut results: Vec<_> =
            self.keystores.0.iter().map(|keystore| (keystore.name(), keystore.reread())).collect();
        if let Some(check) = &self.check {
            let result = check.trust.reread();
            if result == Ok(true) {
                self.current.store(build(&self.builder, &self.keystores, Some(check.with_hints())));
            }
            results.push((check.trust.name(), result));
        }
        let mut has_changed = false;
        let mut errors = Vec::new();
        for (store, result) in results {
            match result {
                Ok(false) => {}
                Ok(true) => {
                    has_changed = true;
                    tracing::info!(listener = self.listener, store, "new connections use the changed certificates");
                }
                Err(error) => errors.push(error),
            }
        }
        self.report(has_changed, &errors);
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }

    fn warn(&self, reason: &str) {
        let listener = &self.listener;
        tracing::warn!(listener, reason, "cannot use a changed certificate file: its previous content stays in use");
    }
}

fn build(
    builder: &ConfigBuilder<ServerConfig, WantsVerifier>,
    keystores: &Arc<Keystores>,
    check: Option<ClientCheck>,
) -> Arc<ServerConfig> {
    let builder = match check {
        Some(check) => builder.clone().with_client_cert_verifier(Arc::new(check)),
        None => builder.clone().with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::clone(keystores) as _);
    // A resumed session skips the check of the client's certificate, so it would outlive a removed CA (security S21).
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.enable_secret_extraction = true;
    Arc::new(config)
}
