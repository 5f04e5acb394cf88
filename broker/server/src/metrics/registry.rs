//! The metrics of the schema registry.

super::rows! {
    REGISTRY_QUEUED = "millrace_registry_queued_jobs", Gauge, Count, "",
        "Jobs that waited for the busier of the schema registry's two threads when the latest one arrived; at most 256.";
    SCHEMA_REFUSALS = "millrace_schema_refused_batches_total", Counter, Count, "topic",
        "Batches that the validation of schemas has refused, for a thousand topics. Absent before the first.";
}
