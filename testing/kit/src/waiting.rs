//! Waits for conditions and for other processes.

use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// The timeout of every wait in a test, long enough for a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// Calls `condition` every `interval` until it returns a value. Returns `None` after `timeout`.
pub fn poll<T>(timeout: Duration, interval: Duration, mut condition: impl FnMut() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    loop {
        match condition() {
            None if begun.elapsed() < timeout => std::thread::sleep(interval),
            outcome => return outcome,
        }
    }
}

/// Calls `condition` repeatedly until it returns a value. A long wait asks less often, since its requests would
/// otherwise take the processors from the brokers.
pub fn until<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let soon = poll(Duration::from_millis(100), Duration::from_millis(1), &mut condition);
    // A costly condition, such as one that starts a process, gets a quarter of the time.
    let paced = || {
        let begun = Instant::now();
        let outcome = condition();
        if outcome.is_none() {
            std::thread::sleep((3 * begun.elapsed()).min(Duration::from_millis(200)));
        }
        outcome
    };
    soon.or_else(|| poll(DEADLINE, Duration::from_millis(20), paced))
        .unwrap_or_else(|| panic!("{what}: not within {DEADLINE:?}"))
}

/// Waits for the end of a process.
pub fn wait(child: &mut Child) -> ExitStatus {
    poll(DEADLINE, Duration::from_millis(5), || child.try_wait().expect("a child")).unwrap_or_else(|| {
        let _gone = child.kill();
        panic!("the process does not end")
    })
}

/// Sends a signal to a child process that has not been reaped yet.
pub fn signal(process: u32, signal: Signal) {
    kill_process(Pid::from_raw(process.cast_signed()).expect("a pid"), signal).expect("it runs");
}
