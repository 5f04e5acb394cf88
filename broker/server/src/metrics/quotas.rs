//! The metrics of client quotas. They have no label for the user or the client id, since clients choose these freely.

use metrics::{counter, gauge};
use millrace_node::quota::Quotas;

use super::gauge_value;

super::rows! {
    PRINCIPAL_WAITS = "millrace_principal_in_flight_waits_total", Counter, Count, "",
        "Produce requests that had to wait because their user had principal.max.in.flight.bytes of unanswered ones.";
    QUOTA_RATES = "millrace_quota_rates", Gauge, Count, "",
        "Rates of users, client ids and addresses that are being measured. From 65,536 on, new client ids of a user share one rate.";
    QUOTA_THROTTLED_MICROS = "millrace_quota_throttled_microseconds_total", Counter, Microseconds, "quota",
        "The sum of the waits that a kind of quota has imposed. Prefer millrace_quota_throttled_seconds_total.";
    QUOTA_THROTTLED_SECONDS = "millrace_quota_throttled_seconds_total", Counter, Seconds, "quota",
        "The sum of the waits that a kind of quota has imposed.";
    QUOTA_THROTTLED = "millrace_quota_throttled_total", Counter, Count, "quota",
        "Requests and new connections on which a kind of quota has imposed a wait.";
}

/// Copies the current figures of the quotas into the metrics. `principal_waits` is the number of requests that have
/// waited because their user had too many bytes in flight.
pub fn sample(quotas: &Quotas, principal_waits: u64) {
    counter!(PRINCIPAL_WAITS).absolute(principal_waits);
    gauge!(QUOTA_RATES).set(gauge_value(quotas.rates()));
    for waits in quotas.throttled() {
        let micros = u64::try_from(waits.time.as_micros()).unwrap_or(u64::MAX);
        counter!(QUOTA_THROTTLED, "quota" => waits.quota).absolute(waits.count);
        counter!(QUOTA_THROTTLED_MICROS, "quota" => waits.quota).absolute(micros);
    }
}
