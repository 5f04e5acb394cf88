//! The single steps on a lock: acquire, renew, release, show and follow.

use std::io::IsTerminal;
use std::time::Duration;

use millrace_cli::complain;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_FENCED, EXIT_MISSING};
use millrace_cli::printer::while_open;
use millrace_cli::processes::uptime;
use millrace_client::ClientError;
use millrace_client::kv::{Entry, Lock, LockConfig, Store, Write};
use millrace_types::ErrorCode;
use serde_json::{Value, json};

use super::{DEFAULT_TOPIC, LockArgs};
use crate::commands::kv_store;

/// Returns the lock, and a recent uptime before which its lease has not begun. The caller renews it.
pub(super) async fn acquire(args: &LockArgs) -> Result<(Lock, Duration), CliError> {
    let store = open_or_create(args).await?;
    let own = || format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), std::process::id());
    let mut config = LockConfig::new(args.name.clone(), args.holder.clone().unwrap_or_else(own), args.ttl());
    config.auto_renew = false;
    if !args.no_wait
        && std::io::stderr().is_terminal()
        && let Ok(Some(entry)) = store.get(args.name.clone()).await
    {
        complain(&format!("waiting: {}", state_of(args, Some(&entry)).1));
    }
    loop {
        let asked = uptime()?;
        let lock = match args.connect.explicit_timeout() {
            _ if args.no_wait => store.try_acquire(config.clone()).await,
            Some(timeout) => store.acquire_within(config.clone(), timeout).await,
            None => store.acquire(config.clone()).await.map(Some),
        };
        let Some(lock) = lock.map_err(CliError::of_write)? else {
            let entry = store.get(args.name.clone()).await.ok().flatten();
            let text = entry.map_or_else(|| format!("{} was held", args.name), |entry| state_of(args, Some(&entry)).1);
            return Err(CliError::with_code(args.conflict_exit_code, text));
        };
        let granted = uptime()?;
        if granted < asked + args.ttl() / 10 {
            return Ok((lock, asked));
        }
        // The lease has begun at an unknown time of the wait. It may even be over, if this process was stopped.
        // The client's own check does not suffice: unlike the uptime, its clock stops while the machine is suspended.
        match lock.renew().await {
            Ok(()) => return Ok((lock, granted)),
            Err(error) if error.unmet().is_some() => {}
            Err(error) => return Err(error.into()),
        }
    }
}

pub(super) async fn acquire_and_leave(args: &LockArgs) -> Result<(), CliError> {
    let (lock, _) = acquire(args).await?;
    let token = lock.token();
    // Dropping the value would release the lock.
    std::mem::forget(lock);
    args.connect.print(&json!({"lock": args.name, "token": token, "fence": args.fence(token)}), || token.to_string())
}

pub(super) async fn renew(args: &LockArgs, token: i64) -> Result<(), CliError> {
    let store = open(args).await?;
    match store.get(args.name.clone()).await? {
        Some(Entry { key, value, lease: Some(lease), .. }) if lease.token == token => {
            let renewal = Write::renew(key, value, args.ttl.unwrap_or(lease.ttl), token);
            store.write([renewal]).await.map(drop).map_err(CliError::of_write)
        }
        other => Err(CliError::with_code(EXIT_FENCED, format!("not renewed: {}", state_of(args, other.as_ref()).1))),
    }
}

pub(super) async fn release(args: &LockArgs, token: i64) -> Result<(), CliError> {
    open(args).await?.write([Write::release(args.name.clone(), token)]).await.map(drop).map_err(CliError::of_write)
}

pub(super) async fn show(args: &LockArgs) -> Result<(), CliError> {
    let entry = match open(args).await {
        Err(error) if lacks_default(args, &error) => None,
        store => store?.get(args.name.clone()).await?,
    };
    let (document, text) = state_of(args, entry.as_ref());
    args.connect.print(&document, || text)?;
    entry.map(drop).ok_or_else(|| CliError::missing(""))
}

pub(super) async fn follow(args: &LockArgs) -> Result<(), CliError> {
    let store = open_or_create(args).await?;
    let mut observer = store.observe(args.name.clone()).await?;
    while let Some(holder) = while_open(observer.next()).await.transpose()? {
        let holder = holder.as_ref();
        let (document, text) = state(args, holder.map(|holder| &holder.name[..]), holder.map(|holder| holder.token));
        args.connect.print(&document, || text)?;
    }
    Ok(())
}

/// Describes the lock as JSON and as text.
fn state(LockArgs { name, .. }: &LockArgs, holder: Option<&[u8]>, token: Option<i64>) -> (Value, String) {
    let holder = holder.map(String::from_utf8_lossy);
    let text = match (&holder, token) {
        (None, _) => format!("{name} is free"),
        (Some(holder), Some(token)) => format!("{name} is held by {holder} with token {token}"),
        (Some(_), None) => format!("{name} is a key without a lease, and blocks the lock until it is deleted"),
    };
    (json!({"lock": name, "holder": holder, "token": token}), text)
}

fn state_of(args: &LockArgs, entry: Option<&Entry>) -> (Value, String) {
    let lease = entry.and_then(|entry| entry.lease);
    let (mut document, mut text) = state(args, entry.map(|entry| &entry.value[..]), lease.map(|lease| lease.token));
    if let Some(lease) = lease {
        document["ttl_ms"] = json!(lease.ttl.as_millis());
        document["remaining_ms"] = json!(lease.remaining.as_millis());
        text += &format!("; {:.1}s of its lease are left", lease.remaining.as_secs_f64());
    }
    (document, text)
}

async fn open(args: &LockArgs) -> Result<Store, CliError> {
    kv_store::open(&args.connect, &args.topic, args.partition).await
}

fn lacks_default(args: &LockArgs, error: &CliError) -> bool {
    error.code == EXIT_MISSING && args.topic.ends_with(DEFAULT_TOPIC) && args.partition.unwrap_or(0) == 0
}

/// Creates only the default store, also under a team's prefix. With a misspelled `--topic`, two commands would
/// otherwise hold different locks. Other stores can also be deleted, and a new one would repeat their tokens.
async fn open_or_create(args: &LockArgs) -> Result<Store, CliError> {
    match open(args).await {
        Err(error) if lacks_default(args, &error) => {}
        store => return store,
    }
    let admin = args.connect.admin().await?;
    // Metadata cannot tell the number: it omits brokers that are down, and they still get replicas.
    for replicas in [3, 2, 1] {
        let created = kv_store::create(&admin, &args.topic, replicas, Vec::new()).await;
        match created.as_ref().err().and_then(ClientError::code) {
            Some(ErrorCode::InvalidReplicationFactor | ErrorCode::PolicyViolation) if replicas > 1 => continue,
            Some(ErrorCode::TopicAlreadyExists) => {}
            _ => created.map_err(|error| CliError::about(&format!("cannot create {}", args.topic), &error))?,
        }
        break;
    }
    admin.close().await;
    // Unlike `open`, this waits for brokers that do not know the topic yet.
    Ok(kv_store::config(&args.connect, &args.topic, args.partition)?.create().await?)
}
