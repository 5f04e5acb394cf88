//! Guards for child processes and temporary folders. They are cleaned up on drop, and also on SIGINT or SIGTERM.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};

use millrace_kit::Process;
use tokio::signal::unix::{SignalKind, signal};

/// The folders that this tool must delete.
static FOLDERS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
static WATCH: Once = Once::new();

pub(crate) fn watch() {
    WATCH.call_once(|| drop(std::thread::spawn(end_on_signal)));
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

/// Waits for such a signal. Then it kills the processes, deletes the folders and exits.
fn end_on_signal() {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
    runtime.block_on(interrupted());
    Process::kill_all(|| {
        let folders = folders();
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
