//! Gives each TLS handshake the certificates that the files hold at that moment.
//!
//! Each TLS handshake hashes the certificate and key files on its own thread, and parses them again if they have
//! changed. A missing or partial file, or a key without its certificate, is logged and leaves the last valid content in
//! use. TLS sessions are not resumed, since a resumed session would keep using the replaced certificates.
//!
//! A half-written PEM file looks valid if it ends between two certificates. So for one second after such a file
//! changes, the client still trusts the previous certificate authorities. It also still presents its previous
//! certificate chain if the new one is shorter, and so may be incomplete.
//!
//! The operating system may keep its certificate authorities in a keychain, which has no files to compare. A handshake
//! reads them again if the last read was 30 seconds ago, and before it refuses a broker's certificate.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ring::digest::{Context, SHA256};
use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use crate::certificates::{self, Trust};
use crate::error::ClientError;
use crate::pem::FILE_BYTES_MAX;
use crate::secret_file::read_at_most;

/// A file that ends between two certificates is valid, but may still grow for this long after a write.
const SETTLING: Duration = Duration::from_secs(1);

/// A value that is loaded again when its files change. Only a valid value replaces it.
pub(super) struct Reloading<T> {
    paths: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, ClientError> + Send + Sync>,
    state: Mutex<State<T>>,
    /// The time after which a value without files is loaded again.
    max_age: Option<Duration>,
}

struct State<T> {
    value: Arc<T>,
    /// It is taken before `value` is loaded, so a write between the two causes another load.
    digest: Vec<u8>,
    /// The value before the last change, and the time at which that change has settled.
    previous: Option<(Arc<T>, Instant)>,
    /// The digest of the last unusable content, which is logged only once.
    refused: Vec<u8>,
    polled_at: Instant,
}

impl<T> Reloading<T> {
    pub(super) fn new(
        mut paths: Vec<PathBuf>,
        load: impl Fn() -> Result<T, ClientError> + Send + Sync + 'static,
    ) -> Result<Self, ClientError> {
        paths.dedup();
        // A second read of a pipe would block.
        if !paths.iter().all(|path| path.is_file() || path.is_dir()) {
            paths.clear();
        }
        let digest = digest_of(&paths);
        let state =
            State { value: Arc::new(load()?), digest, previous: None, refused: Vec::new(), polled_at: Instant::now() };
        Ok(Self { paths, load: Box::new(load), state: Mutex::new(state), max_age: None })
    }

    /// Follows a source that has no files to compare, such as a keychain.
    pub(super) fn polled(
        max_age: Duration,
        load: impl Fn() -> Result<T, ClientError> + Send + Sync + 'static,
    ) -> Result<Self, ClientError> {
        Ok(Self { max_age: Some(max_age), ..Self::new(Vec::new(), load)? })
    }

    pub(super) fn can_change(&self) -> bool {
        !self.paths.is_empty() || self.max_age.is_some()
    }

    fn poll(&self, state: &mut State<T>) {
        match (self.load)() {
            Ok(value) => state.value = Arc::new(value),
            Err(error) => tracing::warn!(%error, "cannot reload the certificates, so the previous ones stay in use"),
        }
        state.polled_at = Instant::now();
    }

    /// Loads a polled value before its time. Returns `None` for any other value, which is always current.
    fn refreshed(&self) -> Option<Arc<T>> {
        self.max_age?;
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        self.poll(&mut state);
        Some(Arc::clone(&state.value))
    }

    /// Returns the last valid value, and the previous one until the files have settled.
    fn current(&self) -> (Arc<T>, Option<Arc<T>>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if self.max_age.is_some_and(|age| state.polled_at.elapsed() >= age) {
            self.poll(&mut state);
        }
        let digest = digest_of(&self.paths);
        let now = Instant::now();
        state.previous = state.previous.take().filter(|(_, until)| now < *until);
        if digest != state.digest {
            match (self.load)() {
                Ok(value) => {
                    tracing::info!(files = ?self.paths, "new connections use the changed certificates");
                    let replaced = std::mem::replace(&mut state.value, Arc::new(value));
                    let previous = state.previous.take().map_or(replaced, |(earlier, _)| earlier);
                    let age = self.paths.iter().filter_map(|path| age_of(path)).min();
                    state.previous = age.and_then(|age| SETTLING.checked_sub(age)).map(|left| (previous, now + left));
                    state.digest = digest;
                }
                Err(error) if digest != state.refused => {
                    tracing::warn!(%error, "the changed certificates are unusable, so the previous ones stay in use");
                    state.refused = digest;
                }
                Err(_) => {}
            }
        }
        (Arc::clone(&state.value), state.previous.as_ref().map(|(value, _)| Arc::clone(value)))
    }
}

fn age_of(path: &Path) -> Option<Duration> {
    Some(path.metadata().ok()?.modified().ok()?.elapsed().unwrap_or_default())
}

/// Hashes the content of a file, since a rotation may keep its size and time. A folder may have hundreds of files, so
/// only their sizes and times count.
pub(super) fn digest_of(paths: &[PathBuf]) -> Vec<u8> {
    let mut digest = Context::new(&SHA256);
    for path in paths {
        if let Ok(entries) = path.read_dir() {
            for file in entries.flatten().filter_map(|entry| entry.path().metadata().ok()) {
                digest.update(format!("{} {:?}", file.len(), file.modified().ok()).as_bytes());
            }
        } else if let Ok(Some(bytes)) = read_at_most(path, FILE_BYTES_MAX) {
            digest.update(bytes.expose());
        }
    }
    digest.finish().as_ref().to_vec()
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").field("paths", &self.paths).finish_non_exhaustive()
    }
}

impl ResolvesClientCert for Reloading<CertifiedKey> {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let (own, previous) = self.current();
        // The issuers of a shorter chain may not be written yet.
        Some(previous.filter(|previous| previous.cert.len() > own.cert.len()).unwrap_or(own))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ServerCertVerifier for Reloading<Trust> {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (trust, previous) = self.current();
        let verify = |trust: Arc<Trust>| trust.verify_server_cert(own, issuers, host, ocsp, now);
        verify(trust)
            .or_else(|error| previous.or_else(|| self.refreshed()).and_then(|trust| verify(trust).ok()).ok_or(error))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        certificates::verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        certificates::verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        certificates::schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_polled_authority_counts_at_once_and_ends_after_the_maximum_age() {
        let issue = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert.der().clone();
        let old = issue();
        let new = issue();
        let host = ServerName::try_from("localhost").unwrap();
        for max_age in [Duration::ZERO, Duration::MAX] {
            let store = Arc::new(Mutex::new(Some(old.clone())));
            let source = Arc::clone(&store);
            let load = move || {
                let stored = source.lock().unwrap().clone();
                stored.map(|one| Trust::of([one])).ok_or_else(|| ClientError::config("empty"))
            };
            let trust = Reloading::polled(max_age, load).unwrap();
            let admits =
                |own: &CertificateDer<'_>| trust.verify_server_cert(own, &[], &host, &[], UnixTime::now()).is_ok();
            *store.lock().unwrap() = None;
            assert!(!admits(&new) && admits(&old));
            *store.lock().unwrap() = Some(new.clone());
            assert_eq!(admits(&old), !max_age.is_zero());
            assert!(admits(&new) && !admits(&old));
        }
    }
}
