//! The metrics of tiered topics.

use metrics::gauge;
use millrace_node::FrontState;
use millrace_node::tiers::TierTotals;
use millrace_node::tiers::apps::BackupState;
use millrace_types::Instant;

super::rows! {
    POINT_AGE = "millrace_restore_point_age_seconds", Gauge, Seconds, "",
        "Age of the newest restore point, or without one the time since the first attempt. It is 0 on the brokers that take no scheduled points.";
    POINT_LIMIT = "millrace_restore_point_max_age_seconds", Gauge, Seconds, "",
        "Age above which the newest restore point is out of date: three times remote.backup.interval.ms, and a minute.";
    LOCAL_BYTES = "millrace_tiered_local_bytes", Gauge, Bytes, "",
        "Size of this broker's replicas of tiered topics on its disk.";
    STALLED = "millrace_tiered_partitions_stalled", Gauge, Count, "",
        "Partitions led by this broker whose uploads fail, or are 15 minutes behind.";
    PURGES = "millrace_tiered_purges", Gauge, Count, "",
        "Folders that topics have given up, and that have not yet stayed empty for remote.sweep.interval.ms. From 10,000 on, no topic becomes tiered.";
    REMOTE_BYTES = "millrace_tiered_remote_bytes", Gauge, Bytes, "",
        "Size of the records in the remote store, of the partitions led by this broker.";
    REMOTE_OBJECTS = "millrace_tiered_remote_objects", Gauge, Count, "",
        "Objects with records in the remote store, of the partitions led by this broker.";
    PROBLEM = "millrace_tiered_trouble", Gauge, Count, "",
        "1 while this broker cannot verify the remote store, or its uploads, remote reads, deletions or backups fail.";
    UNEXPLAINED = "millrace_tiered_unexplained_objects", Gauge, Count, "",
        "Objects that may have records which the logs lack, of the partitions led by this broker, at their last sweep. Only `millrace remote clean` deletes them.";
    LAG_BYTES = "millrace_tiered_upload_lag_bytes", Gauge, Bytes, "",
        "Size of the sealed segments that wait for their upload by this broker.";
    LAG_SECONDS = "millrace_tiered_upload_lag_seconds", Gauge, Seconds, "",
        "How long the oldest sealed segment has waited for its upload by this broker.";
}

/// Copies the current figures into the metrics.
pub fn sample(front: &FrontState, now: Instant) {
    let tiers = TierTotals::of(front, now);
    let backups = BackupState::of(&front.directory, now);
    let causes = [tiers.problem, tiers.purge_failure, tiers.read_failure, backups.failure];
    for (name, value) in [
        (POINT_AGE, backups.points.age(now).map_or(0, |age| age.as_secs())),
        (POINT_LIMIT, backups.max_age.as_secs()),
        (UNEXPLAINED, tiers.unexplained),
        (LOCAL_BYTES, tiers.local_bytes),
        (STALLED, tiers.stalled.len() as u64),
        (PURGES, front.directory.image().tiering().purges.len() as u64),
        (REMOTE_BYTES, tiers.remote_bytes),
        (REMOTE_OBJECTS, tiers.objects),
        (PROBLEM, u64::from(causes.iter().any(Option::is_some))),
        (LAG_BYTES, tiers.lag_bytes),
        (LAG_SECONDS, tiers.lag.as_secs()),
    ] {
        gauge!(name).set(value as f64);
    }
}
