//! Finds, signals and reaps the processes of a command, and reads the clock that they share.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use millrace_storage::platform;
use rustix::process::{Pid, Signal, WaitOptions, getpgrp, getpid, kill_process, wait};

/// The time since the machine's start, in steps of 10 ms. Unlike the monotonic clock, it includes suspensions. Other
/// systems have only the wall clock for that.
pub fn uptime() -> io::Result<Duration> {
    if !platform::is_linux() {
        return Ok(Duration::from_millis(crate::clock::now().unsigned_abs()));
    }
    let failed = |cause: &dyn ToString| io::Error::other(format!("/proc/uptime: {}", cause.to_string()));
    let text = std::fs::read_to_string("/proc/uptime").map_err(|error| failed(&error))?;
    let seconds = text.split(' ').next().unwrap_or_default().parse().map_err(|error| failed(&error))?;
    Duration::try_from_secs_f64(seconds).map_err(|error| failed(&error))
}

/// Whether the keys of a terminal, such as Ctrl-C, signal the group of this process.
pub fn is_in_foreground() -> bool {
    let terminal = std::fs::File::open("/dev/tty").ok();
    let foreground = terminal.and_then(|terminal| rustix::termios::tcgetpgrp(terminal).ok());
    foreground.is_some_and(|group| Some(group.as_raw_nonzero().get()) == own_group())
}

/// The process group of this process, unless it has no id in this namespace.
pub(crate) fn own_group() -> Option<i32> {
    // `getpgrp` has no result for a group of another namespace, and only Linux has these.
    let group = Stat::read("self").map_or_else(|| getpgrp().as_raw_nonzero().get(), |stat| stat.group);
    (group > 0).then_some(group)
}

/// The exit code as a shell shows it.
pub fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| code.try_into().ok()).unwrap_or(1)
}

/// Reaps the children that have ended, and sets `status` if `child` is one of them. Returns whether any remain.
pub fn reap(child: Pid, status: &mut Option<ExitStatus>) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, ended))) if pid == child => *status = status.or(Some(ExitStatus::from_raw(ended.as_raw()))),
            Ok(Some(_)) => {}
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

/// The processes that this one starts, directly or not. Unlike a process group, they include daemons.
pub struct Descendants {
    /// A shell may leave children to the program that replaces it, such as the `tee` of `> >(tee log)`.
    inherited: Vec<i32>,
}

impl Descendants {
    /// Makes this process the parent of all orphans among its descendants.
    pub fn adopt() -> io::Result<Self> {
        platform::adopt_orphans()?;
        Ok(Self { inherited: Self { inherited: Vec::new() }.list() })
    }

    /// Signals all of them, parents first. Returns whether there was one.
    pub fn signal(&self, signal: Signal) -> bool {
        let all = self.list();
        for pid in all.iter().filter_map(|pid| Pid::from_raw(*pid)) {
            // The process has just ended, or belongs to another user. The caller waits for it in either case.
            let _refused = kill_process(pid, signal);
        }
        !all.is_empty()
    }

    fn list(&self) -> Vec<i32> {
        let mut children: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
            if let Some(name) = entry.file_name().to_str()
                && let Some(pid) = name.parse().ok().filter(|pid| !self.inherited.contains(pid))
                && let Some(stat) = Stat::read(name)
            {
                children.entry(stat.parent).or_default().push(pid);
            }
        }
        let mut all = children.remove(&getpid().as_raw_nonzero().get()).unwrap_or_default();
        let mut at = 0;
        while let Some(&parent) = all.get(at) {
            all.extend(children.remove(&parent).unwrap_or_default());
            at += 1;
        }
        all
    }
}

/// Fields of `/proc/PID/stat`.
struct Stat {
    parent: i32,
    group: i32,
}

impl Stat {
    fn read(process: &str) -> Option<Self> {
        let line = platform::read_proc(&format!("{process}/stat")).ok()?;
        // The program's name comes first, in parentheses, and may contain any bytes.
        let fields = line.rsplit(')').next()?;
        let field = |at| fields.split_whitespace().nth(at)?.parse().ok();
        Some(Self { parent: field(1)?, group: field(2)? })
    }
}
