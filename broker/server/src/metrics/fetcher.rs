//! The metrics of the mirror fetcher, which copies the records of an adopted cluster.

super::rows! {
    BYTES = "millrace_mirror_bytes_total", Counter, Bytes, "",
        "Bytes that this broker has copied from the source and committed.";
    UNCOMMITTED = "millrace_mirror_uncommitted_bytes", Gauge, Bytes, "",
        "Copied bytes that wait for their commit. From 64 MiB on, the broker fetches nothing from the source.";
}
