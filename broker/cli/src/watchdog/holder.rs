//! The holder's side of the watchdog.

use std::ffi::OsString;
use std::io::{self, PipeReader, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::Pid;
use serde_json::json;

use super::{Deadlines, Message};

/// With a shorter lease, the margin after SIGKILL would be only a few ticks of the watchdog.
pub const TTL_MIN: Duration = Duration::from_secs(1);

/// The holder's side of a watchdog process. Dropping it ends the command.
pub struct Watchdog {
    /// The watchdog's process.
    pub pid: Pid,
    writer: PipeWriter,
    /// On Linux, the watchdog opens this end through `/proc`. An inherited descriptor reaches the command too.
    _reader: PipeReader,
}

impl Watchdog {
    /// Starts a watchdog with these `flags`. Its `command` inherits the settings of `prepare`.
    pub fn start(
        flags: &[&str],
        command: &[OsString],
        deadlines: Deadlines,
        prepare: impl FnOnce(&mut Command),
    ) -> io::Result<(Self, Child)> {
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&writer, true)?;
        let (pipe, mut process, _inherited) = if millrace_storage::platform::is_linux() {
            // This path still works if an upgrade has replaced the binary during the wait.
            let process = Command::new("/proc/self/exe");
            (format!("/proc/{}/fd/{}", std::process::id(), reader.as_raw_fd()), process, None)
        } else {
            rustix::io::ioctl_fionbio(&reader, true)?;
            let copy = rustix::io::dup(&reader)?;
            (format!("/dev/fd/{}", copy.as_raw_fd()), Command::new(std::env::current_exe()?), Some(copy))
        };
        prepare(process.arg0("millrace").args(["lock-watchdog", &pipe]).args(flags).arg("--").args(command));
        let child = process.spawn()?;
        let watchdog = Self { pid: Pid::from_child(&child), writer, _reader: reader };
        watchdog.send(Message::Renewed(deadlines));
        Ok((watchdog, child))
    }

    /// A full pipe drops the whole line. The watchdog then keeps its earlier deadlines.
    pub fn send(&self, message: Message) {
        let _full = (&self.writer).write(format!("{}\n", json!(message)).as_bytes());
    }
}
