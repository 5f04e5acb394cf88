//! The steps that both processes of `millrace dev` take, so that nothing stays behind.

use std::io::ErrorKind;
use std::os::unix::process::{CommandExt, ExitStatusExt, parent_id};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use millrace_server::signals::{StopSignal, end_by};
use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::time::{sleep, timeout};

use crate::complain;
use crate::processes::{Descendants, exit_code, reap};

/// The beginning of a data directory's name.
pub(super) const PREFIX: &str = "millrace-dev-";
const TICK: Duration = Duration::from_millis(50);
/// The wait after SIGTERM, and again after SIGKILL, which cannot end the processes of other users.
const GRACE: Duration = Duration::from_secs(1);

/// Returns a `millrace dev` that works on `directory`.
pub(super) fn own_program(directory: &Path) -> Command {
    // This path still works after a build has replaced the binary.
    let link = Path::new("/proc/self/exe");
    let mut command =
        Command::new(if link.exists() { link.to_owned() } else { std::env::current_exe().unwrap_or_default() });
    command.arg0("millrace").args(["dev", "--worker-directory"]).arg(directory);
    command
}

/// Waits for the end of the parent process. `PR_SET_PDEATHSIG` would fire when only the starting thread ends.
pub(super) async fn orphaned(parent: u32) {
    while parent_id() == parent {
        sleep(TICK).await;
    }
}

/// Passes a signal on to a child that has not been reaped.
pub(super) fn forward(child: Pid, signal: StopSignal) {
    let _ended = Signal::from_named_raw(i32::from(signal.exit_code()) - 128).map(|signal| kill_process(child, signal));
}

/// Ends and reaps all descendants. Only Linux can find them.
pub(super) async fn end_all(descendants: Option<&Descendants>) {
    let Some(descendants) = descendants else { return };
    // SIGCONT lets a stopped process handle its SIGTERM.
    for (first, repeated) in [(Signal::TERM, Signal::CONT), (Signal::KILL, Signal::KILL)] {
        let ended = async {
            let mut signal = first;
            while reap(getpid(), &mut None) && descendants.signal(signal) {
                signal = repeated;
                sleep(TICK).await;
            }
        };
        let _late = timeout(GRACE, ended).await;
    }
}

/// Removes the data, and ends this process as another has ended with `status`.
pub(super) fn remove_and_exit(directory: &Path, status: ExitStatus) -> ! {
    let is_own = directory.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX));
    if is_own
        && let Err(error) = std::fs::remove_dir_all(directory)
        && error.kind() != ErrorKind::NotFound
    {
        complain(&format!("cannot remove {}: {error}", directory.display()));
    }
    if status.signal().is_some() {
        end_by(exit_code(status));
    }
    std::process::exit(exit_code(status).into())
}
