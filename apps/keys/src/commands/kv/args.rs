//! The flags of `millrace kv`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use millrace_cli::connect::{ConnectFlags, key_value};
use millrace_cli::values::{fence, ttl};

/// Flags of `millrace kv`.
#[derive(Debug, Args)]
pub(crate) struct KvArgs {
    #[command(flatten)]
    pub(super) connect: ConnectFlags,
    #[command(subcommand)]
    pub(super) command: KvCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum KvCommand {
    /// Create a store: a compacted topic with one partition and conditional appends.
    #[command(after_help = "Example:\n  millrace kv create settings --replication-factor 3")]
    Create(Create),
    /// Print the value of a key; with --json also its revision.
    #[command(after_help = "Example:\n  millrace kv get settings shop/mode")]
    Get {
        #[command(flatten)]
        place: StoreFlags,
        /// The key.
        key: OsString,
    },
    /// Set a key, and print its new revision.
    #[command(after_help = "Example:\n  millrace kv put settings shop/mode open --if-revision 7")]
    Put {
        #[command(flatten)]
        target: Target,
        /// The value [default: all bytes of standard input].
        #[arg(allow_negative_numbers = true)]
        value: Option<OsString>,
        /// Only if the key does not exist.
        #[arg(long, conflicts_with = "if_revision")]
        if_absent: bool,
        /// Delete the key after this time, such as 30s, unless it is written again.
        #[arg(long, value_name = "TIME", value_parser = ttl)]
        ttl: Option<Duration>,
    },
    /// Delete a key, and print the revision of the deletion.
    #[command(after_help = "Example:\n  millrace kv delete settings shop/mode")]
    Delete(Target),
    /// List the keys in the order of their bytes.
    #[command(after_help = "Example:\n  millrace kv list settings shop/")]
    List(Keys),
    /// Print the keys, and then each change.
    #[command(after_help = "Example:\n  millrace kv watch settings shop/ --json")]
    Watch {
        #[command(flatten)]
        keys: Keys,
        /// Print only the changes with this revision or a later one.
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(0..))]
        from: Option<i64>,
    },
}

#[derive(Debug, Args)]
pub(super) struct Create {
    /// Name of the topic.
    pub(super) topic: String,
    /// Number of replicas [default: the broker's default.replication.factor].
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
    pub(super) replication_factor: Option<i16>,
    /// Set a configuration key of the topic.
    #[arg(short = 's', long = "set", visible_short_alias = 'c', visible_alias = "config")]
    #[arg(value_name = "KEY=VALUE", value_parser = key_value)]
    pub(super) configs: Vec<(String, String)>,
    /// Accept a topic that already exists.
    #[arg(long)]
    pub(super) if_not_exists: bool,
}

#[derive(Debug, Args)]
pub(super) struct StoreFlags {
    /// The store's topic.
    pub(super) topic: String,
    /// The store's partition, if the topic has several.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) partition: Option<i32>,
}

#[derive(Debug, Args)]
pub(super) struct Target {
    #[command(flatten)]
    pub(super) place: StoreFlags,
    /// The key.
    pub(super) key: OsString,
    /// Only if the key has this revision; -1 stands for a key that does not exist.
    #[arg(long, value_name = "REVISION", allow_negative_numbers = true)]
    #[arg(value_parser = clap::value_parser!(i64).range(-1..))]
    pub(super) if_revision: Option<i64>,
    /// Only if this lock of the same store is held with this token, as in $MILLRACE_LOCK_FENCE.
    #[arg(long, value_name = "TOKEN:LOCK", value_parser = fence)]
    pub(super) fence: Option<(i64, Vec<u8>)>,
}

#[derive(Debug, Args)]
pub(super) struct Keys {
    #[command(flatten)]
    pub(super) place: StoreFlags,
    /// Only the keys that begin with this text.
    #[arg(default_value = "", hide_default_value = true)]
    pub(super) prefix: OsString,
}
