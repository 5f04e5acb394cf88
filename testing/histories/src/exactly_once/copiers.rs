//! Starts, kills and replaces the copier processes.

use std::process::{Command, Stdio};

use millrace_driver::error::BenchError;
use millrace_driver::owned;
use millrace_kit::Process;

use super::copier::Copier;

/// The running copiers. They are killed when this value is dropped.
pub(super) struct Copiers {
    running: Vec<(Copier, Process)>,
    /// A copier that was replaced without being killed. It runs until it notices that it is fenced.
    zombie: Option<Process>,
    /// The number of copiers that have ended with an error of their own, which they print.
    pub(super) failures: u32,
}

impl Copiers {
    pub(super) fn start(copiers: impl Iterator<Item = Copier>) -> Result<Self, BenchError> {
        let running = copiers.map(|copier| spawn(&copier).map(|process| (copier, process)));
        Ok(Self { running: running.collect::<Result<_, _>>()?, zombie: None, failures: 0 })
    }

    /// Replaces copier `number` by a new process. The old process is killed, or with `leaves_zombie` keeps running.
    pub(super) fn replace(&mut self, number: usize, leaves_zombie: bool) -> Result<(), BenchError> {
        let Some((copier, process)) = self.running.get_mut(number) else { return Ok(()) };
        let old = std::mem::replace(process, spawn(copier)?);
        self.zombie = leaves_zombie.then_some(old);
        Ok(())
    }

    /// Starts the copiers again that have ended, as a supervisor would.
    pub(super) fn revive(&mut self) -> Result<(), BenchError> {
        for (copier, process) in &mut self.running {
            if process.ended().map_err(failed)?.is_some() {
                self.failures += 1;
                *process = spawn(copier)?;
            }
        }
        Ok(())
    }
}

fn spawn(copier: &Copier) -> Result<Process, BenchError> {
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    owned::start(command.args(copier.arguments()).stdin(Stdio::piped()).stdout(Stdio::null())).map_err(failed)
}

fn failed(source: std::io::Error) -> BenchError {
    BenchError::Io { address: "a copier".to_owned(), operation: "run", source }
}
