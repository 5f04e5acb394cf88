//! `millrace kv`: a compacted topic as a key-value store.

mod args;
mod read;

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use millrace_cli::connect::{ConnectFlags, block_on, settle};
use millrace_cli::error::CliError;
use millrace_cli::{CliResult, topic};
use millrace_client::kv::{ABSENT, Store, Write};
use millrace_metadata::config::{CLEANUP_POLICY, CONDITIONAL_APPEND_ENABLE};
use millrace_protocol::conditional::KeyedBatch;
use millrace_types::ErrorCode;
use serde_json::json;

use super::kv_store;
pub(super) use args::KvArgs;
use args::{Create, KvCommand, StoreFlags, Target};

/// Runs the command.
///
/// # Errors
/// A condition does not hold, the key or the store does not exist, or the cluster refuses or cannot be reached.
pub(crate) fn run(KvArgs { connect, command }: &KvArgs) -> CliResult {
    match command {
        KvCommand::Create(args) => block_on(create(connect, args)),
        KvCommand::Get { place, key } => block_on(read::get(connect, place, key)),
        KvCommand::Put { target, value, if_absent, ttl } => {
            let mut put = Write::put(bytes(&target.key), value.as_deref().map(bytes).map_or_else(read_stdin, Ok)?);
            if *if_absent {
                put = put.if_revision(ABSENT);
            }
            if let Some(ttl) = ttl {
                put = put.lease(*ttl);
            }
            block_on(write(connect, target, put))
        }
        KvCommand::Delete(target) => block_on(write(connect, target, Write::delete(bytes(&target.key)))),
        KvCommand::List(keys) => block_on(read::list(connect, keys)),
        KvCommand::Watch { keys, from } => block_on(read::watch(connect, keys, *from)),
    }
}

async fn create(connect: &ConnectFlags, args: &Create) -> Result<(), CliError> {
    let admin = connect.admin().await?;
    let name = &args.topic;
    let configs = topic::plain(&args.configs)?;
    for (key, needed) in [(CLEANUP_POLICY.name, "compact"), (CONDITIONAL_APPEND_ENABLE.name, "true")] {
        if configs.iter().any(|(given, value)| given == key && !value.to_lowercase().contains(needed)) {
            return Err(CliError::new(format!("a store needs {key}={needed}")));
        }
    }
    match kv_store::create(&admin, name, args.replication_factor.unwrap_or(-1), configs).await {
        // The existing topic may be no store.
        Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            Ok(kv_store::config(connect, name, Some(0))?.open().await.map(drop)?)
        }
        outcome => settle(connect, "created", [(name.clone(), outcome.map_err(|error| CliError::about(name, &error)))]),
    }
}

async fn write(connect: &ConnectFlags, target: &Target, mut write: Write) -> Result<(), CliError> {
    if let Some(revision) = target.if_revision {
        write = write.if_revision(revision);
    }
    if let Some((token, lock)) = &target.fence {
        write = write.fenced(lock.clone(), *token);
    }
    let revision = open(connect, &target.place).await?.write([write]).await.map_err(CliError::of_write)?;
    connect.print(&json!({"revision": revision}), || revision.to_string())
}

async fn open(connect: &ConnectFlags, place: &StoreFlags) -> Result<Store, CliError> {
    kv_store::open(connect, &place.topic, place.partition).await
}

fn bytes(argument: &OsStr) -> Bytes {
    Bytes::copy_from_slice(argument.as_bytes())
}

fn read_stdin() -> Result<Bytes, CliError> {
    let mut value = Vec::new();
    let most = KeyedBatch::MAX_DECOMPRESSED;
    match io::stdin().take(most as u64 + 1).read_to_end(&mut value) {
        Ok(length) if length <= most => Ok(value.into()),
        Ok(_) => Err(CliError::new(format!("standard input: a value has at most {} MiB", most >> 20))),
        Err(error) => Err(CliError::new(format!("standard input: {error}"))),
    }
}
