//! The brokers of a run: their processes, files and admin interfaces.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use millrace_driver::brokers::{Brokers, Launch};
use millrace_driver::child::failed;
use millrace_driver::error::BenchError;
use millrace_kit::launch::isolated;
use millrace_kit::{Launcher, Place, Signal, http};

use super::network::{Network, Node};
use super::replicas::differing;

/// Time limit for a response of a broker's admin interface.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a graceful stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

const SETTINGS: &[&str] = &[
    // Let the background scan for corruption (the scrub) read 32 MiB/s, so that it finds the injected corruption before
    // the run ends.
    "log.scrub.bytes.per.second=33554432",
    "log.retention.check.interval.ms=1000",
    "offsets.topic.num.partitions=4",
    "min.insync.replicas=2",
];

/// The brokers of a run, numbered from 1. Dropping the cluster kills them and, unless `keep` is set, deletes their
/// files.
#[derive(Debug)]
pub(crate) struct Cluster {
    network: Network,
    launcher: Launcher,
    keep: bool,
    brokers: Node,
    processes: Brokers,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.processes = Brokers::default();
        if !self.keep {
            let _ignored = std::fs::remove_dir_all(&self.launcher.folder);
        }
    }
}

impl Cluster {
    /// Starts brokers 1 to `brokers`, with their files in `folder`. Dropping the cluster deletes that folder, unless
    /// `keep` is set.
    ///
    /// # Errors
    /// A file cannot be written, or the program does not run.
    pub(crate) fn start(
        network: Network,
        program: &Path,
        folder: &Path,
        keep: bool,
        brokers: Node,
    ) -> Result<Self, BenchError> {
        std::fs::create_dir_all(folder).map_err(failed(0, "make the folder of"))?;
        let addresses = &network.addresses;
        let place = |id| Place { client: addresses.client(id), peer: network.peer(id, id), admin: addresses.admin(id) };
        let launcher = Launcher::new(program, folder, SETTINGS, (1..=brokers).map(place).collect());
        // A run handles signals itself, since it must also remove its network. So this is no `Brokers::start`.
        let mut cluster = Self { network, launcher, keep, brokers, processes: Brokers::default() };
        let way = |from, to| cluster.network.peer(from as Node, to as Node);
        cluster
            .launcher
            .list_by("history", brokers.into(), "", &way)
            .map_err(failed(1, "write the cluster file of"))?;
        cluster.ids().try_for_each(|id| cluster.launch(id))?;
        Ok(cluster)
    }

    /// Starts the process of a broker.
    pub(crate) fn launch(&mut self, id: Node) -> Result<(), BenchError> {
        let command = self.network.inside(id, self.launcher.listed(id.into()));
        self.processes.add(Launch::at(&self.launcher, id.into(), command))
    }

    /// File with a broker's log messages.
    pub(crate) fn log(&self, id: Node) -> PathBuf {
        self.launcher.log(id.into())
    }

    /// Data directory of a broker.
    pub(crate) fn data(&self, id: Node) -> PathBuf {
        self.launcher.directory(id.into())
    }

    /// Folder with all files of the run.
    pub(crate) fn folder(&self) -> &Path {
        &self.launcher.folder
    }

    /// Prevents the run's folder from being deleted when the cluster is dropped.
    pub(crate) fn keep(&mut self) {
        self.keep = true;
    }

    /// The network between the brokers.
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// Bootstrap addresses for clients.
    pub(crate) fn bootstrap(&self) -> String {
        self.launcher.bootstrap()
    }

    /// Ids of all brokers.
    pub(crate) fn ids(&self) -> impl Iterator<Item = Node> + use<> {
        1..=self.brokers
    }

    /// Sends a signal to a broker's process.
    ///
    /// # Errors
    /// The process does not exist.
    pub(crate) fn signal(&mut self, id: Node, signal: Signal) -> Result<(), BenchError> {
        self.processes.process(id.into())?.signal(signal).map_err(failed(id, "signal"))
    }

    /// Returns the exit status of a broker's process, or `None` while it runs.
    ///
    /// # Errors
    /// The system call fails.
    pub(crate) fn ended(&mut self, id: Node) -> Result<Option<std::process::ExitStatus>, BenchError> {
        self.processes.process(id.into())?.ended().map_err(failed(id, "wait for"))
    }

    /// Stops all brokers gracefully, runs `millrace check` on their data directories, and compares their logs. Returns
    /// the problems found.
    ///
    /// # Errors
    /// A process cannot be signalled, does not stop in time, or the program does not run.
    pub(crate) fn stop_and_check(&mut self) -> Result<Vec<String>, BenchError> {
        for id in self.ids() {
            self.signal(id, Signal::TERM)?;
        }
        let mut faults = Vec::new();
        for id in self.ids() {
            let status = self.processes.await_exit(id.into(), STOP_TIMEOUT)?;
            if !status.success() {
                faults.push(format!("broker {id} stopped with {status}"));
            }
            let check = isolated(&self.launcher.program).arg("check").arg(self.data(id)).output();
            let check = check.map_err(failed(id, "check"))?;
            if !check.status.success() {
                faults.push(format!("broker {id}: {}", String::from_utf8_lossy(&check.stdout).trim()));
            }
        }
        let folders: Vec<(Node, PathBuf)> = self.ids().map(|id| (id, self.data(id))).collect();
        faults.extend(differing(&folders).map_err(failed(0, "compare the logs of"))?);
        Ok(faults)
    }
}

/// Sends a GET request to the admin interface of a broker, and returns the body of the response.
///
/// # Errors
/// There is no response, or its status is not 200.
pub(crate) fn get(network: &Network, id: Node, path: &str) -> io::Result<String> {
    match http::request(network.connect_admin(id)?, RESPONSE_TIMEOUT, "GET", path, "")? {
        (200, body) => Ok(body),
        (status, _) => Err(io::Error::other(format!("HTTP status {status}"))),
    }
}
