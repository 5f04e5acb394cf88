//! The settings of a store.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use millrace_client::ClientError;
use millrace_metadata::config::{
    BrokerConfig, BrokerKey, REMOTE_CREDENTIALS, REMOTE_CREDENTIALS_FILE, REMOTE_CREDENTIALS_PROFILE,
    REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND, REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND,
    REMOTE_STORE_ADDRESSING, REMOTE_STORE_CHECKSUM, REMOTE_STORE_ENCRYPTION, REMOTE_STORE_ENCRYPTION_KEY_ID,
    REMOTE_STORE_ENDPOINT, REMOTE_STORE_PROXY, REMOTE_STORE_REGION, REMOTE_STORE_TIMEOUT_MS,
    REMOTE_STORE_TRUSTSTORE_LOCATION, REMOTE_STORE_URL,
};
use millrace_types::Secret;
use thiserror::Error;

/// The place of a store, and the way to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreOptions {
    /// `remote.store.url`.
    pub url: String,
    /// `remote.credentials` and `remote.credentials.file`.
    pub credentials: Credentials,
    /// `remote.store.endpoint`.
    pub endpoint: Option<String>,
    /// `remote.store.region`.
    pub region: Option<String>,
    /// `remote.store.truststore.location`.
    pub truststore: Option<PathBuf>,
    /// `remote.store.timeout.ms`.
    pub timeout: Duration,
    /// The pauses between the attempts of one call, in all. The cores of a broker repeat a failed call for ever.
    pub retry_timeout: Duration,
    /// `remote.credentials.profile`.
    pub profile: Option<String>,
    /// `remote.store.proxy`.
    pub proxy: Option<Secret<String>>,
    /// The bytes per second of all puts.
    pub upload_rate: Option<u64>,
    /// The bytes per second of all gets.
    pub download_rate: Option<u64>,
    /// The settings that only S3 has.
    pub s3: S3Options,
}

/// The settings that only S3 has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Options {
    /// Whether the bucket is part of the host's name, if `remote.store.addressing` decides that.
    pub is_host: Option<bool>,
    /// `remote.store.checksum`.
    pub has_checksum: bool,
    /// `remote.store.encryption`.
    pub encryption: Option<String>,
    /// `remote.store.encryption.key.id`.
    pub key_id: Option<String>,
}

/// Looks up an environment variable.
pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The source of credentials. If it fails, no other is tried (rule B16).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A file. HDFS and a directory work without one.
    Static(Option<PathBuf>),
    /// A token in the file that the provider's environment variables name.
    WebIdentity,
    /// The metadata service of the machine or container.
    Instance,
}

/// Settings with which no store can be opened. No message repeats a URL or a file's contents, which may hold secrets.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The URL has none of the known forms.
    #[error(
        "the store's URL must be s3://bucket/prefix, gs://bucket/prefix, az://account/container/prefix, \
         webhdfs://user@host:port/path or a directory, without a password, a query or special characters"
    )]
    Url,
    /// The endpoint is not a plain HTTP address.
    #[error("the store's endpoint must be http://host:port or https://host:port, without a user or a query")]
    Endpoint,
    /// The region could not be part of a host name.
    #[error("the store's region may have only letters, digits and hyphens")]
    Region,
    /// A listing continues after its last path, so it needs the paths in order.
    #[error("a directory bucket of S3 lists its objects out of order; use a general purpose bucket")]
    DirectoryBucket,
    /// The proxy has another form.
    #[error(
        "the store's proxy must be http://host:port, perhaps with a user and a password; remote.store.proxy=none \
         ignores HTTPS_PROXY and HTTP_PROXY"
    )]
    Proxy,
    /// Two settings contradict each other.
    #[error("{0}")]
    Conflict(&'static str),
    /// The file of credentials cannot be read.
    #[error("cannot read the store's credentials from {}: {error}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The credentials are incomplete, or do not fit the store.
    #[error("the store's credentials are unusable: {0}")]
    Credentials(String),
    /// The CAs cannot be loaded.
    #[error("cannot load the CAs for the store: {0}")]
    Trust(Box<ClientError>),
}

impl StoreOptions {
    /// The store at `url`, with the defaults of all other keys.
    pub fn new(url: impl Into<String>) -> Self {
        Self::with(url.into(), &BrokerConfig::default())
    }

    /// The store that `config` names, if it names one.
    #[must_use]
    pub fn of(config: &BrokerConfig) -> Option<Self> {
        config.get(REMOTE_STORE_URL).filter(|url| !url.is_empty()).map(|url| Self::with(url, config))
    }

    /// The store at `url`, with the other keys of `config`.
    #[must_use]
    pub fn with(url: String, config: &BrokerConfig) -> Self {
        let text = |key: BrokerKey<Option<String>>| config.get(key).filter(|value| !value.is_empty());
        let file = text(REMOTE_CREDENTIALS_FILE).map(PathBuf::from);
        let credentials = Credentials::named(&config.get(REMOTE_CREDENTIALS), file);
        Self {
            url,
            credentials: credentials.unwrap_or(Credentials::Static(None)),
            endpoint: text(REMOTE_STORE_ENDPOINT),
            region: text(REMOTE_STORE_REGION),
            truststore: text(REMOTE_STORE_TRUSTSTORE_LOCATION).map(PathBuf::from),
            timeout: Duration::from_millis(config.get(REMOTE_STORE_TIMEOUT_MS).unsigned_abs()),
            retry_timeout: Duration::from_secs(1),
            profile: text(REMOTE_CREDENTIALS_PROFILE),
            proxy: text(REMOTE_STORE_PROXY).map(Secret::new),
            upload_rate: config.get(REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND).map(i64::unsigned_abs),
            download_rate: config.get(REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND).map(i64::unsigned_abs),
            s3: S3Options {
                is_host: Some(config.get(REMOTE_STORE_ADDRESSING))
                    .filter(|style| style != "auto")
                    .map(|style| style == "virtual"),
                has_checksum: config.get(REMOTE_STORE_CHECKSUM) != "none",
                encryption: Some(config.get(REMOTE_STORE_ENCRYPTION)).filter(|kind| kind != "none"),
                key_id: text(REMOTE_STORE_ENCRYPTION_KEY_ID),
            },
        }
    }
}

impl Credentials {
    /// The source for a value of `remote.credentials`. Only `static` uses `file`.
    fn named(name: &str, file: Option<PathBuf>) -> Option<Self> {
        match name {
            "static" => Some(Self::Static(file)),
            "web-identity" => Some(Self::WebIdentity),
            "instance" => Some(Self::Instance),
            _ => None,
        }
    }
}
