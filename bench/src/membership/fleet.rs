//! The broker processes of one scenario (a `Story`), and the commands that an operator gives them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use millrace_kit::launch::{cluster_file, enlist, isolated, serve};
use millrace_kit::{Process, Signal, poll};
use serde_json::Value;

use super::Membership;
use crate::child::{self, failed};
use crate::error::BenchError;
use crate::failover::PATIENCE;
use crate::owned::Folder;
use crate::raw::Cluster;

/// The maximum number of brokers in a scenario.
const BROKERS: u16 = 6;

/// How many lines from the end of each broker's log are shown after a failure.
const LOG_LINES: usize = 15;

/// Brokers on the loopback address. Broker `n` has the id `n`.
#[derive(Debug)]
pub(super) struct Fleet {
    program: PathBuf,
    port: u16,
    /// Further settings of every broker, each as `KEY=VALUE`.
    pub(super) settings: &'static [&'static str],
    running: BTreeMap<u16, Process>,
    /// Declared after `running`, so that the brokers are killed before the folder is deleted.
    folder: Folder,
}

impl Fleet {
    pub(super) fn new(options: &Membership) -> Result<Self, BenchError> {
        let folder = Folder::make(options.folder.as_deref(), "membership").map_err(failed(1, "make the folder of"))?;
        let program = std::path::absolute(&options.millrace).map_err(failed(1, "find the program of"))?;
        Ok(Self { program, port: options.port, settings: &[], running: BTreeMap::new(), folder })
    }

    /// The address of broker `n` for clients.
    pub(super) fn address(&self, n: u16) -> String {
        self.socket(n, 0)
    }

    /// The client addresses of all brokers that a scenario may start, separated by commas.
    pub(super) fn bootstrap(&self) -> String {
        (1..=BROKERS).map(|n| self.address(n)).collect::<Vec<_>>().join(",")
    }

    fn socket(&self, n: u16, offset: u16) -> String {
        format!("127.0.0.1:{}", self.port + 3 * (n - 1) + offset)
    }

    /// Starts broker `n`, which joins a running broker if there is one, and waits until it answers clients.
    pub(super) fn start(&mut self, n: u16) -> Result<(), BenchError> {
        let mut command = self.serve(n, &self.program);
        command.args(["--broker-id", &n.to_string(), "--peer", &self.socket(n, 1)]);
        if let Some(seed) = self.running.keys().next() {
            command.args(["--join", &self.socket(*seed, 1)]);
        }
        self.spawn(n, command)?;
        self.await_answer(n)
    }

    /// Starts `program` as broker `n` of a cluster file that lists three brokers. If broker `n` is running, stops it
    /// first.
    pub(super) fn start_listed(&mut self, n: u16, program: &Path) -> Result<(), BenchError> {
        if let Some(process) = self.running.get_mut(&n) {
            child::signal(n, process, Signal::TERM)?;
            self.await_exit(n)?;
        }
        let (mut command, file) = (self.serve(n, program), self.folder.path().join(format!("{n}.toml")));
        let listed = cluster_file("listed", (1..).zip([1, 2, 3].map(|id| self.socket(id, 1))));
        enlist(&mut command, n.into(), &file, &listed).map_err(failed(n, "write the cluster file of"))?;
        self.spawn(n, command)
    }

    fn serve(&self, n: u16, program: &Path) -> Command {
        let settings = [self.settings, &["group.initial.rebalance.delay.ms=0"]].concat();
        serve(program, &self.folder.path().join(n.to_string()), &self.address(n), &self.socket(n, 2), &settings)
    }

    fn spawn(&mut self, n: u16, mut command: Command) -> Result<(), BenchError> {
        self.running.insert(n, child::start(n, &mut command, &self.log(n))?);
        Ok(())
    }

    /// Waits until broker `n` answers clients.
    pub(super) fn await_answer(&self, n: u16) -> Result<(), BenchError> {
        until(&format!("broker {n} does not answer"), || Cluster::open(&self.address(n)).is_ok())
    }

    /// Sends SIGKILL to broker `n`, and returns without waiting for it to exit. Dropping the returned process waits for
    /// that.
    pub(super) fn kill(&mut self, n: u16) -> Result<Process, BenchError> {
        let mut process = self.take(n)?;
        child::signal(n, &mut process, Signal::KILL)?;
        Ok(process)
    }

    /// Removes the data of broker `n`, which must not be running.
    pub(super) fn wipe(&self, n: u16) -> Result<(), BenchError> {
        std::fs::remove_dir_all(self.folder.path().join(n.to_string())).map_err(failed(n, "remove the data of"))
    }

    /// The running brokers.
    pub(super) fn running(&self) -> Vec<u16> {
        self.running.keys().copied().collect()
    }

    /// Waits until broker `n` has exited by itself, as a removed broker does.
    pub(super) fn await_exit(&mut self, n: u16) -> Result<(), BenchError> {
        let status = child::await_exit(n.into(), &mut self.take(n)?, PATIENCE)?;
        if status.success() { Ok(()) } else { Err(BenchError::Options(format!("broker {n} has ended with {status}"))) }
    }

    fn take(&mut self, n: u16) -> Result<Process, BenchError> {
        self.running.remove(&n).ok_or_else(|| BenchError::Options(format!("broker {n} does not run")))
    }

    /// Runs `millrace cluster` against the admin interface of broker `n`, with `line` as its arguments. Returns the
    /// output.
    pub(super) fn cluster(&self, n: u16, line: &str) -> Result<String, BenchError> {
        self.command(&format!("cluster {line} --admin {}", self.socket(n, 2)))
    }

    /// Waits until broker `n` reports `brokers` reachable brokers and `acceptors` voters of the metadata log.
    pub(super) fn await_size(&self, n: u16, brokers: usize, acceptors: usize) -> Result<(), BenchError> {
        until(&format!("the cluster has not reached {brokers} brokers and {acceptors} acceptors"), || {
            let status = self.status(n);
            let reachable = status["brokers"].as_array().into_iter().flatten().filter(|one| one["reachable"] == true);
            reachable.count() == brokers && status["acceptors"].as_array().map(Vec::len) == Some(acceptors)
        })
    }

    /// Waits until broker `n` reports no operation in progress.
    pub(super) fn await_operations(&self, n: u16) -> Result<(), BenchError> {
        until("an operation has not ended", || self.status(n)["operations"].as_array().is_some_and(Vec::is_empty))
    }

    /// The state of the cluster as broker `n` reports it, or null if it does not answer.
    fn status(&self, n: u16) -> Value {
        self.cluster(n, "status --json").ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
    }

    /// Runs `millrace` with `line`, split at spaces, as its arguments. Returns the standard output.
    pub(super) fn command(&self, line: &str) -> Result<String, BenchError> {
        let (mut command, folder) = (isolated(&self.program), self.folder.path());
        child::run(command.args(line.split_whitespace()).stdin(Stdio::null()), line, folder, PATIENCE)?;
        std::fs::read_to_string(folder.join("output")).map_err(failed(1, "read the output of the command line of"))
    }

    /// Prints the end of each broker's log, since the folder is about to be deleted.
    pub(super) fn print_logs(&self) {
        for (n, log) in (1..=BROKERS).filter_map(|n| Some((n, std::fs::read_to_string(self.log(n)).ok()?))) {
            let lines: Vec<&str> = log.lines().collect();
            lines[lines.len().saturating_sub(LOG_LINES)..].iter().for_each(|line| eprintln!("broker {n}: {line}"));
        }
    }

    fn log(&self, n: u16) -> PathBuf {
        self.folder.path().join(format!("{n}.log"))
    }
}

/// Waits until `holds` returns true. After a timeout, fails with `what` as the message.
fn until(what: &str, mut holds: impl FnMut() -> bool) -> Result<(), BenchError> {
    let late = || BenchError::Timeout { what: what.to_owned(), seconds: PATIENCE.as_secs() };
    poll(PATIENCE, Duration::from_millis(100), || holds().then_some(())).ok_or_else(late)
}
