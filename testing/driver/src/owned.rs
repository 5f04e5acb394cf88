//! Guards for child processes, temporary folders and topics. They are cleaned up on drop, and also on SIGINT or SIGTERM.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, Once, PoisonError, RwLock};
use std::task::{Context, Waker};

use millrace_kit::Process;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::BenchError;
use crate::raw::Cluster;

/// The folders that this tool must delete.
static FOLDERS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
/// The changes of a cluster that this tool must undo, by their number.
static UNDOS: Mutex<BTreeMap<u64, Box<dyn FnOnce() + Send>>> = Mutex::new(BTreeMap::new());
/// Each change and each undo passes here. A signal closes it, so that no thread makes a change, or ends the process.
static GATE: RwLock<()> = RwLock::new(());
static WATCH: Once = Once::new();

pub(crate) fn watch() {
    WATCH.call_once(|| {
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
        // The handlers are in place before the caller goes on.
        let mut first = Box::pin(interrupted());
        let has_come = {
            let _context = runtime.enter();
            first.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
        };
        std::thread::spawn(move || {
            if !has_come {
                runtime.block_on(first);
            }
            end(runtime);
        });
    });
}

fn folders() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    FOLDERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for SIGINT or SIGTERM.
pub async fn interrupted() {
    let (Ok(mut interrupt), Ok(mut terminate)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return std::future::pending().await;
    };
    tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
}

/// Kills the processes, undoes the changes, deletes the folders and exits.
fn end(runtime: tokio::runtime::Runtime) {
    // A cluster that hangs must not hold the user.
    std::thread::spawn(move || {
        runtime.block_on(interrupted());
        eprintln!("millrace-bench: interrupted again, so topics named millrace-bench-* may be left");
        std::process::exit(130);
    });
    Process::kill_all(|| {
        let folders = folders();
        let _closed = GATE.write();
        // With a folder, the brokers were this tool's own, and are gone.
        if folders.is_empty() {
            std::mem::take(&mut *undos()).into_values().rev().for_each(|undo| undo());
        }
        folders.iter().for_each(|folder| drop(std::fs::remove_dir_all(folder)));
        eprintln!("millrace-bench: interrupted");
        std::process::exit(130);
    });
}

/// Starts a process.
pub fn start(command: &mut Command) -> io::Result<Process> {
    watch();
    Process::start(command)
}

fn undos() -> MutexGuard<'static, BTreeMap<u64, Box<dyn FnOnce() + Send>>> {
    UNDOS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A change of a cluster that is undone when the value is dropped.
#[derive(Debug)]
#[must_use]
pub struct Change(u64);

impl Change {
    /// Makes a change. A signal waits until it is made. If `make` fails, `undo` never runs.
    pub fn make(
        make: impl FnOnce() -> Result<(), BenchError>,
        undo: impl FnOnce() + Send + 'static,
    ) -> Result<Self, BenchError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        watch();
        let _open = GATE.read();
        make()?;
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        undos().insert(number, Box::new(undo));
        Ok(Self(number))
    }

    /// Lets `create` create the topic `name`. Unless it is to be kept, the undo deletes it.
    pub fn topic(
        bootstrap: &str,
        name: &str,
        is_kept: bool,
        create: impl FnOnce() -> Result<(), BenchError>,
    ) -> Result<Self, BenchError> {
        let bootstrap = bootstrap.to_owned();
        let name = name.to_owned();
        Self::make(create, move || {
            if !is_kept {
                delete_topic(&bootstrap, &name);
            }
        })
    }

    /// Leaves the change in the cluster.
    pub fn keep(self) {
        undos().remove(&self.0);
    }
}

/// Only warns of a failure. It opens a new connection, because the broker may have closed one that was idle.
fn delete_topic(bootstrap: &str, name: &str) {
    if let Err(error) = Cluster::open(bootstrap).and_then(|mut cluster| cluster.delete_topic(name)) {
        eprintln!("millrace-bench: cannot delete the topic {name} after the run: {error}");
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let _open = GATE.read();
        let undo = undos().remove(&self.0);
        if let Some(undo) = undo {
            undo();
        }
    }
}

/// A folder that is deleted when the value is dropped.
#[derive(Debug)]
pub struct Folder(PathBuf);

impl Folder {
    /// Creates the folder `millrace-bench-{name}-{pid}` in `parent`, or in the system's temporary folder if `None`.
    pub fn make(parent: Option<&Path>, name: &str) -> io::Result<Self> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        let path = parent.join(format!("millrace-bench-{name}-{}", std::process::id()));
        watch();
        let mut folders = folders();
        std::fs::create_dir_all(&path)?;
        folders.insert(path.clone());
        Ok(Self(path))
    }

    /// The folder's path.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ignored = std::fs::remove_dir_all(&self.0);
        folders().remove(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_the_value_deletes_the_folder_and_its_files() {
        let folder = Folder::make(None, "test").unwrap();
        let path = folder.path().to_owned();
        std::fs::write(path.join("file"), "x").unwrap();
        drop(folder);
        assert!(!path.exists());
    }
}
