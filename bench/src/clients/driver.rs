//! Builds and runs the test program of one Kafka client, and records when it reports acknowledgements.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use millrace_driver::error::BenchError;
use millrace_driver::{clock, owned};

/// Exit code of a build whose toolchain is missing (`EX_UNAVAILABLE`).
const UNAVAILABLE: i32 = 69;
/// Time limit for a client to exit. It is slightly longer than the longest delivery timeout of any client.
const END_TIMEOUT: Duration = Duration::from_secs(150);

/// The test program for one Kafka client: the script `drive` in that client's folder.
#[derive(Debug, Clone)]
pub(super) struct Driver {
    pub(super) name: String,
    program: PathBuf,
    build: PathBuf,
}

impl Driver {
    /// Returns the test programs in `folder` that are listed in `names`, or all of them if `names` is empty. Each will
    /// be built in its own subfolder of `build`.
    pub(super) fn find(folder: &Path, names: &[String], build: &Path) -> Result<Vec<Self>, BenchError> {
        let unreadable = |error| BenchError::Options(format!("--drivers {}: {error}", folder.display()));
        let mut all = Vec::new();
        for entry in std::fs::read_dir(folder).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
            let program = std::path::absolute(path.join("drive")).map_err(unreadable)?;
            if program.is_file() {
                let build = std::path::absolute(build.join(&name)).map_err(unreadable)?;
                all.push(Self { name, program, build });
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        if let Some(name) = names.iter().find(|name| !all.iter().any(|driver| driver.name == **name)) {
            let known: Vec<&str> = all.iter().map(|driver| driver.name.as_str()).collect();
            return Err(BenchError::Options(format!("unknown client `{name}`, expected one of: {}", known.join(", "))));
        }
        all.retain(|driver| names.is_empty() || names.contains(&driver.name));
        Ok(all)
    }

    /// Builds the program. Returns `None` on success, and `Some(reason)` if the client's toolchain is not installed.
    pub(super) fn build(&self) -> Result<Option<String>, BenchError> {
        let mut command = Command::new(&self.program);
        let output =
            command.arg("build").arg(&self.build).stdin(Stdio::null()).output().map_err(self.failed("build"))?;
        let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        match output.status.code() {
            Some(0) => Ok(None),
            Some(UNAVAILABLE) => Ok(Some(message)),
            _ => Err(BenchError::Options(format!(
                "client {} does not build: {message}\n{}",
                self.name,
                String::from_utf8_lossy(&output.stdout)
            ))),
        }
    }

    /// Starts the program, which produces until [`Running::stop`]. Its standard error goes to the file `log`.
    pub(super) fn run(&self, bootstrap: &str, topic: &str, rate: u64, log: &Path) -> Result<Running, BenchError> {
        let log = File::options().append(true).create(true).open(log).map_err(self.failed("open the log of"))?;
        let mut command = Command::new(&self.program);
        command.arg("run").arg(&self.build).args([bootstrap, topic, &rate.to_string()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut process = owned::start(&mut command).map_err(self.failed("start"))?;
        let results = Arc::<Results>::default();
        let (input, output, _) = process.pipes();
        let written = Arc::clone(&results);
        let reader = std::thread::spawn(move || written.read(output));
        Ok(Running { name: self.name.clone(), process, input, results, reader })
    }

    fn failed(&self, operation: &'static str) -> impl Fn(io::Error) -> BenchError {
        let address = format!("client {}", self.name);
        move |source| BenchError::Io { address: address.clone(), operation, source }
    }
}

/// The outcomes that a client has printed so far.
#[derive(Debug, Default, Clone)]
pub(super) struct Outcomes {
    /// The highest sequence number among the acknowledged records.
    highest: Option<u64>,
    /// Number of acknowledged records.
    pub(super) acknowledged: u64,
    /// Time of the last acknowledgement.
    last_ns: u64,
    /// The longest time between two acknowledgements.
    longest_ns: u64,
    /// Number of records that the client has failed to deliver.
    given_up: u64,
    /// The client's error message for the first failed record.
    pub(super) first_error: Option<String>,
    has_ended: bool,
}

impl Outcomes {
    /// Number of records that have failed, or that the client has passed over without any result.
    pub(super) fn undelivered(&self) -> u64 {
        let sent = self.highest.map_or(0, |highest| highest.saturating_add(1));
        self.given_up.max(sent.saturating_sub(self.acknowledged))
    }

    /// Records an `ack` or `error` line that the client printed at time `now`. Other lines are ignored.
    fn note(&mut self, line: &str, now: u64) {
        let mut words = line.splitn(3, ' ');
        let kind = words.next();
        let number = words.next().and_then(|number| number.parse::<u64>().ok());
        match (kind, number) {
            (Some("ack"), Some(number)) => {
                let before = if self.highest.is_none() { now } else { self.last_ns };
                self.longest_ns = self.longest_ns.max(now.saturating_sub(before));
                self.last_ns = now;
                self.acknowledged += 1;
                self.highest = self.highest.max(Some(number));
            }
            (Some("error"), Some(_)) => {
                self.given_up += 1;
                self.first_error.get_or_insert_with(|| words.next().unwrap_or_default().to_owned());
            }
            _ => {}
        }
    }
}

/// A client's outcomes, shared between the thread that parses the client's output and the thread that runs the trial.
#[derive(Debug, Default)]
struct Results {
    outcomes: Mutex<Outcomes>,
    changed: Condvar,
}

impl Results {
    fn lock(&self) -> MutexGuard<'_, Outcomes> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self, output: Option<ChildStdout>) {
        for line in output.into_iter().flat_map(|output| BufReader::new(output).lines()).map_while(Result::ok) {
            self.lock().note(&line, clock::now_ns());
            self.changed.notify_all();
        }
        self.lock().has_ended = true;
        self.changed.notify_all();
    }
}

/// A running client.
#[derive(Debug)]
pub(super) struct Running {
    name: String,
    process: millrace_kit::Process,
    input: Option<ChildStdin>,
    results: Arc<Results>,
    reader: JoinHandle<()>,
}

impl Running {
    /// Starts a new measurement of the longest gap between acknowledgements.
    pub(super) fn begin(&self) {
        self.results.lock().longest_ns = 0;
    }

    /// The longest gap between acknowledgements since [`Running::begin`]. The time since the last acknowledgement
    /// counts as a gap too.
    pub(super) fn longest_ms(&self) -> f64 {
        let outcomes = self.results.lock();
        let current = clock::now_ns().saturating_sub(outcomes.last_ns);
        outcomes.longest_ns.max(current) as f64 / 1e6
    }

    /// Waits until the highest acknowledged sequence number has grown by `records`. Returns `false` if that takes
    /// longer than `timeout`.
    pub(super) fn await_more(&self, records: u64, timeout: Duration) -> Result<bool, BenchError> {
        let outcomes = self.results.lock();
        let enough = outcomes.highest.unwrap_or(0).saturating_add(records);
        let lacking = |outcomes: &mut Outcomes| outcomes.highest.is_none_or(|it| it < enough) && !outcomes.has_ended;
        let waited = self.results.changed.wait_timeout_while(outcomes, timeout, lacking);
        let (outcomes, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if outcomes.has_ended {
            return Err(BenchError::Options(format!(
                "client {} exited unexpectedly; keep its log with --logs",
                self.name
            )));
        }
        Ok(outcomes.highest.is_some_and(|highest| highest >= enough))
    }

    /// Closes the client's standard input, which tells it to stop, and waits until it has exited.
    pub(super) fn stop(mut self) -> Result<Outcomes, BenchError> {
        drop(self.input.take());
        let io = |source| BenchError::Io { address: format!("client {}", self.name), operation: "wait for", source };
        if self.process.wait(END_TIMEOUT).map_err(io)?.is_none() {
            let what = format!("client {} has not exited", self.name);
            return Err(BenchError::Timeout { what, seconds: END_TIMEOUT.as_secs() });
        }
        self.reader.join().map_err(|_| BenchError::Worker)?;
        let outcomes = self.results.lock().clone();
        Ok(outcomes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_time_is_measured_between_acknowledgements() {
        let mut outcomes = Outcomes::default();
        for (line, now) in [("ack 0", 100), ("ack 1", 105), ("error 2 gone away", 150), ("noise", 160), ("ack 3", 190)]
        {
            outcomes.note(line, now);
        }
        assert_eq!((outcomes.highest, outcomes.longest_ns, outcomes.given_up), (Some(3), 85, 1));
        assert_eq!(outcomes.first_error.as_deref(), Some("gone away"));
        outcomes.note("ack 5", 200);
        assert_eq!(outcomes.undelivered(), 2, "record 4 has no result");
    }

    #[test]
    fn an_unknown_client_is_refused_with_a_list_of_the_known_ones() {
        let folder = owned::Folder::make(None, "drivers").unwrap();
        std::fs::create_dir(folder.path().join("one")).unwrap();
        std::fs::write(folder.path().join("one/drive"), "").unwrap();
        std::fs::write(folder.path().join("README.md"), "").unwrap();
        let found = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            Driver::find(folder.path(), &names, Path::new("build"))
        };
        assert_eq!(found(&[]).unwrap().len(), 1);
        assert_eq!(found(&["two"]).unwrap_err().to_string(), "unknown client `two`, expected one of: one");
    }
}
