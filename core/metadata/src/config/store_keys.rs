//! The keys by which a process reaches the store of tiered storage. No response reveals the place (rule B16).

use super::broker_keys::{int, key};
use super::key::{Kind, Unit, Valid, optional};
use super::typed::keys;

const TEXT: Kind = Kind::Text(None, Valid::Any);
const RATE: Kind = Kind::Long(optional(1, i64::MAX));

keys! {
    /// The keys of the store, sorted by name.
    STORE_KEYS: BrokerKey;

    REMOTE_CREDENTIALS: String = key("remote.credentials",
        Kind::Text(Some("static"), Valid::OneOf(&["static", "web-identity", "instance"])),
        "The only source of the store's credentials: 'remote.credentials.file' or else the provider's variables, the token file that the environment names, or the metadata service of the machine or container.");
    REMOTE_CREDENTIALS_FILE: Option<String> = key("remote.credentials.file", TEXT,
        "The file with static credentials; a change needs no restart. It has lines of name=value. S3: aws_access_key_id, aws_secret_access_key and optionally aws_session_token. Azure: account_key or sas_token. HDFS: delegation, if a token is needed. For GCS it is the JSON key of a service account.")
        .sensitive();
    REMOTE_CREDENTIALS_PROFILE: Option<String> = key("remote.credentials.profile", TEXT,
        "The section of 'remote.credentials.file' to use. If unset: AWS_PROFILE, or the only section, or 'default'.");
    REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND: Option<i64> = key("remote.log.manager.copy.max.bytes.per.second",
        RATE,
        "Rate at which each broker may upload to the store; unset for no limit.").unit(Unit::Bytes);
    REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND: Option<i64> = key("remote.log.manager.fetch.max.bytes.per.second",
        RATE,
        "Rate at which each broker may download from the store; unset for no limit.").unit(Unit::Bytes);
    REMOTE_STORE_ADDRESSING: String = key("remote.store.addressing",
        Kind::Text(Some("auto"), Valid::OneOf(&["auto", "path", "virtual"])),
        "Whether the name of an S3 bucket is part of the path or of the host. 'auto' takes the host at Amazon, and the path at another endpoint or for a name with a dot.");
    REMOTE_STORE_CHECKSUM: String = key("remote.store.checksum",
        Kind::Text(Some("sha256"), Valid::OneOf(&["sha256", "none"])),
        "The checksum header of a put to S3, which Object Lock requires. 'none' is for a service that refuses it.");
    REMOTE_STORE_ENCRYPTION: String = key("remote.store.encryption",
        Kind::Text(Some("none"), Valid::OneOf(&["none", "AES256", "aws:kms", "aws:kms:dsse"])),
        "The server-side encryption that each put to S3 asks for. With 'none' the bucket's default applies.");
    REMOTE_STORE_ENCRYPTION_KEY_ID: Option<String> = key("remote.store.encryption.key.id", TEXT,
        "The id, alias or ARN of the key for aws:kms or aws:kms:dsse.");
    REMOTE_STORE_ENDPOINT: Option<String> = key("remote.store.endpoint", TEXT,
        "The http:// or https:// address of a service that is compatible with S3, GCS or Azure; unset for the provider's own.")
        .sensitive();
    REMOTE_STORE_PROXY: Option<String> = key("remote.store.proxy", TEXT,
        "The HTTP proxy for the store, as http://host:port or http://user:password@host:port, or 'none'. If unset: HTTPS_PROXY or HTTP_PROXY. NO_PROXY applies in both cases.")
        .sensitive();
    REMOTE_STORE_REGION: Option<String> = key("remote.store.region", TEXT,
        "The region of an S3 bucket. If unset: AWS_REGION, AWS_DEFAULT_REGION, the profile's, or us-east-1. The broker follows a bucket that names another.");
    REMOTE_STORE_TIMEOUT_MS: i64 = key("remote.store.timeout.ms", int(100, 30_000),
        "The time without progress after which a call to the store fails. A call whose bytes flow has no deadline.")
        .unit(Unit::Millis);
    REMOTE_STORE_TRUSTSTORE_LOCATION: Option<String> = key("remote.store.truststore.location", TEXT,
        "A PEM file with the CAs of the store's certificate; unset for those of the system.");
    REMOTE_STORE_URL: Option<String> = key("remote.store.url", TEXT,
        "The store of tiered storage, the same for all brokers: s3://bucket/prefix, gs://bucket/prefix, az://account/container/prefix, webhdfs://user@host:port/path (swebhdfs with TLS; several namenodes with commas), or a shared directory. Empty for none. If unset, a broker without 'cluster.join' and 'cluster.file' uses the folder 'remote' in its data directory.")
        .sensitive();
}
