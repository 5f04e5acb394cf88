//! Ends the programs that this process has started, at a time limit or on Ctrl-C, and outlives them.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpid, kill_process};
use signal_hook::consts::SIGINT;
use signal_hook::flag;

/// Lets this process outlive the first Ctrl-C, which sets the flag, to record the failures that its programs have
/// printed. A second one ends it.
pub(crate) fn catch_interrupt() -> Result<Arc<AtomicBool>, String> {
    let is_interrupted = Arc::default();
    flag::register_conditional_shutdown(SIGINT, 130, Arc::clone(&is_interrupted))
        .and_then(|_| flag::register(SIGINT, Arc::clone(&is_interrupted)))
        .map_err(|error| format!("cannot catch SIGINT: {error}"))?;
    Ok(is_interrupted)
}

/// Runs `work`. From `deadline` on, every program but git that this process starts is killed, with its descendants.
/// So `work` must take a failure after the deadline for an interruption.
pub(crate) fn until<T>(deadline: Option<Instant>, work: impl FnOnce() -> T) -> T {
    let Some(deadline) = deadline else { return work() };
    if !fs::exists("/proc/self/status").unwrap_or(false) {
        println!("this system has no /proc, so programs that run at the time limit will finish first");
    }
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
