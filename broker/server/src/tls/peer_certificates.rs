//! The keystore and the truststore that an operator supplies for TLS between brokers. They follow their files.

use std::sync::Arc;

use millrace_client::certificates::Trust;
use millrace_cluster::concern::Restart;
use millrace_cluster::trust::CertifiedName;
use millrace_metadata::config::{
    BrokerConfig, BrokerKey, PEER_SSL_KEY_LOCATION, PEER_SSL_KEYSTORE_LOCATION, PEER_SSL_TRUSTSTORE_LOCATION,
    SSL_CERTIFICATE_EXPIRY_WARNING_MS,
};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;

use super::certificate::warn_of_unmarked_roots;
use super::expiry::{Expiry, report_reload};
use super::keystore::pair;
use super::reloaded::{ReloadableStore, Source, Text, trusted};
use crate::clock::Clock;
use crate::error::StartError;
use crate::file_watcher::{FileWatcher, Reloadable};

/// The value of the label `listener` in metrics and log lines. The names of client listeners are in upper case.
const LISTENER: &str = "peer";

/// The files of `peer.ssl.keystore.location` and `peer.ssl.truststore.location`.
#[derive(Debug)]
pub(crate) struct PeerCertificates {
    keystore: ReloadableStore<CertifiedKey>,
    truststore: Option<ReloadableStore<Trust>>,
    expiry: Mutex<Expiry>,
    file_watcher: FileWatcher,
}

impl PeerCertificates {
    /// Reads the files. Returns `None` if no keystore is configured.
    ///
    /// # Errors
    /// Names the file that cannot be used.
    pub(crate) fn load(config: &BrokerConfig) -> Result<Option<Arc<Self>>, StartError> {
        let source = |key: BrokerKey<Option<String>>| {
            config.configured(key).filter(|path| !path.trim().is_empty()).map(|path| Source::file(key.name, path))
        };
        let Some(chain) = source(PEER_SSL_KEYSTORE_LOCATION) else { return Ok(None) };
        let refused = |reason| StartError::ConfigSyntax { location: "TLS between brokers".to_owned(), reason };
        let keystore =
            ReloadableStore::load(std::iter::once(chain).chain(source(PEER_SSL_KEY_LOCATION)).collect(), own_pair);
        let truststore = source(PEER_SSL_TRUSTSTORE_LOCATION).map(|file| ReloadableStore::load(vec![file], trusted));
        // Brokers without truststores show each other the derived certificates.
        let restart = if truststore.is_some() { Restart::LosesPeers } else { Restart::Risky };
        Ok(Some(Arc::new(Self {
            keystore: keystore.map_err(refused)?,
            truststore: truststore.transpose().map_err(refused)?,
            expiry: Mutex::new(Expiry::new(config.get(SSL_CERTIFICATE_EXPIRY_WARNING_MS), restart)),
            file_watcher: FileWatcher::default(),
        })))
    }

    /// Returns this broker's certificate with its key. The result is the same allocation until the files change.
    pub(crate) fn keystore(&self) -> Arc<CertifiedKey> {
        self.keystore.current()
    }

    /// Returns the trusted CAs, if a truststore is configured. The result is the same allocation until it changes.
    pub(crate) fn truststore(&self) -> Option<Arc<Trust>> {
        self.truststore.as_ref().map(ReloadableStore::current)
    }

    /// Reports the expiry of the certificates, and starts the thread that rereads the files.
    pub(crate) fn follow(self: &Arc<Self>) {
        if self.file_watcher.start("certificates", Arc::<Self>::downgrade(self)) {
            self.report(false, &[]);
        }
    }

    fn report(&self, has_changed: bool, errors: &[String]) {
        report_reload(LISTENER, errors, Restart::Fails);
        let now = Clock::start().now().wall;
        let mut expiry = self.expiry.lock();
        if expiry.begin_report(now, has_changed) {
            expiry.report(now, LISTENER, "keystore", &self.keystore().cert);
            if let Some(trusted) = self.truststore() {
                expiry.report(now, LISTENER, "truststore", trusted.certificates());
                warn_of_unmarked_roots(LISTENER, trusted.certificates());
            }
        }
    }
}

impl Reloadable for PeerCertificates {
    /// Rereads each store on its own, so that a broken keystore does not delay the removal of a CA.
    fn reread(&self) -> Result<(), String> {
        let results = [self.keystore.reread(), self.truststore.as_ref().map_or(Ok(false), ReloadableStore::reread)];
        let has_changed = results.contains(&Ok(true));
        if has_changed {
            tracing::info!("the certificates for TLS between brokers have changed");
        }
        let errors: Vec<String> = results.into_iter().filter_map(Result::err).collect();
        self.report(has_changed, &errors);
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }

    fn warn(&self, reason: &str) {
        tracing::warn!(reason, "cannot use a changed peer certificate file: its previous content stays in use");
    }
}

/// Returns the broker that `certificate` names; `None` for any other certificate, such as a client's.
pub(crate) fn broker_in(certificate: &CertificateDer<'_>) -> Option<CertifiedName> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let names = parsed.subject_alternative_name().ok()??;
    CertifiedName::among(names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    }))
}

fn own_pair(texts: &[Text<'_>]) -> Result<CertifiedKey, String> {
    let own = pair(texts)?;
    if own.cert.first().and_then(broker_in).is_none() {
        let file = texts.first().map(|text| text.source.name()).unwrap_or_default();
        return Err(format!(
            "{file}: the certificate names no broker. It needs one URI as an alternative name, which OpenSSL adds with \
             `subjectAltName=URI:urn:millrace:broker:ID`, where ID is `node.id`, or * for any broker"
        ));
    }
    Ok(own)
}
