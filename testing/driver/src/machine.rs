//! Identifies the machine and the git commit on which a measurement ran.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde::Serialize;

/// Unit of the times in `/proc`. Linux uses 100 ticks per second there on every architecture.
pub const TICKS_PER_SECOND: f64 = 100.0;

/// The machine of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Machine {
    /// Name of the processor.
    pub cpu: String,
    /// Number of cores that this process may use.
    pub cores: usize,
    /// Kernel release.
    pub kernel: String,
    /// Memory in MiB.
    pub memory_mib: u64,
}

impl Machine {
    /// Reads this machine's hardware and kernel details. Missing values are `unknown` or 0.
    pub fn read() -> Self {
        let text = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Self {
            cpu: value(&text("/proc/cpuinfo"), "model name").unwrap_or("unknown").to_owned(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: text("/proc/sys/kernel/osrelease").trim().to_owned(),
            memory_mib: kib(&text("/proc/meminfo"), "MemTotal").unwrap_or(0) / 1024,
        }
    }
}

/// Returns the value of `key` in lines of `key : value`.
pub fn value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
}

/// Parses the number from the line `key: 123 kB` of a `/proc` file. Returns `None` if there is no such line.
pub fn kib(text: &str, key: &str) -> Option<u64> {
    value(text, key)?.split_whitespace().next()?.parse().ok()
}

/// Returns the CPU time stolen by the hypervisor since boot, in seconds.
pub fn stolen_seconds() -> Option<f64> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    let ticks: f64 = text.lines().next()?.split_whitespace().nth(8)?.parse().ok()?;
    Some(ticks / TICKS_PER_SECOND)
}

/// The CPU time of the machine, in seconds since its boot.
#[derive(Debug, Clone, Copy)]
pub struct CpuTime {
    /// The time of all programs.
    pub used: f64,
    /// The time that all cores have had.
    pub available: f64,
}

impl CpuTime {
    /// Returns `None` without `/proc`.
    pub fn read() -> Option<Self> {
        let text = fs::read_to_string("/proc/stat").ok()?;
        let fields = text.lines().next()?.split_whitespace().skip(1).take(8);
        let ticks: Vec<f64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
        // The first three are user, nice and system. Interrupts serve the load itself.
        let seconds = |count| ticks.iter().take(count).sum::<f64>() / TICKS_PER_SECOND;
        Some(Self { used: seconds(3), available: seconds(8) })
    }
}

/// Returns the commit that the broker's `program` was built from.
pub fn commit(program: &Path) -> Option<String> {
    let output = Command::new(program).arg("--version").output().ok()?;
    commit_in(&String::from_utf8_lossy(&output.stdout)).map(str::to_owned)
}

fn commit_in(version: &str) -> Option<&str> {
    Some(version.split_once("(commit ")?.1.split_once(')')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_by_their_key() {
        let text = "processor\t: 0\nmodel name\t: Some CPU: fast\nMemTotal:       24105 kB\n";
        assert_eq!(value(text, "model name"), Some("Some CPU: fast"));
        assert_eq!(kib(text, "MemTotal"), Some(24105));
        assert_eq!(kib(text, "Missing"), None);
    }

    #[test]
    fn the_commit_is_that_of_the_version() {
        assert_eq!(["millrace 0.1.3 (commit 9f3a)", "millrace 0.1.3"].map(commit_in), [Some("9f3a"), None]);
    }

    #[test]
    fn this_machine_has_a_core() {
        assert!(Machine::read().cores >= 1);
    }
}
