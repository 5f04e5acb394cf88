//! Starts, stops and queries a broker with a folder of its own.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use millrace_kit::launch::{cluster_file, enlist, isolated, serve, with_descriptors};
use millrace_kit::{Process, Signal, poll};

use super::Growth;
use crate::child::{self, failed};
use crate::error::BenchError;
use crate::failover::{PATIENCE, Watched};
use crate::owned::Folder;
use crate::process::{BrokerUse, Meter};
use crate::raw::{Cluster, Connection};

/// Time limit for running a command or stopping the broker. A measurement that reaches it has failed.
pub(super) const LIMIT: Duration = Duration::from_secs(120);
/// Polling interval while waiting for a broker to reach an expected state.
pub(super) const POLL: Duration = Duration::from_millis(5);

/// Options of a broker, besides its addresses.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Setup {
    /// Configuration keys, as KEY=VALUE.
    pub(super) settings: &'static [&'static str],
    /// Limit on open file descriptors.
    pub(super) descriptors: Option<u32>,
}

/// The broker's process and files. Dropping the value ends the process and deletes the files.
#[derive(Debug)]
pub(super) struct Broker {
    program: PathBuf,
    id: u16,
    port: u16,
    launch: Command,
    process: Process,
    /// The broker's folder. Declared after `process`, so that the broker is killed before the folder is deleted.
    folder: Folder,
}

impl Broker {
    /// Starts a single broker without data, and waits until it responds.
    pub(super) fn start(options: &Growth, setup: Setup) -> Result<Self, BenchError> {
        let broker = Self::start_member(options, setup, 1, 1)?;
        broker.await_ready()?;
        Ok(broker)
    }

    /// Starts a cluster without data, and waits until its first broker knows all others. The ids begin at 1.
    pub(super) fn start_cluster(options: &Growth, setup: Setup, size: u16) -> Result<Vec<Self>, BenchError> {
        if options.port.checked_add(2 * size - 1).is_none() {
            return Err(BenchError::Options(format!("--port is too high for {size} brokers with two ports each")));
        }
        let brokers = (1..=size).map(|id| Self::start_member(options, setup, id, size));
        let brokers = brokers.collect::<Result<Vec<_>, _>>()?;
        let first = Watched { bootstrap: &format!("127.0.0.1:{}", options.port), topic: "", partition: 0 };
        first.when("a broker is missing", |cluster| Ok((cluster.brokers()? == brokers.len()).then_some(())))?;
        Ok(brokers)
    }

    fn start_member(options: &Growth, setup: Setup, id: u16, size: u16) -> Result<Self, BenchError> {
        let failed = |what| failed(id, what);
        let folder = Folder::make(options.folder.as_deref(), &format!("growth-{id}"));
        let folder = folder.map_err(failed("make the folder of"))?;
        let program = std::path::absolute(&options.millrace).map_err(failed("find the program of"))?;
        let port = |id| options.port + 2 * (id - 1);
        let listed = cluster_file("growth", (1..=size).map(|id| (id.into(), format!("127.0.0.1:{}", port(id) + 1))));
        let path = |name| folder.path().join(name);
        let mut launch = serve(&program, &path("data"), &format!("127.0.0.1:{}", port(id)), "", setup.settings);
        enlist(&mut launch, id.into(), &path("cluster.toml"), &listed).map_err(failed("write the cluster file of"))?;
        let mut launch = setup.descriptors.map(|most| with_descriptors(most, &launch)).unwrap_or(launch);
        let process = child::start(id, &mut launch, &path("log"))?;
        Ok(Self { program, id, port: port(id), launch, process, folder })
    }

    /// Waits until the broker responds to clients.
    pub(super) fn await_ready(&self) -> Result<Cluster, BenchError> {
        let open = || Cluster::open(&self.address());
        // One more attempt gives the error.
        poll(PATIENCE, POLL, || open().ok()).map_or_else(open, Ok)
    }

    /// The address for clients.
    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The address for other brokers.
    pub(super) fn peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.port + 1)
    }

    /// Opens a connection to the broker.
    pub(super) fn connect(&self) -> Result<Connection, BenchError> {
        Connection::open(&self.address())
    }

    /// Ends the process with `signal`, and returns how long that took.
    pub(super) fn stop(&mut self, signal: Signal) -> Result<Duration, BenchError> {
        let begun = Instant::now();
        child::signal(self.id, &mut self.process, signal)?;
        child::await_exit(self.id.into(), &mut self.process, LIMIT).map(|_| begun.elapsed())
    }

    /// Starts the process again.
    pub(super) fn start_again(&mut self) -> Result<(), BenchError> {
        self.process = child::start(self.id, &mut self.launch, &self.folder.path().join("log"))?;
        Ok(())
    }

    /// CPU time and memory of the process.
    pub(super) fn usage(&self) -> Result<BrokerUse, BenchError> {
        Self::used(self.meter())
    }

    /// Begins a measurement of the process.
    pub(super) fn meter(&self) -> Meter {
        Meter::start(&[self.process.id()])
    }

    /// Ends a measurement.
    pub(super) fn used(meter: Meter) -> Result<BrokerUse, BenchError> {
        meter.stop().ok_or_else(|| BenchError::Options("the broker has exited: see its log".to_owned()))
    }

    /// Path of a file or folder next to the broker's data.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Number of warnings and errors in the broker's log so far.
    pub(super) fn warnings(&self) -> Result<usize, BenchError> {
        let text = std::fs::read_to_string(self.path("log")).map_err(failed(1, "read the log of"))?;
        Ok(text.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).count())
    }

    /// Runs the `millrace` command line against this broker, and returns how long it took.
    ///
    /// Standard input comes from the file named by `input`, if given. Standard output goes to a file called "output".
    /// Both are in the broker's folder.
    pub(super) fn command(&self, arguments: &[&str], input: Option<&str>) -> Result<Duration, BenchError> {
        let input = input.map_or(Ok(Stdio::null()), |name| File::open(self.path(name)).map(Stdio::from));
        let mut command = isolated(&self.program);
        command.args(arguments).args(["--bootstrap", &self.address(), "--timeout", "60"]);
        command.stdin(input.map_err(failed(1, "read the input for"))?);
        child::run(&mut command, &arguments[..arguments.len().min(2)].join(" "), self.folder.path(), LIMIT)
    }

    /// Number of lines in the output of the last command.
    pub(super) fn output_lines(&self) -> Result<usize, BenchError> {
        let text = std::fs::read(self.path("output")).map_err(failed(1, "read the output of the command line of"))?;
        Ok(text.split(|byte| *byte == b'\n').count().saturating_sub(1))
    }
}
