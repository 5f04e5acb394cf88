//! The metrics of the memory budget.

use metrics::{counter, gauge};

use super::{REQUESTS_ARRIVING_BYTES, REQUESTS_BYTES_BOUND, gauge_value};
use crate::net::memory::ClientMemory;

super::rows! {
    POOL_ALARM = "millrace_pool_alarm", Gauge, Count, "pool",
        "1 while the cluster's health names the pool, since it refuses requests or has delayed them for long.";
    POOL_FULL = "millrace_pool_full", Gauge, Count, "pool",
        "1 while the pool's largest owner has hardly any room left. That is normal for a cache.";
    POOL_LARGEST_OWNER = "millrace_pool_largest_owner", Gauge, Count, "pool, owner",
        "The bytes or places of the owner that holds the most of a pool.";
    POOL_REFUSALS = "millrace_pool_refusals_total", Counter, Count, "pool",
        "The times that an owner has found no room in a pool.";
    POOL_SIZE = "millrace_pool_size", Gauge, Count, "pool",
        "The bytes or places of a pool. A pool without a limit has no series.";
    POOL_USED = "millrace_pool_used", Gauge, Count, "pool",
        "The bytes or places that all owners hold of a pool. Stored data can exceed the size.";
    CLOSED = "millrace_memory_closed_connections_total", Counter, Count, "",
        "Connections closed for lack of memory: their responses did not fit, or they were too slow while others waited.";
    WAITING = "millrace_memory_waiting_connections", Gauge, Count, "",
        "Connections whose next request waits for memory.";
    RESPONSES = "millrace_responses_bytes", Gauge, Bytes, "",
        "Memory reserved for responses that clients have not taken, and for waiting fetches. Mapped records do not count.";
    RESPONSES_BOUND = "millrace_responses_bytes_bound", Gauge, Bytes, "",
        "The share of memory.budget.bytes for responses.";
}

/// Copies the current figures into the metrics.
pub fn sample(memory: &ClientMemory) {
    let requests = memory.requests();
    let responses = memory.responses();
    gauge!(REQUESTS_ARRIVING_BYTES).set(gauge_value(requests.0));
    gauge!(REQUESTS_BYTES_BOUND).set(gauge_value(requests.1));
    gauge!(RESPONSES).set(gauge_value(responses.0));
    gauge!(RESPONSES_BOUND).set(gauge_value(responses.1));
    gauge!(WAITING).set(gauge_value(memory.waiting()));
    counter!(CLOSED).absolute(memory.closed());
}
