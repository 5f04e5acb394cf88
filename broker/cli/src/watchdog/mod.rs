//! The process between `millrace lock` and its command. It ends the command before the lease can have run out.
//!
//! The holder reports each renewal through a pipe. So the command also ends if the holder is killed or stopped. The
//! command stays in the holder's process group, where it can use the terminal. The watchdog leaves that session, so that
//! Ctrl-Z and signals to the group do not reach it. For `millrace queue work`, the watchdog and the command share a
//! process group of their own instead.
//!
//! The command and its descendants are ended as follows:
//!
//! - Renewals fail, or the `millrace lock` process is paused: SIGTERM at 70 % of the ttl, and SIGKILL at 90 %. The time
//!   counts from the sending of the last successful renewal, and includes any suspension of the machine.
//! - The lock is lost, the store's topic is replaced by another of the same name, or the watchdog is killed: SIGKILL at
//!   once.
//! - `millrace lock` is killed, or the command exits and leaves processes behind: SIGTERM at once, and SIGKILL a fifth
//!   of the ttl later.
//! - `millrace lock` gets SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1 or SIGUSR2: The command gets the same signal. The
//!   lease is renewed until the command ends.

mod holder;

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use clap::Args;
use millrace_server::signals::Signals;
use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group, setsid};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe;
use tokio::signal::unix::{SignalKind, signal};

use super::processes::{Descendants, exit_code, reap, uptime};
use crate::CliResult;
use crate::connect::run_to_end;
use crate::error::CliError;
use crate::exit_code::{EXIT_CANNOT_RUN, EXIT_FENCED, EXIT_NO_COMMAND};

pub use self::holder::{TTL_MIN, Watchdog};

/// The interval between looks at the clock. One long timer would not count the time of a suspension.
pub const TICK: Duration = Duration::from_millis(20);

/// Arguments of `lock-watchdog`.
#[derive(Debug, Args)]
pub struct WatchdogArgs {
    /// The pipe with the holder's messages.
    pipe: PathBuf,
    /// The command runs a job. The exit codes 126 and 127 then mean only that it could not be started.
    #[arg(long)]
    job: bool,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// A line of JSON from the holder. The first one is `Renewed`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Message {
    /// The lease is renewed, with these deadlines.
    Renewed(Deadlines),
    /// The command gets the signal with this number.
    Signal(i32),
    /// The lock may already have another holder.
    Lost,
}

/// The uptimes at which the command gets SIGTERM and SIGKILL.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Deadlines {
    terminate: Duration,
    kill: Duration,
}

impl Deadlines {
    /// For a lease that began no earlier than `since`. Its last tenth is left for scheduling and the drift of clocks.
    pub fn of(since: Duration, ttl: Duration) -> Self {
        Self { terminate: since + ttl * 7 / 10, kill: since + ttl * 9 / 10 }
    }
}

/// Runs the command, and exits with its code after all its processes have ended.
///
/// # Errors
/// The command cannot be started, or had to be ended.
pub(crate) fn run(args: &WatchdogArgs) -> CliResult {
    run_to_end(async {
        // A supervisor signals all processes of a service, and this one must outlive the command.
        let _ignored = (Signals::listen()?, signal(SignalKind::user_defined1())?, signal(SignalKind::user_defined2())?);
        let descendants = if args.job { Descendants::adopt().ok() } else { Some(Descendants::adopt()?) };
        let signal_all = |signal: Signal| match &descendants {
            Some(descendants) => _ = descendants.signal(signal),
            // Only Linux finds the processes that have left the group.
            None => _ = kill_process_group(getpid(), signal),
        };
        let watched = Supervision::start(args).await?.watch(signal_all, args.job).await;
        let status = watched.inspect_err(|_| signal_all(Signal::KILL))?;
        if args.job && matches!(exit_code(status), EXIT_CANNOT_RUN | EXIT_NO_COMMAND) {
            return Err(CliError::new(format!("the command has ended with {status}")));
        }
        // An error with the code of a signal would end this process by that signal, which the holder takes for a crash.
        std::process::exit(exit_code(status).into())
    })
}

struct Supervision {
    messages: Lines<BufReader<pipe::Receiver>>,
    command: Pid,
    deadlines: Deadlines,
}

impl Supervision {
    async fn start(args: &WatchdogArgs) -> Result<Self, CliError> {
        let pipe = pipe::OpenOptions::new().open_receiver(&args.pipe);
        let pipe = pipe.map_err(|error| CliError::new(format!("{}: {error}", args.pipe.display())))?;
        let mut messages = BufReader::new(pipe).lines();
        let deadlines = match parse(messages.next_line().await) {
            Some(Message::Renewed(deadlines)) if uptime()? < deadlines.terminate => deadlines,
            _ => return Err(CliError::with_code(EXIT_FENCED, "the lease ran out before the command could start")),
        };
        let (program, arguments) = args.command.split_first().ok_or_else(|| CliError::new("there is no command"))?;
        let command = Command::new(program).args(arguments).spawn().map_err(|error| {
            let code = if error.kind() == ErrorKind::NotFound { EXIT_NO_COMMAND } else { EXIT_CANNOT_RUN };
            CliError::with_code(code, format!("cannot run {}: {error}", program.display()))
        })?;
        Ok(Self { messages, command: Pid::from_child(&command), deadlines })
    }

    /// Prints nothing while the command runs, because a write to standard error can block.
    async fn watch(mut self, signal_all: impl Fn(Signal), is_job: bool) -> Result<ExitStatus, CliError> {
        if !is_job {
            setsid().map_err(io::Error::from)?;
        }
        let orphaned = if is_job { "its worker has ended" } else { "`millrace lock` was killed" };
        let mut children = signal(SignalKind::child())?;
        let mut status = None;
        let mut cause = None;
        let mut is_ending = false;
        let mut has_holder = true;
        while reap(self.command, &mut status) {
            let now = uptime()?;
            let Deadlines { terminate, kill } = self.deadlines;
            if now >= terminate && status.is_none() {
                cause.get_or_insert("the lease was not renewed in time");
            }
            if now >= kill {
                is_ending = true;
                signal_all(Signal::KILL);
            } else if !is_ending && (cause.is_some() || status.is_some()) {
                is_ending = true;
                self.deadlines.kill = kill.min(now + kill.saturating_sub(terminate));
                signal_all(Signal::TERM);
                // A stopped process handles no SIGTERM.
                signal_all(Signal::CONT);
            }
            let message = tokio::select! {
                line = self.messages.next_line(), if has_holder => parse(line),
                _ = children.recv() => continue,
                () = tokio::time::sleep(TICK) => continue,
            };
            match message {
                Some(Message::Renewed(deadlines)) if !is_ending => self.deadlines = deadlines,
                Some(Message::Signal(number)) if status.is_none() => {
                    let _refused = Signal::from_named_raw(number).map(|signal| kill_process(self.command, signal));
                }
                Some(Message::Renewed(_) | Message::Signal(_)) => {}
                Some(Message::Lost) => {
                    self.deadlines.kill = now;
                    cause = cause.or(Some("the lock was lost"));
                }
                None => {
                    has_holder = false;
                    cause = cause.or(Some(orphaned));
                }
            }
        }
        match cause {
            Some(cause) => Err(CliError::with_code(EXIT_FENCED, format!("ended the command, because {cause}"))),
            None => status.ok_or_else(|| CliError::new("the command's exit code is unknown")),
        }
    }
}

/// Returns `None` when the holder is gone.
fn parse(line: io::Result<Option<String>>) -> Option<Message> {
    serde_json::from_str(&line.ok()??).ok()
}
