//! The metrics of the audit log and of the HTTP interface's logins.

use metrics::{Counter, Gauge};

super::rows! {
    ACCESS_REFUSED = "millrace_access_refused_total", Counter, Count, "kind",
        "Refusals, counted even without an audit log: of a login or TLS handshake, or of an operation on a resource.";
    AUDIT_DROPPED = "millrace_audit_dropped_events_total", Counter, Count, "",
        "Events that the audit log lacks, because too many of their kind arrived or the file could not be written.";
    AUDIT_QUEUED = "millrace_audit_queued_lines", Gauge, Count, "",
        "Lines that had waited for the latest write of the audit log. At most 10,000 of each of the four kinds wait.";
    HTTP_CONNECTIONS_EVICTED = "millrace_http_connections_evicted_total", Counter, Count, "",
        "HTTP connections that were closed to make room for a new one.";
    HTTP_RECORD_READERS = "millrace_http_record_readers", Gauge, Count, "kind",
        "HTTP requests that read records or wait: searches, tails with watches, timelines, lists of keys and acquires of locks.";
    HTTP_SESSIONS = "millrace_http_sessions", Gauge, Count, "",
        "Open sessions of the web console that this broker knows.";
}

/// Handles of the metrics of the audit log.
#[derive(Debug, Clone)]
pub(crate) struct AuditMeters {
    pub(crate) refused_logins: Counter,
    pub(crate) refused_operations: Counter,
    pub(crate) dropped: Counter,
    pub(crate) queued: Gauge,
}

impl AuditMeters {
    pub(crate) fn new() -> Self {
        Self {
            refused_logins: metrics::counter!(ACCESS_REFUSED, "kind" => "login"),
            refused_operations: metrics::counter!(ACCESS_REFUSED, "kind" => "operation"),
            dropped: metrics::counter!(AUDIT_DROPPED),
            queued: metrics::gauge!(AUDIT_QUEUED),
        }
    }
}
