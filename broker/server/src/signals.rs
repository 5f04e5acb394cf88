//! Handles termination signals, and lets the process exit as if a signal had killed it.

use std::fmt;
use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// For this long after the first signal, a further Ctrl-C does not force an immediate exit. Such duplicates are often
/// unintended: supervisors and `timeout` signal both the process and its group, and a held key repeats.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A signal that requests a clean stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopSignal {
    /// SIGHUP: the terminal is closed.
    HangUp,
    /// SIGINT: Ctrl-C.
    Interrupt,
    /// SIGQUIT: Ctrl-\. Operators who are used to Java brokers may send it, expecting a thread dump.
    Quit,
    /// SIGTERM: `kill`, and supervisors.
    Terminate,
}

impl StopSignal {
    fn kind(self) -> SignalKind {
        match self {
            Self::HangUp => SignalKind::hangup(),
            Self::Interrupt => SignalKind::interrupt(),
            Self::Quit => SignalKind::quit(),
            Self::Terminate => SignalKind::terminate(),
        }
    }

    /// Returns the exit code that shells show for a process that the signal has ended.
    pub fn exit_code(self) -> u8 {
        u8::try_from(self.kind().as_raw_value()).map_or(1, |number| 128 + number)
    }
}

impl fmt::Display for StopSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::HangUp => "SIGHUP",
            Self::Interrupt => "SIGINT",
            Self::Quit => "SIGQUIT",
            Self::Terminate => "SIGTERM",
        })
    }
}

/// Receives termination signals. Once this value is created, those signals no longer kill the process by themselves.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    quit: Signal,
    /// `None` where the process was started with SIGHUP ignored, as by `nohup`, so that it outlives its terminal.
    hang_up: Option<Signal>,
}

impl Signals {
    /// Installs the handlers of the signals.
    ///
    /// # Errors
    /// When the process cannot handle them.
    pub fn listen() -> io::Result<Self> {
        // Handle SIGXFSZ, so that a write beyond the file size limit (`ulimit -f`) fails like one to a full disk
        // instead of killing the process.
        let _unread = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?;
        let hang_up = if is_ignored(SignalKind::hangup()) { None } else { Some(signal(SignalKind::hangup())?) };
        let [terminate, interrupt, quit] =
            [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::quit()].map(signal);
        Ok(Self { terminate: terminate?, interrupt: interrupt?, quit: quit?, hang_up })
    }

    /// Waits for a signal.
    pub async fn wait(&mut self) -> StopSignal {
        let hang_up = async {
            match &mut self.hang_up {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => StopSignal::Terminate,
            _ = self.interrupt.recv() => StopSignal::Interrupt,
            _ = self.quit.recv() => StopSignal::Quit,
            _ = hang_up => StopSignal::HangUp,
        }
    }

    /// Waits for a Ctrl-C that forces an immediate exit; call it after the first signal. Ignores other signals, and any
    /// Ctrl-C that arrives before `TIMEOUT` has elapsed.
    pub async fn insisted(&mut self) {
        let timeout = tokio::time::sleep(TIMEOUT);
        tokio::pin!(timeout);
        loop {
            tokio::select! {
                biased;
                _ = self.interrupt.recv() => {}
                () = &mut timeout => break,
            }
        }
        self.interrupt.recv().await;
    }
}

/// Whether the process was started with `signal` ignored. Call this before installing a handler for the signal.
fn is_ignored(signal: SignalKind) -> bool {
    match millrace_storage::platform::read_proc("self/status") {
        Ok(status) => ignores(&status, signal.as_raw_value()),
        Err(_) => child_survives(signal.as_raw_value()),
    }
}

/// A child inherits the ignored signals, so one that signals itself tells them without /proc.
fn child_survives(signal: i32) -> bool {
    let script = format!("ulimit -c 0; kill -{signal} $$");
    std::process::Command::new("/bin/sh").args(["-c", &script]).output().is_ok_and(|ended| ended.status.success())
}

fn ignores(status: &str, signal: i32) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask >> (signal - 1) & 1 == 1
}

/// Kills the process with SIGHUP, SIGINT or SIGTERM if `exit_code` is 128 plus that signal's number. Does nothing for
/// other codes, or as PID 1 of a container, which these signals cannot kill.
///
/// Dying from the signal differs from exiting with its code: a shell then also aborts the enclosing loop or script, and
/// a supervisor sees no failure.
pub fn end_by(exit_code: u8) {
    let signal = i32::from(exit_code) - 128;
    // SIGQUIT is left out, since it would write a core dump.
    let known = [StopSignal::HangUp, StopSignal::Interrupt, StopSignal::Terminate];
    if std::process::id() != 1 && known.iter().any(|ending| ending.kind().as_raw_value() == signal) {
        let _refused = signal_hook::low_level::emulate_default_handler(signal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_match_those_of_shells() {
        let codes = [StopSignal::HangUp, StopSignal::Interrupt, StopSignal::Quit, StopSignal::Terminate]
            .map(StopSignal::exit_code);
        assert_eq!(codes, [129, 130, 131, 143]);
    }

    #[test]
    fn an_ignored_signal_is_found_in_the_mask() {
        let status =
            "Name:\tmillrace\nSigBlk:\t0000000000000001\nSigIgn:\t0000000000001001\nSigCgt:\t0000000000000002\n";
        assert!(ignores(status, 1) && ignores(status, 13));
        assert!(!ignores(status, 2) && !ignores("", 1));
    }
}
