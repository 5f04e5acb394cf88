//! A child process that does not outlive its owner.

use std::io;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::waiting::poll;

/// The children that are neither reaped nor killed. The kernel may reuse the id of a reaped child, so a child leaves
/// the list before it is reaped, or under the same lock. Then no signal reaches an unrelated process.
static RUNNING: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

fn running() -> MutexGuard<'static, Vec<Pid>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A process that is killed when the value is dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    status: Option<ExitStatus>,
}

impl Process {
    /// Starts a process.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let mut running = running();
        let child = command.spawn()?;
        running.push(Pid::from_child(&child));
        Ok(Self { child, status: None })
    }

    /// Kills every process that was started this way, and calls `then` before another one can start.
    pub fn kill_all(then: impl FnOnce()) {
        let running = running();
        for process in running.iter() {
            let _gone = kill_process(*process, Signal::KILL);
        }
        then();
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Takes the standard streams that are pipes.
    pub fn pipes(&mut self) -> (Option<ChildStdin>, Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdin.take(), self.child.stdout.take(), self.child.stderr.take())
    }

    /// Sends a signal. Fails once [`Process::ended`] or [`Process::wait`] has returned an exit status.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        match self.status {
            Some(_) => Err(io::ErrorKind::NotFound.into()),
            None => Ok(kill_process(Pid::from_child(&self.child), signal)?),
        }
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        if self.status.is_none() {
            let mut running = running();
            self.status = self.child.try_wait()?;
            running.retain(|id| self.status.is_none() || *id != Pid::from_child(&self.child));
        }
        Ok(self.status)
    }

    /// Waits up to `timeout` for the exit status. Returns `None` if the process still runs.
    pub fn wait(&mut self, timeout: Duration) -> io::Result<Option<ExitStatus>> {
        poll(timeout, Duration::from_millis(2), || self.ended().transpose()).transpose()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.signal(Signal::KILL).is_ok() {
            running().retain(|id| *id != Pid::from_child(&self.child));
            let _gone = self.child.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_the_value_kills_the_process() {
        let mut process = Process::start(Command::new("sleep").arg("600")).unwrap();
        let id = process.id();
        let pid = Pid::from_child(&process.child);
        assert!(process.ended().unwrap().is_none() && running().contains(&pid));
        drop(process);
        assert!(!running().contains(&pid) && !std::fs::exists(format!("/proc/{id}")).unwrap());
    }

    #[test]
    fn an_exited_process_gets_no_signal() {
        let mut process = Process::start(&mut Command::new("true")).unwrap();
        assert!(process.wait(Duration::from_secs(60)).unwrap().unwrap().success());
        assert!(process.signal(Signal::TERM).is_err() && !running().contains(&Pid::from_child(&process.child)));
    }
}
