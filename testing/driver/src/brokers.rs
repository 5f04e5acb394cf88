//! Starts, ends and restarts the processes of the brokers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use millrace_kit::launch::log_to;
use millrace_kit::{Launcher, Process, Signal};

use crate::child::failed;
use crate::error::BenchError;
use crate::owned;

/// How long a restart waits for the old process to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The command line of a broker.
#[derive(Debug)]
pub struct Launch {
    /// The broker's id.
    pub id: i32,
    /// The command, which is run again at each restart.
    pub command: Command,
    /// The file to which the broker's standard error is appended. If `None`, it goes to this tool's standard error.
    pub log: Option<PathBuf>,
}

impl Launch {
    /// Parses the values of `--broker ID=COMMAND`. These commands keep the environment, which may configure them.
    pub fn parse_all(options: &[String]) -> Result<Vec<Self>, BenchError> {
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

    /// Returns the broker of place `id` that runs `command`, with its log in the launcher's folder.
    pub fn at(launcher: &Launcher, id: usize, mut command: Command) -> Self {
        command.stdout(Stdio::null());
        Self { id: id as i32, command, log: Some(launcher.log(id)) }
    }

    /// Writes the files of the cluster `name`, and returns a broker for each place.
    pub fn cluster(launcher: &Launcher, name: &str) -> Result<Vec<Self>, BenchError> {
        launcher.list(name, launcher.places.len()).map_err(failed(1, "write the cluster file of"))?;
        Ok((1..=launcher.places.len()).map(|id| Self::at(launcher, id, launcher.listed(id))).collect())
    }
}

/// The brokers' processes. They are killed when this value is dropped.
#[derive(Debug, Default)]
pub struct Brokers(BTreeMap<i32, (Launch, Process)>);

impl Brokers {
    /// Starts all brokers. From then on, SIGINT and SIGTERM kill them and end this program.
    pub fn start(launches: Vec<Launch>) -> Result<Self, BenchError> {
        owned::watch();
        let mut brokers = Self::default();
        launches.into_iter().try_for_each(|launch| brokers.add(launch))?;
        Ok(brokers)
    }

    /// Starts one broker.
    pub fn add(&mut self, mut launch: Launch) -> Result<(), BenchError> {
        if let Some(log) = &launch.log {
            log_to(&mut launch.command, log).map_err(failed(launch.id, "open the log of"))?;
        }
        let address = format!("broker {}, program {}", launch.id, launch.command.get_program().display());
        let process = Process::start(&mut launch.command);
        let process = process.map_err(|source| BenchError::Io { address, operation: "start", source })?;
        self.0.insert(launch.id, (launch, process));
        Ok(())
    }

    /// The ids of the brokers, in rising order.
    pub fn ids(&self) -> Vec<i32> {
        self.0.keys().copied().collect()
    }

    /// The id of a broker's process.
    pub fn pid(&self, id: i32) -> Option<u32> {
        self.0.get(&id).map(|(_, process)| process.id())
    }

    /// The latest process of a broker.
    pub fn process(&mut self, id: i32) -> Result<&mut Process, BenchError> {
        self.0.get_mut(&id).map(|(_, process)| process).ok_or_else(|| unknown(id))
    }

    /// Sends a signal to a broker. Fails if its process has exited.
    pub fn signal(&mut self, id: i32, signal: Signal) -> Result<(), BenchError> {
        let process = self.process(id)?;
        process.ended().and_then(|_| process.signal(signal)).map_err(failed(id, "signal"))
    }

    /// Waits until a broker's process has exited.
    pub fn await_exit(&mut self, id: i32, limit: Duration) -> Result<ExitStatus, BenchError> {
        let late = || BenchError::Timeout { what: format!("broker {id} has not exited"), seconds: limit.as_secs() };
        self.process(id)?.wait(limit).map_err(failed(id, "wait for"))?.ok_or_else(late)
    }

    /// Waits until a broker's process has exited, and starts it again.
    pub fn restart(&mut self, id: i32) -> Result<(), BenchError> {
        self.await_exit(id, STOP_TIMEOUT)?;
        self.remove(id).and_then(|(launch, _)| self.add(launch))
    }

    /// Hands a broker over to the caller.
    pub fn remove(&mut self, id: i32) -> Result<(Launch, Process), BenchError> {
        self.0.remove(&id).ok_or_else(|| unknown(id))
    }
}

fn unknown(id: i32) -> BenchError {
    BenchError::Options(format!("broker {id} does not run, or has no --broker"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_is_named() {
        let launches = Launch::parse_all(&["2=no/such serve".to_owned()]).unwrap();
        let error = Brokers::start(launches).unwrap_err().to_string();
        assert!(error.starts_with("broker 2, program no/such: start: "), "{error}");
    }
}
