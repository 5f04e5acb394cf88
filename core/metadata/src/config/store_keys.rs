//! The keys by which a process reaches the store of tiered storage. No response reveals the place (rule B16).

use super::broker_keys::{int, key};
use super::key::{Key, Kind, Unit, Valid};

const TEXT: Kind = Kind::Text(None, Valid::Any);

/// The keys of the store, sorted by name.
pub const STORE_KEYS: &[Key] = &[
    key(
        "remote.credentials",
        Kind::Text(Some("static"), Valid::OneOf(&["static", "web-identity", "instance"])),
        "The only source of the store's credentials: 'remote.credentials.file', the token file that the environment names, or the metadata service of the machine or container.",
    ),
    key(
        "remote.credentials.file",
        TEXT,
        "The file with static credentials; a change needs no restart. It has lines of name=value. S3: aws_access_key_id, aws_secret_access_key and optionally aws_session_token. Azure: account_key or sas_token. HDFS: delegation, if a token is needed. For GCS it is the JSON key of a service account.",
    )
    .sensitive(),
    key(
        "remote.store.endpoint",
        TEXT,
        "The http:// or https:// address of a service that is compatible with S3, GCS or Azure; unset for the provider's own.",
    )
    .sensitive(),
    key("remote.store.region", TEXT, "The region of an S3 bucket; us-east-1 if unset."),
    key(
        "remote.store.timeout.ms",
        int(100, 30_000),
        "The deadline of a call to the store. While bytes flow, each MiB adds a second.",
    )
    .unit(Unit::Millis),
    key(
        "remote.store.truststore.location",
        TEXT,
        "A PEM file with the CAs of the store's certificate; unset for those of the system.",
    ),
    key(
        "remote.store.url",
        TEXT,
        "The store of tiered storage, the same for all brokers: s3://bucket/prefix, gs://bucket/prefix, az://account/container/prefix, webhdfs://user@host:port/path (swebhdfs with TLS), or a shared directory. Empty for none. If unset, a broker without 'cluster.join' and 'cluster.file' uses the folder 'remote' in its data directory.",
    )
    .sensitive(),
];
