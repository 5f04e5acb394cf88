//! Takes jobs while the worker has room for them.
//!
//! A take does not wait at the broker, where it would hold one of the few places for commands that renewals need too.
//!
//! For `--exit-when-empty`, a job that waits for an earlier one of its key counts as left, even if that one is delayed.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use millrace_cli::admin::AdminFlags;
use millrace_cli::complain;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_UNREACHABLE;
use millrace_cli::processes::uptime;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::WorkArgs;
use super::job::Job;
use super::link::Link;

/// The pause after a take without jobs.
const PAUSE: Duration = Duration::from_millis(250);

/// Works until a limit is reached or the worker `stops`. The running jobs finish also after an error.
pub(super) async fn run(flags: &AdminFlags, args: &WorkArgs, stops: &Cell<bool>) -> Result<(), CliError> {
    // A broker answers the requests of a connection in turn, and a slow take must not delay a renewal.
    let takes = Link::open(flags, &args.group).await?;
    let locks = Link::open(flags, &args.group).await?;
    takes.check().await?;
    let mut running = FuturesUnordered::<LocalBoxFuture<'_, Result<(), CliError>>>::new();
    let mut left = args.max_jobs.unwrap_or(u64::MAX);
    let mut failure = None;
    let mut is_failing = false;
    let mut note = |ended: Result<(), CliError>| {
        if let Err(error) = ended {
            stops.set(true);
            failure.get_or_insert(error);
        }
    };
    while left > 0 && !stops.get() {
        let room = left.min(args.concurrency.saturating_sub(running.len() as u64));
        let mut taking = pin!(take(&takes, args, room, args.exit_when_empty && running.is_empty()));
        let taken = loop {
            tokio::select! {
                biased;
                taken = &mut taking => break taken,
                Some(ended) = running.next() => note(ended),
            }
        };
        let was_failing = std::mem::replace(&mut is_failing, taken.is_err());
        match taken {
            Ok(None) => break,
            Ok(Some(jobs)) if jobs.is_empty() => {}
            Ok(Some(jobs)) => {
                left = left.saturating_sub(jobs.len() as u64);
                running.extend(jobs.into_iter().map(|job| job.handle(&locks, args, stops.get()).boxed_local()));
                continue;
            }
            Err(error) if error.code != EXIT_UNREACHABLE => note(Err(error)),
            Err(_) if was_failing => {}
            Err(error) => complain(&format!("cannot take jobs, and will keep trying: {error}")),
        }
        tokio::select! {
            () = sleep(PAUSE) => {}
            Some(ended) = running.next() => note(ended),
        }
    }
    while let Some(ended) = running.next().await {
        note(ended);
    }
    failure.map_or(Ok(()), Err)
}

/// Takes up to `max` jobs. Returns `None` if the worker `may_exit`, and the queue is empty.
async fn take(link: &Link, args: &WorkArgs, max: u64, may_exit: bool) -> Result<Option<Vec<Job>>, CliError> {
    if max == 0 {
        return Ok(Some(Vec::new()));
    }
    let since = uptime()?;
    let ttl = args.ttl.map(|ttl| format!("{}ms", ttl.as_millis()));
    let mut taken = link.ask("/take", Some(json!({"max": max, "wait": "0", "ttl": ttl}))).await?;
    let Some(Value::Array(jobs)) = taken.get_mut("jobs").map(Value::take) else {
        return Err(CliError::new("this release cannot read the broker's response"));
    };
    if jobs.is_empty() && may_exit {
        let queue = link.ask("", None).await?;
        if queue["waiting"] == 0 && queue["retrying"] == 0 {
            return Ok(None);
        }
    }
    Ok(Some(jobs.into_iter().map(|document| Job { document, since }).collect()))
}
