//! Starts, stops and queries a broker with a folder of its own.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use millrace_driver::brokers::{Brokers, Launch};
use millrace_driver::child::{self, failed};
use millrace_driver::error::BenchError;
use millrace_driver::owned::Folder;
use millrace_driver::process::{BrokerUse, Meter};
use millrace_driver::raw::{Cluster, Connection};
use millrace_driver::watched::{TIMEOUT, await_brokers};
use millrace_kit::launch::{isolated, with_descriptors};
use millrace_kit::{Launcher, Place, Signal, poll};

use super::Growth;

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

/// Broker 1, which is measured, and the rest of its cluster. Dropping the value ends them and deletes their files.
#[derive(Debug)]
pub(super) struct Broker {
    launcher: Launcher,
    brokers: Brokers,
    /// Declared after `brokers`, so that they are killed before the folder is deleted.
    folder: Folder,
}

impl Broker {
    /// Starts a single broker without data, and waits until it responds.
    pub(super) fn start(options: &Growth, setup: Setup) -> Result<Self, BenchError> {
        Self::start_cluster(options, setup, 1)
    }

    /// Starts a cluster without data, and waits until its first broker knows all others.
    pub(super) fn start_cluster(options: &Growth, setup: Setup, size: u16) -> Result<Self, BenchError> {
        if options.port.checked_add(2 * size - 1).is_none() {
            return Err(BenchError::Options(format!("--port is too high for {size} brokers with two ports each")));
        }
        let folder = Folder::make(options.folder.as_deref(), "growth").map_err(failed(1, "make the folder of"))?;
        let program = std::path::absolute(&options.millrace).map_err(failed(1, "find the program of"))?;
        let places = (0..size).map(|at| options.port + 2 * at).map(|port| Place::local(port, port + 1, None));
        let launcher = Launcher::new(&program, folder.path(), setup.settings, places.collect());
        let mut launches = Launch::cluster(&launcher, "growth")?;
        if let Some(most) = setup.descriptors {
            launches.iter_mut().for_each(|launch| launch.command = with_descriptors(most, &launch.command));
        }
        let broker = Self { launcher, brokers: Brokers::start(launches)?, folder };
        await_brokers(&broker.address(), size.into())?;
        Ok(broker)
    }

    /// Waits until the broker responds to clients.
    pub(super) fn await_ready(&self) -> Result<Cluster, BenchError> {
        let open = || Cluster::open(&self.address());
        // One more attempt gives the error.
        poll(TIMEOUT, POLL, || open().ok()).map_or_else(open, Ok)
    }

    /// The address for clients.
    pub(super) fn address(&self) -> String {
        self.launcher.place(1).client.clone()
    }

    /// The address for other brokers.
    pub(super) fn peer_address(&self) -> String {
        self.launcher.place(1).peer.clone()
    }

    /// Opens a connection to the broker.
    pub(super) fn connect(&self) -> Result<Connection, BenchError> {
        Connection::open(&self.address())
    }

    /// Ends broker `id` with `signal`, and returns how long that took.
    pub(super) fn stop(&mut self, id: i32, signal: Signal) -> Result<Duration, BenchError> {
        let begun = Instant::now();
        self.brokers.signal(id, signal)?;
        self.brokers.await_exit(id, LIMIT).map(|_| begun.elapsed())
    }

    /// Starts all brokers again.
    pub(super) fn start_again(&mut self) -> Result<(), BenchError> {
        self.brokers.ids().into_iter().try_for_each(|id| self.brokers.restart(id))
    }

    /// CPU time and memory of the process.
    pub(super) fn usage(&self) -> Result<BrokerUse, BenchError> {
        Self::used(self.meter())
    }

    /// Begins a measurement of the process.
    pub(super) fn meter(&self) -> Meter {
        Meter::start(self.brokers.pid(1).as_slice())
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
        let text = std::fs::read_to_string(self.launcher.log(1)).map_err(failed(1, "read the log of"))?;
        Ok(text.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).count())
    }

    /// Runs the `millrace` command line against this broker, and returns how long it took.
    ///
    /// Standard input comes from the file named by `input`, if given. Standard output goes to a file called "output".
    /// Both are in the broker's folder.
    pub(super) fn command(&self, arguments: &[&str], input: Option<&str>) -> Result<Duration, BenchError> {
        let input = input.map_or(Ok(Stdio::null()), |name| File::open(self.path(name)).map(Stdio::from));
        let mut command = isolated(&self.launcher.program);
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
