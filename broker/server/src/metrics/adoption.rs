//! The metrics of the link and its mirrors. The HTTP interface samples them. All are 0 without a link.

super::rows! {
    LAG = "millrace_mirror_lag_records", Gauge, Count, "",
        "Offsets that the source has above the ends of the mirrors led by this broker.";
    LAG_SECONDS = "millrace_mirror_lag_seconds", Gauge, Seconds, "",
        "The mirrors led by this broker have all records that the source had so long ago. Stopped ones and those in their first copy are not counted.";
    LINK_FAILING = "millrace_mirror_link_failing", Gauge, Count, "",
        "1 while errors have kept this broker from copying records, settings or offsets of the source for 30 s.";
    OFFSETS_AGE = "millrace_mirror_offsets_age_seconds", Gauge, Seconds, "",
        "Age of the group offsets that were last copied from the source. One broker reports it.";
    PARTITIONS = "millrace_mirror_partitions", Gauge, Count, "",
        "Partitions of mirrors that this broker leads, while the cluster has a link.";
    STOPPED = "millrace_mirror_partitions_stopped", Gauge, Count, "",
        "Partitions of mirrors that this broker leads, and that have stopped copying.";
    STRAY = "millrace_mirror_partitions_stray", Gauge, Count, "",
        "Promoted partitions whose source has records above the cut. One broker reports it.";
}
