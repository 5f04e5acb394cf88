//! Guards for child processes and temporary folders. They are cleaned up on drop, and also on SIGINT or SIGTERM.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

/// Time between two checks whether a process has exited.
const POLL: Duration = Duration::from_millis(2);

/// The processes and folders that this tool must clean up.
///
/// Once a child is reaped, the kernel may reuse its process id. So a child is reaped and removed from the set while
/// this lock is held, and the cleanup never kills an unrelated process.
static OWNED: Mutex<Owned> = Mutex::new(Owned { processes: BTreeSet::new(), folders: BTreeSet::new() });
static WATCH: Once = Once::new();

struct Owned {
    processes: BTreeSet<u32>,
    folders: BTreeSet<PathBuf>,
}

fn owned() -> MutexGuard<'static, Owned> {
    WATCH.call_once(|| {
        std::thread::spawn(end_on_signal);
    });
    OWNED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for SIGINT or SIGTERM. Then it kills the processes, deletes the folders and exits.
fn end_on_signal() {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
    let received = runtime.block_on(async {
        let (mut interrupt, mut terminate) =
            (signal(SignalKind::interrupt()).ok()?, signal(SignalKind::terminate()).ok()?);
        tokio::select! { it = interrupt.recv() => it, it = terminate.recv() => it }
    });
    if received.is_none() {
        return;
    }
    let owned = owned();
    for process in &owned.processes {
        let _ignored = send(*process, Signal::KILL);
    }
    for folder in &owned.folders {
        let _ignored = std::fs::remove_dir_all(folder);
    }
    eprintln!("millrace-bench: interrupted");
    std::process::exit(130);
}

fn send(process: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(process).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(pid, signal)?)
}

/// A process that is killed when the value is dropped.
#[derive(Debug)]
pub(crate) struct Process(Child);

impl Process {
    /// Starts a process.
    pub(crate) fn start(command: &mut Command) -> io::Result<Self> {
        let mut owned = owned();
        let child = command.spawn()?;
        owned.processes.insert(child.id());
        Ok(Self(child))
    }

    /// The child's process id.
    pub(crate) fn id(&self) -> u32 {
        self.0.id()
    }

    /// Takes the child's standard input, if that is a pipe and was not taken before.
    pub(crate) fn input(&mut self) -> Option<ChildStdin> {
        self.0.stdin.take()
    }

    /// Takes the child's standard output, if that is a pipe and was not taken before.
    pub(crate) fn output(&mut self) -> Option<ChildStdout> {
        self.0.stdout.take()
    }

    /// Sends a signal to the child. Fails if the process has exited.
    pub(crate) fn signal(&mut self, signal: Signal) -> io::Result<()> {
        match self.ended()? {
            Some(_) => Err(io::ErrorKind::NotFound.into()),
            None => send(self.id(), signal),
        }
    }

    /// Returns the child's exit status, or `None` while it runs.
    pub(crate) fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        let mut owned = owned();
        let ended = self.0.try_wait()?;
        if ended.is_some() {
            owned.processes.remove(&self.0.id());
        }
        Ok(ended)
    }

    /// Waits up to `patience` until the child has exited. Returns `None` if it is still running.
    pub(crate) fn wait(&mut self, patience: Duration) -> io::Result<Option<ExitStatus>> {
        let deadline = Instant::now() + patience;
        loop {
            let ended = self.ended()?;
            if ended.is_some() || Instant::now() >= deadline {
                return Ok(ended);
            }
            std::thread::sleep(POLL);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut owned = owned();
        // An error means that the process has already exited.
        let _ignored = self.0.kill();
        let _ignored = self.0.wait();
        owned.processes.remove(&self.0.id());
    }
}

/// A folder that is deleted when the value is dropped.
#[derive(Debug)]
pub(crate) struct Folder(PathBuf);

impl Folder {
    /// Creates the folder `millrace-bench-{name}-{pid}` in `parent`, or in the system's temporary folder if `None`.
    pub(crate) fn make(parent: Option<&Path>, name: &str) -> io::Result<Self> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        let path = parent.join(format!("millrace-bench-{name}-{}", std::process::id()));
        let mut owned = owned();
        std::fs::create_dir_all(&path)?;
        owned.folders.insert(path.clone());
        Ok(Self(path))
    }

    /// The folder's path.
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ignored = std::fs::remove_dir_all(&self.0);
        owned().folders.remove(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_the_value_kills_the_process() {
        let mut process = Process::start(Command::new("sleep").arg("600")).unwrap();
        let id = process.id();
        assert!(process.ended().unwrap().is_none() && owned().processes.contains(&id));
        drop(process);
        assert!(!owned().processes.contains(&id));
        assert!(!Path::new(&format!("/proc/{id}")).exists());
    }

    #[test]
    fn a_signal_to_an_exited_process_is_an_error() {
        let mut process = Process::start(&mut Command::new("true")).unwrap();
        assert!(process.wait(Duration::from_secs(60)).unwrap().unwrap().success());
        assert!(process.signal(Signal::TERM).is_err());
    }

    #[test]
    fn dropping_the_value_deletes_the_folder_and_its_files() {
        let folder = Folder::make(None, "test").unwrap();
        let path = folder.path().to_owned();
        std::fs::write(path.join("file"), "x").unwrap();
        drop(folder);
        assert!(!path.exists());
    }
}
