//! The metrics of the calls to the store of tiered storage.

use std::time::Duration;

use millrace_tier::{Failure, Outcome, Request, Response};

super::rows! {
    BYTES = "millrace_store_bytes_total", Counter, Bytes, "call",
        "Bytes of the successful puts and gets to the store of tiered storage.";
    CALLS = "millrace_store_calls_total", Counter, Count, "call",
        "Calls that were made to the store: put, get, list or delete.";
    CALL_TIME = "millrace_store_call_seconds", Histogram, Seconds, "call",
        "Time of a call to the store, without its wait for a thread.";
    ERRORS = "millrace_store_errors_total", Counter, Count, "kind",
        "Failed calls to the store: refused (a wrong setting) or unavailable. A missing object does not count.";
    QUEUED = "millrace_store_queued_calls", Gauge, Count, "lane",
        "Calls to the store that wait for a thread; at most 65,536 in each lane.";
    RUNNING = "millrace_store_running_calls", Gauge, Count, "lane",
        "Running calls to the store: at most 4 in the lane upload, 16 in control, 16 in read and 8 in delete.";
}

/// Counts a call that has returned.
pub(crate) fn count_call(request: &Request, outcome: &Outcome, time: Duration) {
    let (call, bytes) = match (request, outcome) {
        (Request::Put(_, parts), _) => ("put", outcome.is_ok().then(|| parts.iter().map(bytes::Bytes::len).sum())),
        (Request::Get(..), Ok(Response::Bytes(bytes))) => ("get", Some(bytes.len())),
        (Request::Get(..), _) => ("get", None),
        (Request::List { .. }, _) => ("list", None),
        (Request::Delete(_), _) => ("delete", None),
    };
    metrics::counter!(CALLS, "call" => call).increment(1);
    metrics::histogram!(CALL_TIME, "call" => call).record(time);
    if let Some(bytes) = bytes {
        metrics::counter!(BYTES, "call" => call).increment(bytes as u64);
    }
}

/// Counts a call that has failed, in the store or before it.
pub(crate) fn count_failure(failure: Failure) {
    match failure {
        Failure::NotFound => {}
        Failure::Refused => metrics::counter!(ERRORS, "kind" => "refused").increment(1),
        Failure::Unavailable => metrics::counter!(ERRORS, "kind" => "unavailable").increment(1),
    }
}
