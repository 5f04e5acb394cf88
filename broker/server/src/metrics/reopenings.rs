//! The metric of replicas that open again after a passing failure.

super::rows! {
    REOPENED = "millrace_replicas_reopened_total", Counter, Count, "",
        "Times that a replica or witness has opened again by itself, after a passing failure such as a lack of file descriptors.";
}

/// Counts reopenings. They are rare, so the handle is not cached.
pub(crate) fn count(reopenings: u64) {
    metrics::counter!(REOPENED).increment(reopenings);
}
