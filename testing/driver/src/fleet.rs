//! Brokers that join and leave, and the commands that an operator gives them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use millrace_kit::launch::isolated;
use millrace_kit::{Launcher, Place, Process, Signal, poll};
use serde_json::Value;

use crate::brokers::{Brokers, Launch};
use crate::child::{self, failed};
use crate::error::BenchError;
use crate::owned::Folder;
use crate::raw::Cluster;
use crate::watched::TIMEOUT;

/// The maximum number of brokers in a scenario.
const BROKERS: u16 = 6;

/// How many lines from the end of each broker's log are shown after a failure.
const LOG_LINES: usize = 15;

/// Brokers on the loopback address. Broker `n` has the id `n`.
#[derive(Debug)]
pub struct Fleet {
    /// The brokers' addresses and settings.
    pub launcher: Launcher,
    running: Brokers,
    /// Declared after `running`, so that the brokers are killed before the folder is deleted.
    folder: Folder,
}

impl Fleet {
    /// Prepares a folder in `parent`, and three ports for each broker from `port` on. Starts no broker.
    pub fn new(program: &Path, parent: Option<&Path>, port: u16) -> Result<Self, BenchError> {
        let folder = Folder::make(parent, "membership").map_err(failed(1, "make the folder of"))?;
        let program = std::path::absolute(program).map_err(failed(1, "find the program of"))?;
        let places = (0..BROKERS).map(|at| port + 3 * at).map(|at| Place::local(at, at + 1, Some(at + 2))).collect();
        let launcher = Launcher::new(&program, folder.path(), &["group.initial.rebalance.delay.ms=0"], places);
        launcher.list("listed", 3).map_err(failed(1, "write the cluster file of"))?;
        Ok(Self { launcher, running: Brokers::default(), folder })
    }

    /// The address of broker `n` for clients.
    pub fn address(&self, n: u16) -> String {
        self.launcher.place(n.into()).client.clone()
    }

    /// Starts broker `n`, which joins a running broker if there is one, and waits until it answers clients.
    pub fn start(&mut self, n: u16) -> Result<(), BenchError> {
        let seed = self.running().first().map(|id| *id as usize);
        let command = self.launcher.joining(n.into(), seed.as_slice(), &["--broker-id", &n.to_string()]);
        self.running.add(Launch::at(&self.launcher, n.into(), command))?;
        self.await_answer(n)
    }

    /// Starts `program` as broker `n` of a cluster file that lists three brokers. If broker `n` is running, stops it
    /// first.
    pub fn start_listed(&mut self, n: u16, program: &Path) -> Result<(), BenchError> {
        if self.running().contains(&n.into()) {
            self.running.signal(n.into(), Signal::TERM)?;
            self.await_exit(n)?;
        }
        let launcher = Launcher { program: program.to_owned(), ..self.launcher.clone() };
        self.running.add(Launch::at(&launcher, n.into(), launcher.listed(n.into())))
    }

    /// Waits until broker `n` answers clients.
    pub fn await_answer(&self, n: u16) -> Result<(), BenchError> {
        until(&format!("broker {n} does not answer"), || Cluster::open(&self.address(n)).is_ok())
    }

    /// Sends SIGKILL to broker `n`, and returns without waiting for it to exit. Dropping the returned process waits for
    /// that.
    pub fn kill(&mut self, n: u16) -> Result<Process, BenchError> {
        self.running.signal(n.into(), Signal::KILL)?;
        Ok(self.running.remove(n.into())?.1)
    }

    /// Removes the data of broker `n`, which must not be running.
    pub fn wipe(&self, n: u16) -> Result<(), BenchError> {
        std::fs::remove_dir_all(self.launcher.directory(n.into())).map_err(failed(n, "remove the data of"))
    }

    /// The running brokers.
    pub fn running(&self) -> Vec<i32> {
        self.running.ids()
    }

    /// Waits until broker `n` has exited by itself, as a removed broker does.
    pub fn await_exit(&mut self, n: u16) -> Result<(), BenchError> {
        let status = self.running.await_exit(n.into(), TIMEOUT)?;
        self.running.remove(n.into())?;
        if status.success() { Ok(()) } else { Err(BenchError::Options(format!("broker {n} has ended with {status}"))) }
    }

    /// Runs `millrace cluster` against the admin interface of broker `n`, with `line` as its arguments. Returns the
    /// output.
    pub fn cluster(&self, n: u16, line: &str) -> Result<String, BenchError> {
        self.command(&format!("cluster {line} --admin {}", self.launcher.place(n.into()).admin))
    }

    /// Waits until broker `n` reports `brokers` reachable brokers and `acceptors` voters of the metadata log.
    pub fn await_size(&self, n: u16, brokers: usize, acceptors: usize) -> Result<(), BenchError> {
        until(&format!("the cluster has not reached {brokers} brokers and {acceptors} acceptors"), || {
            let status = self.status(n);
            let reachable = status["brokers"].as_array().into_iter().flatten().filter(|one| one["reachable"] == true);
            reachable.count() == brokers && status["acceptors"].as_array().map(Vec::len) == Some(acceptors)
        })
    }

    /// Waits until broker `n` reports no operation in progress.
    pub fn await_operations(&self, n: u16) -> Result<(), BenchError> {
        until("an operation has not ended", || self.status(n)["operations"].as_array().is_some_and(Vec::is_empty))
    }

    /// The state of the cluster as broker `n` reports it, or null if it does not answer.
    fn status(&self, n: u16) -> Value {
        self.cluster(n, "status --json").ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
    }

    /// Runs `millrace` with `line`, split at spaces, as its arguments. Returns the standard output.
    pub fn command(&self, line: &str) -> Result<String, BenchError> {
        let mut command = isolated(&self.launcher.program);
        let folder = self.folder.path();
        child::run(command.args(line.split_whitespace()).stdin(Stdio::null()), line, folder, TIMEOUT)?;
        std::fs::read_to_string(folder.join("output")).map_err(failed(1, "read the output of the command line of"))
    }

    /// Prints the end of each broker's log, since the folder is about to be deleted.
    pub fn print_logs(&self) {
        for n in 1..=BROKERS {
            let log = std::fs::read_to_string(self.launcher.log(n.into())).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            lines[lines.len().saturating_sub(LOG_LINES)..].iter().for_each(|line| eprintln!("broker {n}: {line}"));
        }
    }
}

/// Waits until `holds` returns true. After a timeout, fails with `what` as the message.
fn until(what: &str, mut holds: impl FnMut() -> bool) -> Result<(), BenchError> {
    let late = || BenchError::Timeout { what: what.to_owned(), seconds: TIMEOUT.as_secs() };
    poll(TIMEOUT, Duration::from_millis(100), || holds().then_some(())).ok_or_else(late)
}
