//! The metrics of reads from the remote store, and of their cache.

use metrics::{counter, gauge};
use millrace_tier::Reader;

use super::gauge_value;

super::rows! {
    CACHE_BYTES = "millrace_remote_cache_bytes", Gauge, Bytes, "",
        "Remote records and their indexes that are cached, being downloaded or held by responses.";
    CACHE_BOUND = "millrace_remote_cache_bytes_bound", Gauge, Bytes, "",
        "The cache's share of remote.cache.bytes. The rest is for the threads and connections that download.";
    CACHE_HITS = "millrace_remote_cache_hits_total", Counter, Count, "",
        "Reads of a partition that got records from the cache, at once or after a download.";
    CACHE_PEAK = "millrace_remote_cache_peak_bytes", Gauge, Bytes, "",
        "The greatest value of millrace_remote_cache_bytes since the start.";
    READ_BYTES = "millrace_remote_read_bytes_total", Counter, Bytes, "",
        "Records downloaded for reads. If that is far more than consumers get, remote.cache.bytes is too small.";
    CORRUPT_BLOCKS = "millrace_remote_read_corrupt_blocks_total", Counter, Count, "",
        "Downloads of records whose checksum was wrong twice in a row. The log names the object.";
    DOWNLOADS = "millrace_remote_read_downloads_total", Counter, Count, "",
        "Downloads of records and indexes that the cache did not have.";
    FAILURES = "millrace_remote_read_failures_total", Counter, Count, "",
        "Failed attempts to read from the store. The log names the object and the cause.";
    QUEUED = "millrace_remote_read_queue", Gauge, Count, "",
        "Downloads that wait for room in the cache, or for the end of other downloads.";
    QUEUED_BOUND = "millrace_remote_read_queue_bound", Gauge, Count, "",
        "Waiting downloads above which requests have to try again.";
}

/// Copies the current figures of the reader into the metrics.
pub fn sample(reader: &Reader) {
    let stats = reader.stats();
    gauge!(CACHE_BYTES).set(gauge_value(stats.used));
    gauge!(CACHE_BOUND).set(gauge_value(stats.capacity));
    counter!(CACHE_HITS).absolute(stats.hits);
    gauge!(CACHE_PEAK).set(gauge_value(stats.peak));
    counter!(READ_BYTES).absolute(stats.downloaded_bytes);
    counter!(CORRUPT_BLOCKS).absolute(stats.corrupt_blocks);
    counter!(DOWNLOADS).absolute(stats.downloads);
    counter!(FAILURES).absolute(stats.failures);
    gauge!(QUEUED).set(gauge_value(stats.queued));
    gauge!(QUEUED_BOUND).set(gauge_value(Reader::MAX_QUEUED));
}
