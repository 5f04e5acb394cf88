//! Statistics about a group coordinator.

/// Statistics about one group coordinator, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupCoordinatorStats {
    /// The number of groups.
    pub groups: usize,
    /// Members of all groups.
    pub members: usize,
    /// Committed offsets of all groups.
    pub offsets: usize,
    /// Requests without a reply.
    pub waiting_requests: usize,
    /// The size in bytes of the records queued for appending.
    pub queued_bytes: usize,
    /// Whether the log is still being read.
    pub loading: bool,
}
