//! The brokers of a run: their processes, files and admin interfaces.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::network::{Network, Node};
use super::replicas::differing;
use crate::child::{self, failed};
use crate::error::BenchError;

/// Time limit for a response of a broker's admin interface.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for a graceful stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval while waiting for a broker to reach an expected state.
pub(crate) const POLL: Duration = Duration::from_millis(20);

/// The brokers of a run, numbered from 1. Dropping the cluster kills them and, unless `keep` is set, deletes their
/// files.
#[derive(Debug)]
pub(crate) struct Cluster {
    network: Network,
    program: PathBuf,
    folder: PathBuf,
    keep: bool,
    settings: Vec<String>,
    processes: BTreeMap<Node, Child>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.values_mut() {
            // An error means that the process has already ended.
            let _ignored = process.kill();
            let _ignored = process.wait();
        }
        if !self.keep {
            let _ignored = std::fs::remove_dir_all(&self.folder);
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
        let settings = [
            // Let the background scan for corruption (the scrub) read 32 MiB/s, so that it finds the injected
            // corruption before the run ends.
            "log.scrub.bytes.per.second=33554432",
            "log.retention.check.interval.ms=1000",
            "offsets.topic.num.partitions=4",
            "min.insync.replicas=2",
        ];
        let settings = settings.map(str::to_owned).to_vec();
        let (program, folder) = (program.to_owned(), folder.to_owned());
        std::fs::create_dir_all(&folder).map_err(failed(0, "make the folder of"))?;
        let mut cluster = Self { network, program, folder, keep, settings, processes: BTreeMap::new() };
        for id in 1..=brokers {
            cluster.write_cluster_file(id, brokers).map_err(failed(id, "write the cluster file of"))?;
            cluster.launch(id)?;
        }
        Ok(cluster)
    }

    fn write_cluster_file(&self, id: Node, brokers: Node) -> io::Result<()> {
        let line = |to| format!("[[brokers]]\nid = {to}\npeer = \"{}\"\n", self.network.peer(id, to));
        let lines: String = (1..=brokers).map(line).collect();
        std::fs::write(self.folder.join(format!("{id}.toml")), format!("cluster_id = \"history\"\n{lines}"))
    }

    /// Starts the process of a broker.
    ///
    /// # Errors
    /// The program does not run.
    pub(crate) fn launch(&mut self, id: Node) -> Result<(), BenchError> {
        let log = File::options().append(true).create(true).open(self.log(id)).map_err(failed(id, "log of"))?;
        let mut command = self.network.command(id, &self.program);
        command.args(["serve", "--broker-id", &id.to_string(), "--cluster-file"]);
        command.arg(self.folder.join(format!("{id}.toml"))).arg("--data-dir").arg(self.data(id));
        command.args(["--listen", &self.network.addresses.client(id), "--admin", &self.network.addresses.admin(id)]);
        for setting in &self.settings {
            command.args(["--set", setting]);
        }
        let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.processes.insert(id, command.spawn().map_err(failed(id, "start"))?);
        Ok(())
    }

    /// File with a broker's log messages.
    pub(crate) fn log(&self, id: Node) -> PathBuf {
        self.folder.join(format!("{id}.log"))
    }

    /// Data directory of a broker.
    pub(crate) fn data(&self, id: Node) -> PathBuf {
        self.folder.join(id.to_string())
    }

    /// Folder with all files of the run.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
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
        self.ids().map(|id| self.network.addresses.client(id)).collect::<Vec<_>>().join(",")
    }

    /// Ids of all brokers.
    pub(crate) fn ids(&self) -> impl Iterator<Item = Node> + use<> {
        1..=self.processes.keys().copied().max().unwrap_or(0)
    }

    /// Sends a signal to a broker's process.
    ///
    /// # Errors
    /// The process does not exist.
    pub(crate) fn signal(&mut self, id: Node, signal: Signal) -> Result<(), BenchError> {
        child::signal(id, self.process(id)?, signal)
    }

    /// Returns the exit status of a broker's process, or `None` while it runs.
    ///
    /// # Errors
    /// The system call fails.
    pub(crate) fn ended(&mut self, id: Node) -> Result<Option<std::process::ExitStatus>, BenchError> {
        self.process(id)?.try_wait().map_err(failed(id, "wait for"))
    }

    fn process(&mut self, id: Node) -> Result<&mut Child, BenchError> {
        self.processes.get_mut(&id).ok_or_else(|| BenchError::Options(format!("broker {id} was never started")))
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
        let deadline = Instant::now() + STOP_TIMEOUT;
        let mut faults = Vec::new();
        for id in self.ids() {
            let status = loop {
                match self.ended(id)? {
                    Some(status) => break status,
                    None if Instant::now() < deadline => std::thread::sleep(POLL),
                    None => {
                        let what = format!("broker {id} has not stopped");
                        return Err(BenchError::Timeout { what, seconds: STOP_TIMEOUT.as_secs() });
                    }
                }
            };
            if !status.success() {
                faults.push(format!("broker {id} stopped with {status}"));
            }
            let check = std::process::Command::new(&self.program).arg("check").arg(self.data(id)).output();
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
    let mut stream = network.connect_admin(id)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
    let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes())?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let is_ok = head.split(' ').nth(1) == Some("200");
    if is_ok { Ok(body.to_owned()) } else { Err(io::Error::other(head.lines().next().unwrap_or_default().to_owned())) }
}

/// Returns the sum of a metric over all labels. `text` is the response of `/metrics`.
pub(crate) fn metric(text: &str, name: &str) -> u64 {
    let matches = |line: &&str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
    let values = text.lines().filter(matches).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.sum::<f64>() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_summed_over_its_labels() {
        let text =
            "# TYPE a_total counter\na_total{cause=\"start\"} 2\na_total{cause=\"scrub\"} 3\na_total_bytes 50\nb 1\n";
        assert_eq!((metric(text, "a_total"), metric(text, "b"), metric(text, "c")), (5, 1, 0));
    }
}
