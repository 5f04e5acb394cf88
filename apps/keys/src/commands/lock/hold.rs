//! Holds a lock while a command runs: renews the lease, and reports renewals and signals to the watchdog.

use std::process::ExitStatus;
use std::time::Duration;

use millrace_cli::complain;
use millrace_cli::connect::LEADER_WAIT;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_FENCED;
use millrace_cli::processes::{Descendants, exit_code, is_in_foreground, reap, uptime};
use millrace_cli::watchdog::{Deadlines, Message, TICK, TTL_MIN, Watchdog};
use millrace_client::ClientError;
use millrace_client::kv::Lock;
use millrace_server::signals::{Signals, StopSignal};
use rustix::process::{Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::{LockArgs, steps};

pub(super) async fn run(args: &LockArgs) -> Result<(), CliError> {
    if args.ttl() < TTL_MIN {
        return Err(CliError::new(format!("a command needs a --ttl of at least {TTL_MIN:?}")));
    }
    let mut signals = Signals::listen()?;
    let (lock, since) = tokio::select! {
        acquired = steps::acquire(args) => acquired?,
        signal = signals.wait() => return Err(CliError::ended_by(signal)),
    };
    let ended = supervise(args, &lock, since, &mut signals).await;
    let cause = match timeout(args.connect.explicit_timeout().unwrap_or(LEADER_WAIT), lock.release()).await {
        Ok(Err(error)) if error.is_lock_lost() && ended.as_ref().is_ok_and(|code| *code != EXIT_FENCED) => {
            complain(&format!("{} was lost before its release, perhaps while the command ran: {error}", args.name));
            None
        }
        Ok(released) => released.err().filter(|error| !error.is_lock_lost()).map(|error| error.to_string()),
        Err(_) => Some("the release has timed out".to_owned()),
    };
    if let Some(cause) = cause {
        complain(&format!("{} may stay held until its lease ends: {cause}", args.name));
    }
    Err(CliError::with_code(ended?, ""))
}

/// Returns the command's exit code, after all its processes have ended.
async fn supervise(args: &LockArgs, lock: &Lock, since: Duration, signals: &mut Signals) -> Result<u8, CliError> {
    let descendants = Descendants::adopt()?;
    let [children, user1, user2] =
        [SignalKind::child(), SignalKind::user_defined1(), SignalKind::user_defined2()].map(signal);
    let mut children = children?;
    let mut user1 = user1?;
    let mut user2 = user2?;
    let started = Watchdog::start(&[], &args.command, Deadlines::of(since, args.ttl()), |process| {
        process
            .env("MILLRACE_LOCK_TOKEN", lock.token().to_string())
            .env("MILLRACE_LOCK_FENCE", args.fence(lock.token()))
            .env("MILLRACE_LOCK_TOPIC", &args.topic)
            .env("MILLRACE_LOCK_PARTITION", args.partition.unwrap_or(0).to_string());
    });
    let (watchdog, _) =
        started.map_err(|error| CliError::new(format!("cannot start the watchdog process: {error}")))?;
    let mut status = None::<ExitStatus>;
    let mut failure = None;
    let forward = async {
        while status.is_none() {
            tokio::select! {
                _ = children.recv() => {
                    reap(watchdog.pid, &mut status);
                }
                () = sleep(args.ttl() / 20) => {
                    // A stopped watchdog would let the command outlive the lease.
                    let _ended = kill_process(watchdog.pid, Signal::CONT);
                }
                _ = user1.recv() => watchdog.send(Message::Signal(Signal::USR1.as_raw())),
                _ = user2.recv() => watchdog.send(Message::Signal(Signal::USR2.as_raw())),
                ending = signals.wait() => {
                    // The terminal has signalled the command too, and many programs abort at a second Ctrl-C.
                    if !(matches!(ending, StopSignal::Interrupt | StopSignal::Quit) && is_in_foreground()) {
                        watchdog.send(Message::Signal(i32::from(ending.exit_code()) - 128));
                    }
                }
            }
        }
    };
    tokio::select! {
        () = forward => {}
        () = renew(lock, args.ttl(), &watchdog, &mut failure) => {}
    }
    let Some(code) = status.filter(|status| status.code().is_some()).map(exit_code) else {
        while descendants.signal(Signal::KILL) {
            sleep(TICK).await;
            reap(watchdog.pid, &mut status);
        }
        return Err(CliError::with_code(EXIT_FENCED, "ended the command, because its watchdog process was killed"));
    };
    if let Some(error) = failure.filter(|_| code == EXIT_FENCED) {
        complain(&format!("the last renewal failed: {error}"));
    }
    Ok(code)
}

/// Renews the lease until that is refused, and keeps the last error in `failure`. Never returns.
async fn renew(lock: &Lock, ttl: Duration, watchdog: &Watchdog, failure: &mut Option<ClientError>) {
    while !failure.as_ref().is_some_and(ClientError::is_lock_lost) {
        sleep(if failure.is_none() { ttl / 5 } else { ttl / 50 }).await;
        let since = uptime();
        *failure = lock.renew().await.err();
        if let (Ok(since), None) = (since, &failure) {
            watchdog.send(Message::Renewed(Deadlines::of(since, ttl)));
        }
    }
    watchdog.send(Message::Lost);
    std::future::pending().await
}
