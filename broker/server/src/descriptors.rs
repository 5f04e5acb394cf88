//! The process's limit on open files, and its division between connections and segment files.
//!
//! Client connections use as many descriptors as they need, up to a limit, and segment files use the rest. As
//! connections arrive, the storage layer closes segment files and reopens them on demand. A separate reserve keeps the
//! HTTP interface, the journals and the peer connections working, however many clients and partitions there are.

use std::sync::Once;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The maximum number of file descriptors reserved for uses other than client connections and segment files.
const RESERVE_MAX: u64 = 512;
/// Segment files always keep an eighth of the descriptor limit, which clients cannot use. This constant caps that
/// share.
const FILES_MAX: u64 = 1_024;
/// The maximum number of accepted connections that wait for an arbiter thread to take them over.
const WAITING_MAX: u64 = 1_024;

/// How the process's file descriptors are divided between connections and files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescriptorBudget {
    /// The maximum number of client connections.
    pub(crate) clients: usize,
    /// The maximum number of connections of the HTTP interface.
    pub http: usize,
    /// The maximum number of accepted connections that no arbiter has taken over yet. Each of them also holds a
    /// duplicate descriptor, through which another thread can close it.
    pub(crate) waiting: usize,
    /// Descriptors for client connections and segment files together.
    common: u64,
}

impl DescriptorBudget {
    /// Computes the shares from the process's limit on open files. Call it after raising that limit.
    pub(crate) fn of_process() -> Self {
        Self::of(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
    }

    fn of(limit: u64) -> Self {
        let reserve = (limit / 4).min(RESERVE_MAX);
        let files = (limit / 8).min(FILES_MAX);
        let waiting = (limit / 32).min(WAITING_MAX);
        let common = limit - reserve - waiting;
        Self { clients: count(common - files), http: count(reserve / 2), waiting: count(waiting), common }
    }

    /// Returns how many segment files may be open while `connections` clients are connected.
    pub(crate) fn files(self, connections: usize) -> usize {
        count(self.common.saturating_sub(connections as u64))
    }

    /// Logs, once, that connections are refused because the process has too few descriptors.
    pub(crate) fn report_refusal(self) {
        static REPORTED: Once = Once::new();
        REPORTED.call_once(|| {
            tracing::error!(
                connections = self.clients,
                "connections are refused: the limit on open files allows no more of them. Raise it (ulimit -n, LimitNOFILE= of \
                 systemd, --ulimit nofile= of a container)"
            );
        });
    }
}

/// Raises the soft limit on open files to the hard limit. The usual soft limit of 1,024 exists for programs that call
/// `select`, which the broker does not.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return;
    }
    // macOS reports no hard limit, but refuses a soft one above `OPEN_MAX`.
    let current = limit.maximum.or_else(|| limit.current.max(Some(10_240)));
    match setrlimit(Resource::Nofile, Rlimit { current, ..limit }) {
        Ok(()) => tracing::debug!(from = ?limit.current, to = ?limit.maximum, "raised the limit on open files"),
        Err(error) => tracing::warn!(%error, bound = ?limit.current, "the limit on open files cannot be raised"),
    }
}

fn count(share: u64) -> usize {
    usize::try_from(share).unwrap_or(usize::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_room_for_files_and_http() {
        let few = DescriptorBudget::of(1_024);
        assert_eq!((few.clients, few.http), (608, 128));
        assert_eq!((few.files(0), few.files(608)), (736, 128));
        let many = DescriptorBudget::of(1 << 20);
        assert_eq!((many.clients, many.http, many.files(many.clients)), (1_046_016, 256, 1_024));
        assert_eq!((DescriptorBudget::of(0).clients, DescriptorBudget::of(0).files(9)), (1, 1));
    }

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_one() {
        let before = getrlimit(Resource::Nofile);
        let low = before.current.map(|current| current / 2);
        setrlimit(Resource::Nofile, Rlimit { current: low, ..before }).unwrap();
        raise_limit();
        assert_eq!(getrlimit(Resource::Nofile).current, before.maximum);
    }
}
