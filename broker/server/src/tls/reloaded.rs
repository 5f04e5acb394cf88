//! Stores from files or from the configuration, and a value that is parsed from them again when they change.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use millrace_client::certificates::{JavaStore, Trust};
use millrace_client::pem::{self, CertificateDer, PemError, PrivateKeyDer};
use millrace_metadata::config::{BrokerConfig, BrokerKey, SSL_KEY_PASSWORD};
use millrace_types::Secret;
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};

/// The place of a PEM text, or of a store of Java.
#[derive(Debug, Clone)]
pub(super) struct Source {
    /// The configuration key that names the file or holds the text.
    key: &'static str,
    place: PemLocation,
    /// `None` if only PEM is read.
    java: Option<JavaStore>,
}

#[derive(Debug, Clone)]
enum PemLocation {
    File(PathBuf),
    Inline(Secret),
}

impl Source {
    pub(super) fn file(key: &'static str, path: &str) -> Self {
        Self { key, place: PemLocation::File(path.trim().into()), java: None }
    }

    /// Lets the file also be PKCS#12 or JKS, with the password in the key `password`.
    pub(super) fn or_java_store(mut self, config: &BrokerConfig, password: BrokerKey<Option<String>>) -> Self {
        if let PemLocation::File(path) = &self.place {
            let name = password.name;
            let [of_store, of_key] = [password, SSL_KEY_PASSWORD]
                .map(|key| Secret::<String>::from(config.configured(key).unwrap_or_default()));
            self.java = Some(JavaStore::new(path, name, of_store, of_key));
        }
        self
    }

    /// Returns the file that `file_key` names or the text that `inline_key` holds, or `None` if neither is set.
    pub(super) fn of(
        config: &BrokerConfig,
        file_key: BrokerKey<Option<String>>,
        inline_key: BrokerKey<Option<String>>,
    ) -> Result<Option<Self>, String> {
        let set = |key| config.configured(key).filter(|value| !value.trim().is_empty());
        match (set(file_key), set(inline_key)) {
            (Some(_), Some(_)) => Err(format!("`{file_key}` and `{inline_key}` are both set: remove one of them")),
            (Some(path), None) => Ok(Some(Self::file(file_key.name, path))),
            (None, text) => {
                Ok(text.map(|text| Self { key: inline_key.name, place: PemLocation::Inline(text.into()), java: None }))
            }
        }
    }

    /// Returns the configuration key, and the path if there is one.
    pub(super) fn name(&self) -> String {
        match &self.place {
            PemLocation::File(path) => format!("`{}` {}", self.key, path.display()),
            PemLocation::Inline(_) => format!("`{}`", self.key),
        }
    }

    fn read(&self) -> Result<Text<'_>, String> {
        let bytes = match &self.place {
            PemLocation::File(path) => match pem::read(path) {
                Ok(bytes) => bytes,
                Err(error) => {
                    let java = self.java.as_ref();
                    let bytes = java.and_then(JavaStore::read).ok_or_else(|| self.explain(error))?;
                    return Ok(Text { source: self, bytes, java });
                }
            },
            PemLocation::Inline(text) => Secret::new(text.expose().as_bytes().to_vec()),
        };
        Ok(Text { source: self, bytes, java: None })
    }

    fn explain(&self, error: PemError) -> String {
        match &self.place {
            PemLocation::File(path) => format!("`{}`: {}", self.key, error.in_file(path)),
            PemLocation::Inline(_) => format!("`{}`: {error}", self.key),
        }
    }
}

/// The content of a [`Source`] at one moment.
pub(super) struct Text<'a> {
    pub(super) source: &'a Source,
    bytes: Secret<Vec<u8>>,
    /// `None` if the bytes are PEM.
    java: Option<&'a JavaStore>,
}

impl Text<'_> {
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        match self.java {
            Some(store) => store.trusted(self.bytes.expose()).map_err(|why| format!("{}: {why}", self.source.name())),
            None => pem::certificates(self.bytes.expose()).map_err(|error| self.source.explain(error)),
        }
    }

    /// Returns the certificates of a keystore and their private key. For PEM, that is in the text `key`.
    pub(super) fn chain_and_key(
        &self,
        key: &Self,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
        if let Some(store) = self.java {
            return store.pair(self.bytes.expose()).map_err(|why| format!("{}: {why}", self.source.name()));
        }
        Ok((self.certificates()?, pem::private_key(key.bytes.expose()).map_err(|error| key.source.explain(error))?))
    }
}

/// Parses the texts of a truststore.
pub(super) fn trusted(texts: &[Text<'_>]) -> Result<Trust, String> {
    let mut trust = Trust::default();
    for text in texts {
        if let Some(at) = text.certificates()?.into_iter().position(|certificate| !trust.add(certificate)) {
            return Err(format!("{}: certificate {} is malformed: remove it", text.source.name(), at + 1));
        }
    }
    Ok(trust)
}

/// Parses the texts of the sources, which it gets in their order.
type Parse<T> = fn(&[Text<'_>]) -> Result<T, String>;

/// A keystore or a truststore. Its value is replaced only as a whole, and only by one that is valid (security S18).
#[derive(Debug)]
pub(super) struct ReloadableStore<T> {
    sources: Vec<Source>,
    parse: Parse<T>,
    value: ArcSwap<T>,
    /// A hash of the texts from which `value` was parsed.
    digest: Mutex<Vec<u8>>,
}

impl<T> ReloadableStore<T> {
    pub(super) fn load(sources: Vec<Source>, parse: Parse<T>) -> Result<Self, String> {
        let (texts, digest) = read(&sources)?;
        let value = ArcSwap::from_pointee(parse(&texts)?);
        drop(texts);
        Ok(Self { sources, parse, value, digest: Mutex::new(digest) })
    }

    pub(super) fn current(&self) -> Arc<T> {
        self.value.load_full()
    }

    /// Returns the name of the first source, for log lines.
    pub(super) fn name(&self) -> String {
        self.sources.first().map(Source::name).unwrap_or_default()
    }

    /// Reads the sources again, and returns whether the value has changed. After an error, the value stays as it was.
    pub(super) fn reread(&self) -> Result<bool, String> {
        let (texts, digest) = read(&self.sources)?;
        let mut loaded = self.digest.lock();
        if *loaded == digest {
            return Ok(false);
        }
        self.value.store(Arc::new((self.parse)(&texts)?));
        *loaded = digest;
        Ok(true)
    }
}

/// Returns the texts of `sources` and a hash of them all.
fn read(sources: &[Source]) -> Result<(Vec<Text<'_>>, Vec<u8>), String> {
    let texts: Vec<Text<'_>> = sources.iter().map(Source::read).collect::<Result<_, _>>()?;
    let mut digest = Context::new(&SHA256);
    texts.iter().for_each(|text| digest.update(text.bytes.expose()));
    Ok((texts, digest.finish().as_ref().to_vec()))
}
