//! Holds a lock while a command runs: renews the lease, and reports renewals and signals to the watchdog.

use std::ffi::OsString;
use std::io::{self, PipeReader, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use millrace_client::ClientError;
use millrace_client::kv::Lock;
use millrace_server::signals::{Signals, StopSignal};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::processes::{Descendants, exit_code, is_in_foreground, reap, uptime};
use super::watchdog::{Deadlines, Message, TICK};
use super::{LockArgs, steps};
use crate::complain;
use crate::connect::LEADER_WAIT;
use crate::error::CliError;
use crate::exit_code::EXIT_FENCED;

/// With a shorter lease, the margin after SIGKILL would be only a few ticks of the watchdog.
pub(crate) const TTL_MIN: Duration = Duration::from_secs(1);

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

/// The holder's side of a watchdog process. Dropping it ends the command.
pub(crate) struct Watchdog {
    pub(crate) pid: Pid,
    writer: PipeWriter,
    /// On Linux, the watchdog opens this end through `/proc`. An inherited descriptor reaches the command too.
    _reader: PipeReader,
}

impl Watchdog {
    /// Starts a watchdog with these `flags`. Its `command` inherits the settings of `prepare`.
    pub(crate) fn start(
        flags: &[&str],
        command: &[OsString],
        deadlines: Deadlines,
        prepare: impl FnOnce(&mut Command),
    ) -> io::Result<(Self, Child)> {
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&writer, true)?;
        let (pipe, mut process, _inherited) = if millrace_storage::platform::is_linux() {
            // This path still works if an upgrade has replaced the binary during the wait.
            let process = Command::new("/proc/self/exe");
            (format!("/proc/{}/fd/{}", std::process::id(), reader.as_raw_fd()), process, None)
        } else {
            rustix::io::ioctl_fionbio(&reader, true)?;
            let copy = rustix::io::dup(&reader)?;
            (format!("/dev/fd/{}", copy.as_raw_fd()), Command::new(std::env::current_exe()?), Some(copy))
        };
        prepare(process.arg0("millrace").args(["lock-watchdog", &pipe]).args(flags).arg("--").args(command));
        let child = process.spawn()?;
        let watchdog = Self { pid: Pid::from_child(&child), writer, _reader: reader };
        watchdog.send(Message::Renewed(deadlines));
        Ok((watchdog, child))
    }

    /// A full pipe drops the whole line. The watchdog then keeps its earlier deadlines.
    pub(crate) fn send(&self, message: Message) {
        let _full = (&self.writer).write(format!("{}\n", json!(message)).as_bytes());
    }
}
