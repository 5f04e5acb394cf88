//! The process that runs the brokers and the command.
//!
//! It leaves the front's process group, so that it outlives a SIGKILL for that whole group. The command joins that
//! group again, where it can use the terminal.
//!
//! If its command still runs at the end, `millrace dev` passes on the signal that it has received, or else sends
//! SIGTERM. It sends SIGKILL 5 s later. On Linux, all processes that the command leaves behind get SIGTERM, and SIGKILL
//! after 1 s. The data are removed after that.
//!
//! While a command runs in the foreground of a terminal, `millrace dev` does not stop on SIGINT or SIGQUIT, which the
//! terminal also sends to the command. So if the command is a shell or a debugger that handles Ctrl-C itself, the
//! brokers keep running.
//!
//! `millrace dev` exits with the exit code of its command, or with 128 plus the number of the signal that ended the
//! command. The code is 126 or 127 if the command cannot be run, and 0 if there is no command.
//!
//! The data directory stays behind only if both processes are killed at once.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use millrace_server::error::chain;
use millrace_server::logging;
use millrace_server::signals::{Signals, StopSignal};
use rustix::process::{Pid, Signal, kill_process, setpgid};
use serde_json::Value;
use tokio::signal::unix::{self, SignalKind, signal};

use super::cleanup::{end_all, forward, orphaned, own_program, remove_and_exit};
use super::{DevArgs, StartCluster};
use crate::complain;
use crate::error::CliError;
use crate::exit_code::{EXIT_CANNOT_RUN, EXIT_NO_COMMAND};
use crate::processes::{Descendants, own_group, reap};

/// The time between a signal for the command and its SIGKILL. The brokers still run, so its clients can close.
const GRACE: Duration = Duration::from_secs(5);

/// The variables of the command, each with its field of the JSON line.
const VARIABLES: [(&str, &str); 6] = [
    ("KAFKA_BOOTSTRAP_SERVERS", "bootstrap"),
    ("SPRING_KAFKA_BOOTSTRAP_SERVERS", "bootstrap"),
    ("SCHEMA_REGISTRY_URL", "registry"),
    ("MILLRACE_BOOTSTRAP", "bootstrap"),
    ("MILLRACE_ADMIN_URL", "admin"),
    ("MILLRACE_CONTROL_URL", "control"),
];

struct Worker {
    front: u32,
    /// The front's process group, if this process has left it.
    group: Option<i32>,
    signals: Signals,
    /// The front's report of a Ctrl-C, which a running command has got from the terminal.
    keys: unix::Signal,
}

pub(super) async fn run(args: &DevArgs, start: StartCluster, front: u32, directory: &Path) -> Result<(), CliError> {
    let signals = Signals::listen()?;
    let keys = signal(SignalKind::user_defined1())?;
    let group = own_group().filter(|_| setpgid(None, None).is_ok());
    let mut worker = Worker { front, group, signals, keys };
    let descendants = Descendants::adopt().ok();
    std::fs::DirBuilder::new().mode(0o700).create(directory).map_err(|error| {
        CliError::new(format!("cannot create {}: {error}; set TMPDIR to a writable directory", directory.display()))
    })?;
    let status = worker.serve(args, start, directory).await.unwrap_or_else(|error| {
        complain(&error.to_string());
        ExitStatus::from_raw(i32::from(error.code.max(1)) << 8)
    });
    end_all(descendants.as_ref()).await;
    logging::finish();
    // A new program ends all threads at once. So no broker creates files during the removal, and nobody waits for the
    // clean stop of data that are thrown away.
    let _failed = own_program(directory).arg(format!("--worker-status={}", status.into_raw())).exec();
    remove_and_exit(directory, status)
}

impl Worker {
    async fn serve(&mut self, args: &DevArgs, start: StartCluster, directory: &Path) -> Result<ExitStatus, CliError> {
        let cluster = args.cluster.clone();
        let path = directory.to_owned();
        let (report, started) = tokio::sync::oneshot::channel();
        std::thread::Builder::new().spawn(move || drop(report.send(start(&cluster, &path))))?;
        let started = tokio::select! {
            started = started => started.map_err(|_| CliError::new("the start of the brokers has panicked"))?,
            ending = self.stopped() => return Ok(ExitStatus::from_raw(i32::from(ending.exit_code()) - 128)),
        };
        let mut addresses = started.map_err(|error| CliError::new(chain(&error)))?;
        addresses["data_dir"] = directory.display().to_string().into();
        addresses["pid"] = self.front.into();
        let line = format!("{addresses}\n");
        let Some((program, arguments)) = args.command.split_first() else {
            io::stdout().write_all(line.as_bytes())?;
            self.stopped().await;
            return Ok(ExitStatus::default());
        };
        let _unread = io::stderr().write_all(line.as_bytes());
        let command = self.spawn(program, arguments, &addresses)?;
        self.supervise(command).await
    }

    /// Waits for a reason to stop while no command runs.
    async fn stopped(&mut self) -> StopSignal {
        tokio::select! {
            ending = self.signals.wait() => ending,
            _ = self.keys.recv() => StopSignal::Interrupt,
            () = orphaned(self.front) => StopSignal::Terminate,
        }
    }

    fn spawn(&self, program: &OsString, arguments: &[OsString], addresses: &Value) -> Result<Pid, CliError> {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .envs(VARIABLES.map(|(name, field)| (name, addresses[field].as_str().unwrap_or_default())));
        // That file has the login and the addresses of another cluster.
        command.env_remove("MILLRACE_CLIENT_CONFIG").env_remove("MILLRACE_CLIENT_PROFILE");
        if let Some(group) = self.group {
            command.process_group(group);
        }
        command.spawn().map(|child| Pid::from_child(&child)).map_err(|error| {
            let code = if error.kind() == ErrorKind::NotFound { EXIT_NO_COMMAND } else { EXIT_CANNOT_RUN };
            CliError::with_code(code, format!("cannot run {}: {error}", program.display()))
        })
    }

    /// Waits for the command, and passes signals on to it.
    async fn supervise(&mut self, command: Pid) -> Result<ExitStatus, CliError> {
        let mut children = signal(SignalKind::child())?;
        let mut status = None;
        let mut is_ending = false;
        // The time runs from the first poll.
        let grace = async { tokio::time::sleep(GRACE).await };
        tokio::pin!(grace);
        while reap(command, &mut status) && status.is_none() {
            let ending = tokio::select! {
                _ = children.recv() => continue,
                ending = self.signals.wait() => ending,
                () = orphaned(self.front), if !is_ending => StopSignal::Terminate,
                () = &mut grace, if is_ending => {
                    let _ended = kill_process(command, Signal::KILL);
                    break;
                }
            };
            is_ending = true;
            forward(command, ending);
        }
        Ok(status.unwrap_or_else(|| ExitStatus::from_raw(Signal::KILL.as_raw())))
    }
}
