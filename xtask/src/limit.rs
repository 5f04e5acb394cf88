//! Keeps a time limit, by killing the programs that this process has started.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpid, kill_process};

/// Runs `work`. From `deadline` on, every program but git that this process starts is killed, with its descendants.
/// So `work` must take a failure after the deadline for an interruption.
pub(crate) fn until<T>(deadline: Option<Instant>, work: impl FnOnce() -> T) -> T {
    let Some(deadline) = deadline else { return work() };
    let (working, done) = mpsc::sync_channel::<()>(0);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let wait = || deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(20));
            while done.recv_timeout(wait()) == Err(RecvTimeoutError::Timeout) {
                children(getpid()).into_iter().filter(|child| !is_git(*child)).for_each(kill);
            }
        });
        let _working = working;
        work()
    })
}

/// Git ends at once, and `work` needs it to record what it has found.
fn is_git(process: Pid) -> bool {
    // A child that still runs this program may be about to start git. Any other is killed in the next round.
    let program = fs::read_link(format!("/proc/{}/exe", process.as_raw_nonzero())).ok();
    program.as_ref().is_some_and(|program| program.ends_with("git")) || program == std::env::current_exe().ok()
}

/// A process group would be simpler, but Ctrl-C would no longer reach its members.
fn kill(process: Pid) {
    // A stopped process starts no more children, and does not report their deaths as failures.
    let _gone = kill_process(process, Signal::STOP);
    children(process).into_iter().for_each(kill);
    let _gone = kill_process(process, Signal::KILL);
}

fn children(parent: Pid) -> Vec<Pid> {
    let child = |entry: fs::DirEntry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        let its_parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?;
        (Pid::from_raw(its_parent) == Some(parent)).then_some(id)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}
