//! Starts, ends and restarts the processes of the brokers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use millrace_kit::launch::{cluster_file, enlist, serve};
use millrace_kit::{Process, Signal};

use super::options::Action;
use crate::child::{self, failed};
use crate::error::BenchError;
use crate::owned;

/// How long to wait for a broker to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The command line of a broker.
#[derive(Debug)]
pub(crate) struct Launch {
    /// The broker's id.
    pub(crate) id: i32,
    command: Command,
    /// The file to which the broker's standard error is appended. If `None`, it goes to this tool's standard error.
    pub(crate) log: Option<PathBuf>,
}

impl Launch {
    /// Parses the values of `--broker ID=COMMAND`. These commands keep the environment, which may configure them.
    pub(crate) fn parse_all(options: &[String]) -> Result<Vec<Self>, BenchError> {
        let split = |text: &String| {
            let (id, command) = text.split_once('=')?;
            let mut words = command.split_whitespace();
            let mut command = Command::new(words.next()?);
            command.args(words).stdin(Stdio::null()).stdout(Stdio::null());
            Some(Self { id: id.trim().parse().ok()?, command, log: None })
        };
        let read =
            |text| split(text).ok_or_else(|| BenchError::Options(format!("--broker: `{text}` is not ID=COMMAND")));
        options.iter().map(read).collect()
    }

    /// Returns the brokers of the Millrace cluster `name` with their files in `folder`, and their bootstrap addresses.
    /// Each has a port for clients and one for peers.
    pub(crate) fn cluster(
        program: &Path,
        name: &str,
        folder: &Path,
        ports: &[(u16, u16)],
        settings: &[String],
    ) -> Result<(Vec<Self>, String), BenchError> {
        let address = |port| format!("127.0.0.1:{port}");
        let listed = cluster_file(name, (1..).zip(ports.iter().map(|(_, peer)| address(peer))));
        let clients: Vec<String> = ports.iter().map(|(client, _)| address(client)).collect();
        let launch = |(id, client): (u16, &String)| {
            let mut command = serve(program, &folder.join(id.to_string()), client, "", settings);
            enlist(command.stdout(Stdio::null()), id.into(), &folder.join("cluster.toml"), &listed)
                .map_err(failed(id, "write the cluster file of"))?;
            Ok(Self { id: id.into(), command, log: None })
        };
        Ok(((1..).zip(&clients).map(launch).collect::<Result<_, BenchError>>()?, clients.join(",")))
    }

    fn start(&mut self) -> Result<Process, BenchError> {
        match &self.log {
            Some(log) => child::start(self.id, &mut self.command, log),
            None => owned::start(&mut self.command).map_err(failed(self.id, "start")),
        }
    }
}

/// The brokers' processes. They are killed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Brokers(BTreeMap<i32, (Launch, Process)>);

impl Brokers {
    /// Starts all brokers.
    pub(crate) fn start(launches: Vec<Launch>) -> Result<Self, BenchError> {
        let mut brokers = BTreeMap::new();
        for mut launch in launches {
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
        child::await_exit(id, process, STOP_TIMEOUT)?;
        *process = launch.start()?;
        Ok(())
    }

    fn signal(&mut self, id: i32, signal: Signal) -> Result<(), BenchError> {
        child::signal(id, &mut self.broker(id)?.1, signal)
    }

    fn broker(&mut self, id: i32) -> Result<&mut (Launch, Process), BenchError> {
        let unknown = || BenchError::Options(format!("broker {id} is the leader, but has no --broker"));
        self.0.get_mut(&id).ok_or_else(unknown)
    }
}
