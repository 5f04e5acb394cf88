//! Reads from /proc whether a thread is running or blocked.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The unit of CPU times in /proc: a hundredth of a second, whatever the kernel's internal tick rate is.
const TICK: Duration = Duration::from_millis(10);

/// Bytes to read from the thread's `stat` file in /proc: enough to include the CPU time fields.
const STAT_BYTES: usize = 512;

/// Lets other threads read a thread's scheduler state. Its /proc file stays open, so that a read needs no new
/// descriptor and no disk.
#[derive(Debug)]
pub(super) struct ThreadState {
    stat: File,
    /// The thread's CPU time at the last call of `worked`, in ticks.
    ticks: AtomicU64,
}

impl ThreadState {
    /// Opens the calling thread's `stat` file in /proc.
    ///
    /// # Errors
    /// When /proc cannot be read.
    pub(super) fn of_this_thread() -> io::Result<Self> {
        Ok(Self { stat: millrace_storage::platform::open_proc("thread-self/stat")?, ticks: AtomicU64::new(0) })
    }

    /// Estimates for how much of the interval `passed` the thread was not blocked. That is the whole interval if the
    /// thread is running or runnable now. Otherwise it is the CPU time used since the last call, at most `passed`.
    pub(super) fn worked(&self, passed: Duration) -> Duration {
        let mut line = [0; STAT_BYTES];
        let read = self.stat.read_at(&mut line, 0).unwrap_or(0);
        let Some((runs, ticks)) = line.get(..read).and_then(parse) else { return Duration::ZERO };
        let used = ticks.saturating_sub(self.ticks.swap(ticks, Ordering::Relaxed));
        if runs { passed } else { passed.min(TICK.saturating_mul(u32::try_from(used).unwrap_or(u32::MAX))) }
    }
}

/// Returns whether the thread is running or runnable, and its processor time in ticks.
fn parse(line: &[u8]) -> Option<(bool, u64)> {
    // Parse from the last `)`: the thread's name, in parentheses, may itself contain spaces and parentheses.
    let behind_name = line.iter().rposition(|byte| *byte == b')')? + 1;
    let mut fields = str::from_utf8(line.get(behind_name..)?).ok()?.split_ascii_whitespace();
    let runs = fields.next()? == "R";
    // The state was field 3. Skip fields 4 to 13 to reach utime and stime, fields 14 and 15.
    let mut times = fields.skip(10).map(str::parse::<u64>);
    Some((runs, times.next()?.ok()? + times.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_parsed_with_any_thread_name() {
        let line = b"27 (a) R 1 (b) S 1 27 27 0 -1 4194560 300 0 2 0 150 25 0 0 20 0 5 0 99 0 0 18446744073709551615";
        assert_eq!(parse(line), Some((false, 175)));
        assert_eq!(parse(b"27 (x) R 1 27 27 0 -1 0 300 0 2 0 1 2 0 0"), Some((true, 3)));
        assert_eq!(parse(b"27 (x) R 1 27"), None);
        assert_eq!(parse(b""), None);
    }
}
