//! The metrics of the process: its version, its memory, its time, and its view of the cluster.

super::rows! {
    BUILD_INFO = "millrace_build_info", Gauge, Count, "version",
        "Always 1. The label has the version of the broker.";
    CLUSTER_HEALTH = "millrace_cluster_health", Gauge, Count, "status",
        "1 for the status that `millrace cluster status` shows on this broker. It is degraded if that takes over a second.";
    PROCESS_CPU = "millrace_process_cpu_seconds_total", Counter, Seconds, "",
        "Processor time of all threads, in the process and in the kernel.";
    PROCESS_MEMORY = "millrace_process_memory_bytes", Gauge, Bytes, "",
        "Resident memory without mapped files. The kernel cannot reclaim it.";
    PROCESS_RESIDENT_MEMORY = "millrace_process_resident_memory_bytes", Gauge, Bytes, "",
        "Resident memory including mapped segments, which are part of the page cache.";
    PROCESS_START_TIME = "millrace_process_start_time_seconds", Gauge, Seconds, "",
        "The time of the broker's start, since 1970.";
    STORAGE_FLUSH_SECONDS = "millrace_storage_flush_seconds_total", Counter, Seconds, "",
        "Time spent flushing groups of logs.";
}
