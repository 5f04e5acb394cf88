//! Reads keystores and truststores in PKCS#12 and JKS.
//!
//! The content decides about the format, as in Java. Its `keytool` writes PKCS#12 even to a file that is named `.jks`.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use millrace_types::Secret;
use p12_keystore::error::Error;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};

use super::jks;
use crate::pem::{self, CertificateDer, PrivateKeyDer};

/// A file that may be a store of Java, with its passwords. A password that is not set is empty.
#[derive(Debug, Clone)]
pub struct JavaStore {
    path: PathBuf,
    /// The configuration key of `password`.
    setting: &'static str,
    password: Secret,
    key_password: Secret,
}

impl JavaStore {
    /// Describes the file at `path`. Errors name `setting` as the key of `password`.
    #[must_use]
    pub fn new(path: &Path, setting: &'static str, password: Secret, key_password: Secret) -> Self {
        Self { path: path.to_owned(), setting, password, key_password }
    }

    /// Returns the file's content, if it has one of the two formats.
    #[must_use]
    pub fn read(&self) -> Option<Secret<Vec<u8>>> {
        let mut bytes = Vec::new();
        File::open(&self.path).ok()?.take(pem::FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let bytes = Secret::new(bytes);
        let is_store = match bytes.expose().as_slice() {
            // PKCS#12 is an ASN.1 sequence that starts with the version 3.
            [0x30, length @ 0x80..=0x84, rest @ ..] => rest.get(usize::from(length - 0x80)..)?.starts_with(&[2, 1, 3]),
            other => other.starts_with(&jks::MAGIC),
        };
        is_store.then_some(bytes)
    }

    /// Returns the chain of the first private key, and that key.
    ///
    /// # Errors
    /// A password is wrong, or the file is malformed or has no such entry.
    pub fn pair(&self, file: &[u8]) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
        const NO_KEY: &str = "it has no private key with a certificate: name the keystore, not the truststore";
        let private = |der: &[u8]| PrivateKeyDer::Pkcs8(der.to_vec().into());
        if file.starts_with(&jks::MAGIC) {
            let first = self.jks(file)?.into_iter().find_map(|one| Some((one.encrypted_key?, one.certificates)));
            let (key, chain) = first.ok_or(NO_KEY)?;
            let key = [&self.key_password, &self.password].into_iter().find_map(|one| jks::decrypt(key, one.expose()));
            let key = key.ok_or("cannot decrypt its key: set `ssl.key.password` to its password")?;
            return Ok((chain.into_iter().map(certificate).collect(), private(key.expose())));
        }
        let store = KeyStore::from_pkcs12(file, self.password.expose(), Pkcs12ImportPolicy::Strict);
        let store = store.map_err(|error| self.explain(&error))?;
        let (_, own) = store.private_key_chain().ok_or(NO_KEY)?;
        Ok((own.certs().iter().map(|one| certificate(one.as_der())).collect(), private(own.key().as_der())))
    }

    /// Returns the trusted certificates. As in Java, these include the certificate of a key, but not its issuers.
    ///
    /// # Errors
    /// A password is wrong, or the file is malformed or has no such entry.
    pub fn trusted(&self, file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
        let trusted: Vec<_> = if file.starts_with(&jks::MAGIC) {
            self.jks(file)?.iter().filter_map(|entry| entry.certificates.first().copied()).map(certificate).collect()
        } else {
            let all = Pkcs12Archive::from_pkcs12(file, self.password.expose()).map_err(|error| self.explain(&error))?;
            // OpenSSL marks no certificate as trusted, so all count in a file without keys.
            let bags = all.certs.iter().filter(|bag| bag.trusted || bag.local_key_id.is_some() || all.keys.is_empty());
            bags.map(|bag| certificate(bag.cert.as_der())).collect()
        };
        if trusted.is_empty() {
            return Err("it has no certificate: add the CA with `keytool -importcert`".to_owned());
        }
        Ok(trusted)
    }

    /// JKS does not encrypt its certificates, so a truststore needs no password.
    fn jks<'a>(&self, file: &'a [u8]) -> Result<Vec<jks::Entry<'a>>, String> {
        let entries = jks::entries(file).ok_or_else(|| self.unreadable("it is malformed", false))?;
        let password = self.password.expose();
        if password.is_empty() || jks::has_password(file, password) { Ok(entries) } else { Err(self.wrong_password()) }
    }

    fn explain(&self, error: &Error) -> String {
        match error {
            Error::MacError(_) => self.wrong_password(),
            other => self.unreadable(&other.to_string(), true),
        }
    }

    fn wrong_password(&self) -> String {
        format!("the password is wrong or missing, or the file is corrupt: check `{}`", self.setting)
    }

    fn unreadable(&self, reason: &str, is_pkcs12: bool) -> String {
        let command = pem::store_conversion(&self.path, "store", is_pkcs12);
        format!("cannot decode it ({reason}); convert it to PEM with {command}, and use the result in its place")
    }
}

fn certificate(der: &[u8]) -> CertificateDer<'static> {
    der.to_vec().into()
}
