//! Reads the brokers' CPU time, memory and wake-ups from `/proc`. If it is not readable, reports omit these values.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::ToSocketAddrs;

use serde::Serialize;

use crate::machine::{TICKS_PER_SECOND, kib, value};
use crate::stats::ratio;

/// CPU time, memory and writes of a process since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    /// CPU seconds in user space.
    pub user_s: f64,
    /// CPU seconds in the kernel.
    pub system_s: f64,
    /// Resident memory, in KiB.
    pub resident_kib: u64,
    /// Resident memory without mapped files such as segments, in KiB.
    pub anonymous_kib: u64,
    /// Highest resident memory since the counter was reset, in KiB.
    pub peak_kib: u64,
    /// Bytes written to disks.
    pub written_bytes: u64,
}

impl Usage {
    /// Reads the usage of a process. Returns `None` if the process has exited or cannot be read.
    fn read(pid: u32) -> Option<Self> {
        let text = |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}"));
        let (user_s, system_s) = cpu_seconds(&text("stat").ok()?)?;
        let status = text("status").ok()?;
        let io = text("io").unwrap_or_default();
        Some(Self {
            user_s,
            system_s,
            resident_kib: kib(&status, "VmRSS").unwrap_or(0),
            anonymous_kib: kib(&status, "RssAnon").unwrap_or(0),
            peak_kib: kib(&status, "VmHWM").unwrap_or(0),
            written_bytes: kib(&io, "write_bytes").unwrap_or(0),
        })
    }
}

/// CPU time and wake-ups of a thread.
#[derive(Debug, Clone, Default, PartialEq)]
struct Thread {
    name: String,
    cpu_s: f64,
    /// Voluntary context switches. Each is a sleep, which a wake-up ends.
    wake_ups: u64,
}

/// The threads of a process, by their id.
type Threads = BTreeMap<u32, Thread>;

/// Reads the threads of a process. `/proc/PID/status` is not enough, because it counts only the main thread's switches.
fn threads(pid: u32) -> Threads {
    let read = |entry: fs::DirEntry| {
        let text = |name: &str| fs::read_to_string(entry.path().join(name)).ok();
        let (user_s, system_s) = cpu_seconds(&text("stat")?)?;
        let status = text("status")?;
        let name = value(&status, "Name")?.to_owned();
        let wake_ups = kib(&status, "voluntary_ctxt_switches")?;
        Some((entry.file_name().to_str()?.parse().ok()?, Thread { name, cpu_s: user_s + system_s, wake_ups }))
    };
    fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten().filter_map(read).collect()
}

/// Returns the usage of each thread between two readings. A thread that has exited in between is missing.
fn threads_since(before: &Threads, after: Threads) -> Vec<Thread> {
    let since = |(id, after): (u32, Thread)| {
        let (cpu_s, wake_ups) = before.get(&id).map_or((0.0, 0), |before| (before.cpu_s, before.wake_ups));
        Thread { name: after.name, cpu_s: after.cpu_s - cpu_s, wake_ups: after.wake_ups.saturating_sub(wake_ups) }
    };
    after.into_iter().map(since).collect()
}

/// Returns the name of the thread with the most CPU time, and its share of its own process. Each thread comes with the
/// CPU seconds of its process. The highest share would be the wrong choice: it can be that of an idle broker.
fn busiest(threads: Vec<(Thread, f64)>) -> Option<(String, f64)> {
    let (thread, process_s) = threads.into_iter().max_by(|a, b| a.0.cpu_s.total_cmp(&b.0.cpu_s))?;
    // Both times are rounded to ticks, so the thread's can be the larger one.
    Some((thread.name, ratio(thread.cpu_s, process_s)?.clamp(0.0, 1.0)))
}

/// Parses the user and system CPU seconds from a `/proc/PID/stat` line. Fields are counted from the last `)`, because
/// the command name before it may contain spaces and parentheses.
pub(crate) fn cpu_seconds(stat: &str) -> Option<(f64, f64)> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    let mut seconds = || Some(fields.next()?.parse::<f64>().ok()? / TICKS_PER_SECOND);
    Some((seconds()?, seconds()?))
}

/// Measures the resource usage of processes between `start` and `stop`.
#[derive(Debug)]
pub struct Meter {
    pids: Vec<u32>,
    before: Vec<(Option<Usage>, Threads)>,
}

/// Resource usage of the brokers during a measurement.
#[derive(Debug, Clone, Serialize)]
pub struct BrokerUse {
    /// Process ids of the measured brokers.
    pub pids: Vec<u32>,
    /// Total CPU seconds.
    pub cpu_s: f64,
    /// CPU seconds in user space.
    pub user_s: f64,
    /// CPU seconds in the kernel.
    pub system_s: f64,
    /// Resident memory at the end, in MiB.
    pub resident_mib: f64,
    /// Resident memory without mapped files, in MiB.
    pub anonymous_mib: f64,
    /// Highest resident memory, in MiB.
    pub peak_mib: f64,
    /// Bytes written to disks, in MB.
    pub written_mb: f64,
    /// Voluntary context switches of all threads.
    pub wake_ups: u64,
    /// Name of the thread with the most CPU time, and its share of its broker's CPU time, from 0 to 1.
    pub busiest_thread: Option<(String, f64)>,
}

impl Meter {
    /// Starts a measurement, and resets the peak of the resident memory if the system allows that.
    pub fn start(pids: &[u32]) -> Self {
        for pid in pids {
            // Writing 5 to `clear_refs` resets the peak resident memory. The write fails if another user owns the
            // process. The reported peak is then the highest since the process started.
            let _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
        }
        Self { pids: pids.to_vec(), before: pids.iter().map(|pid| (Usage::read(*pid), threads(*pid))).collect() }
    }

    /// Ends the measurement, and returns the result of [`Meter::read`].
    pub fn stop(self) -> Option<BrokerUse> {
        self.read()
    }

    /// Returns the total usage since `start`. Only processes that could be read both then and now are counted. Returns
    /// `None` if there is no such process.
    pub fn read(&self) -> Option<BrokerUse> {
        let mut sum = Usage::default();
        let mut pids = Vec::new();
        let mut all_threads = Vec::new();
        for (pid, (before, threads_before)) in self.pids.iter().zip(&self.before) {
            let (Some(before), Some(after)) = (before, Usage::read(*pid)) else { continue };
            pids.push(*pid);
            let cpu_s = (after.user_s - before.user_s) + (after.system_s - before.system_s);
            all_threads.extend(threads_since(threads_before, threads(*pid)).into_iter().map(|thread| (thread, cpu_s)));
            sum.user_s += after.user_s - before.user_s;
            sum.system_s += after.system_s - before.system_s;
            sum.resident_kib += after.resident_kib;
            sum.anonymous_kib += after.anonymous_kib;
            sum.peak_kib += after.peak_kib;
            sum.written_bytes += after.written_bytes.saturating_sub(before.written_bytes);
        }
        let mib = |kib: u64| kib as f64 / 1024.0;
        (!pids.is_empty()).then(|| BrokerUse {
            pids,
            cpu_s: sum.user_s + sum.system_s,
            user_s: sum.user_s,
            system_s: sum.system_s,
            resident_mib: mib(sum.resident_kib),
            anonymous_mib: mib(sum.anonymous_kib),
            peak_mib: mib(sum.peak_kib),
            written_mb: sum.written_bytes as f64 / 1e6,
            wake_ups: all_threads.iter().map(|(thread, _)| thread.wake_ups).sum(),
            busiest_thread: busiest(all_threads),
        })
    }
}

/// Returns the CPU seconds of this process so far.
pub fn own_cpu_seconds() -> f64 {
    Usage::read(std::process::id()).map_or(0.0, |usage| usage.user_s + usage.system_s)
}

/// Returns the processes that listen on the loopback addresses in `bootstrap`.
pub fn listening(bootstrap: &str) -> Vec<u32> {
    let mut ports = BTreeSet::new();
    for address in bootstrap.split(',') {
        let addresses = address.trim().to_socket_addrs().into_iter().flatten();
        ports.extend(addresses.filter(|address| address.ip().is_loopback()).map(|address| address.port()));
    }
    let mut inodes = BTreeSet::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        inodes.extend(listeners(&fs::read_to_string(table).unwrap_or_default(), &ports));
    }
    if inodes.is_empty() { Vec::new() } else { owners(&inodes) }
}

/// Returns the inodes of sockets that listen on one of the ports, from a table such as `/proc/net/tcp`.
fn listeners(table: &str, ports: &BTreeSet<u16>) -> Vec<String> {
    let mut found = Vec::new();
    for line in table.lines().skip(1) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (Some(local), Some(&"0A"), Some(inode)) = (fields.get(1), fields.get(3), fields.get(9)) else { continue };
        let port = local.rsplit_once(':').and_then(|(_, port)| u16::from_str_radix(port, 16).ok());
        if port.is_some_and(|port| ports.contains(&port)) {
            found.push((*inode).to_owned());
        }
    }
    found
}

/// Returns the processes that have one of the sockets open.
fn owners(inodes: &BTreeSet<String>) -> Vec<u32> {
    let names: BTreeSet<String> = inodes.iter().map(|inode| format!("socket:[{inode}]")).collect();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let mut found: Vec<u32> = pids.filter(|pid| holds(*pid, &names)).collect();
    found.sort_unstable();
    found
}

fn holds(pid: u32, names: &BTreeSet<String>) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.any(|target| target.to_str().is_some_and(|target| names.contains(target)))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn cpu_time_is_read_after_a_name_with_parentheses() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 1 2 3 4 150 50 0 0 20 0 3 0";
        assert_eq!(cpu_seconds(stat), Some((1.5, 0.5)));
        assert_eq!(cpu_seconds("7 (x"), None);
    }

    #[test]
    fn only_listening_sockets_of_the_port_are_found() {
        let table = "  sl  local_address rem_address st\n\
            0: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 111 1\n\
            1: 0100007F:2384 0100007F:9C40 01 00000000:00000000 00:00000000 00000000 0 0 222 1\n\
            2: 0100007F:2385 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 333 1\n";
        assert_eq!(listeners(table, &BTreeSet::from([9092])), ["111"]);
    }

    #[test]
    fn a_listener_is_found_and_measured() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let pids = listening(&listener.local_addr().unwrap().to_string());
        assert_eq!(pids, [std::process::id()]);
        let used = Meter::start(&pids).stop().unwrap();
        assert!(used.resident_mib > 0.0 && used.cpu_s >= 0.0);
    }

    fn thread(name: &str, cpu_s: f64, wake_ups: u64) -> Thread {
        Thread { name: name.to_owned(), cpu_s, wake_ups }
    }

    #[test]
    fn every_thread_is_read_and_counted_since_the_start() {
        let read = std::thread::Builder::new().name("probe".to_owned()).spawn(|| threads(std::process::id()));
        let read = read.unwrap().join().unwrap();
        assert!(read.len() >= 2 && read.values().any(|thread| thread.name == "probe"), "{read:?}");
        let before = Threads::from([(1, thread("old", 1.0, 10)), (2, thread("gone", 5.0, 50))]);
        let after = Threads::from([(1, thread("old", 3.0, 14)), (3, thread("new", 1.0, 7))]);
        assert_eq!(threads_since(&before, after), [thread("old", 2.0, 4), thread("new", 1.0, 7)]);
    }

    #[test]
    fn the_busiest_thread_is_not_that_of_an_idle_broker() {
        let threads = vec![(thread("a", 1.0, 0), 8.0), (thread("b", 2.0, 0), 8.0), (thread("idle", 0.01, 0), 0.01)];
        assert_eq!(busiest(threads), Some(("b".to_owned(), 0.25)));
        assert_eq!(busiest(vec![(thread("a", 0.0, 0), 0.0)]), None);
        assert_eq!(busiest(vec![(thread("a", 0.02, 0), 0.01)]), Some(("a".to_owned(), 1.0)));
    }

    #[test]
    fn a_missing_process_is_ignored() {
        assert!(Meter::start(&[u32::MAX]).stop().is_none());
    }
}
