//! Starts, ends and restarts the processes of the brokers.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use super::options::Action;
use crate::child::failed;
use crate::error::BenchError;
use crate::owned::Process;

/// How long to wait for a broker to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The command line of a broker.
#[derive(Debug, Clone)]
pub(crate) struct Launch {
    /// The broker's id.
    pub(crate) id: i32,
    /// Program and arguments.
    pub(crate) command: Vec<String>,
    /// The file to which the broker's standard error is appended. If `None`, it goes to this tool's standard error.
    pub(crate) log: Option<PathBuf>,
}

impl Launch {
    /// Parses the values of `--broker ID=COMMAND`.
    pub(crate) fn parse_all(options: &[String]) -> Result<Vec<Self>, BenchError> {
        let split = |text: &String| {
            let (id, command) = text.split_once('=')?;
            let words: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
            let id = id.trim().parse().ok()?;
            (!words.is_empty()).then_some(Self { id, command: words, log: None })
        };
        let read =
            |text| split(text).ok_or_else(|| BenchError::Options(format!("--broker: `{text}` is not ID=COMMAND")));
        options.iter().map(read).collect()
    }

    fn start(&self) -> Result<Process, BenchError> {
        let (program, arguments) = self
            .command
            .split_first()
            .ok_or_else(|| BenchError::Options("the command of a broker is empty".to_owned()))?;
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
        if let Some(log) = &self.log {
            let log = File::options().append(true).create(true).open(log);
            command.stderr(log.map_err(failed(self.id, "open the log of"))?);
        }
        Process::start(&mut command).map_err(failed(self.id, "start"))
    }
}

/// The brokers' processes. They are killed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Brokers(BTreeMap<i32, (Launch, Process)>);

impl Brokers {
    /// Starts all brokers.
    pub(crate) fn start(launches: Vec<Launch>) -> Result<Self, BenchError> {
        let mut brokers = BTreeMap::new();
        for launch in launches {
            let process = launch.start()?;
            brokers.insert(launch.id, (launch, process));
        }
        Ok(Self(brokers))
    }

    /// Kills, pauses or gracefully stops broker `id`, by sending the signal for `action`.
    pub(crate) fn end(&mut self, id: i32, action: Action) -> Result<(), BenchError> {
        self.signal(id, action.signal())
    }

    /// Undoes `action`: restarts a broker that has exited, or resumes a paused one.
    pub(crate) fn bring_back(&mut self, id: i32, action: Action) -> Result<(), BenchError> {
        match action {
            Action::Kill | Action::Term => self.restart(id),
            Action::Stop => self.signal(id, Signal::CONT),
        }
    }

    /// Waits until a process has exited and starts it again.
    fn restart(&mut self, id: i32) -> Result<(), BenchError> {
        let (launch, process) = self.broker(id)?;
        if process.wait(STOP_TIMEOUT).map_err(failed(id, "wait for"))?.is_none() {
            let what = format!("broker {id} has not exited");
            return Err(BenchError::Timeout { what, seconds: STOP_TIMEOUT.as_secs() });
        }
        *process = launch.start()?;
        Ok(())
    }

    fn signal(&mut self, id: i32, signal: Signal) -> Result<(), BenchError> {
        self.broker(id)?.1.signal(signal).map_err(failed(id, "signal"))
    }

    fn broker(&mut self, id: i32) -> Result<&mut (Launch, Process), BenchError> {
        let unknown = || BenchError::Options(format!("broker {id} is the leader, but has no --broker"));
        self.0.get_mut(&id).ok_or_else(unknown)
    }
}
