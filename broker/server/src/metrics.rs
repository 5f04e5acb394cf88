//! The names and help texts of the broker's metrics. A subject with a submodule has its rows there.
//!
//! `handles.rs` caches the handles that actors share, and other modules look up their own. Values kept elsewhere are
//! sampled at each scrape.
//!
//! No metric has a label for the partition, since a broker may have thousands. Two names end in `_microseconds_total`,
//! which `promtool check metrics` rejects. They stay so that existing queries work, beside equivalents in seconds.

pub mod adoption;
pub mod audit;
pub mod fetcher;
mod handles;
pub mod keys;
mod latencies;
pub mod logins;
pub mod memory;
pub mod peer_tls;
pub mod process;
pub mod queues;
pub mod quotas;
mod recorder;
pub mod registry;
pub mod remote_reads;
pub mod reopenings;
mod row;
mod spread;
pub mod store;
pub mod tiers;
pub mod tls;
pub mod traffic;
mod transactions;
pub mod vitals;

pub(crate) use handles::{MetricHandles, PeerMeters};
pub(crate) use latencies::Latencies;
pub(crate) use recorder::Concerns;
pub use recorder::{Recorder, spawn};
use row::rows;
pub use row::{Kind, Metric};

/// The rows of this file and of its submodules.
const TABLES: &[&[Metric]] = &[
    METRICS,
    audit::METRICS,
    keys::METRICS,
    memory::METRICS,
    adoption::METRICS,
    fetcher::METRICS,
    logins::METRICS,
    peer_tls::METRICS,
    tiers::METRICS,
    tls::METRICS,
    queues::METRICS,
    quotas::METRICS,
    registry::METRICS,
    store::METRICS,
    remote_reads::METRICS,
    reopenings::METRICS,
    process::METRICS,
    traffic::METRICS,
    vitals::METRICS,
];

/// Returns every metric, in the order of the names.
#[must_use]
pub fn all() -> Vec<Metric> {
    let mut all = TABLES.concat();
    all.sort_by_key(|metric| metric.name);
    all
}

rows! {
    ARBITER_EVENTS_BOUND = "millrace_arbiter_actor_calls_bound", Gauge, Count, "",
        "Waiting events of one actor above which calls to it are refused.";
    ARBITER_CALLS_REFUSED = "millrace_arbiter_calls_refused_total", Counter, Count, "",
        "Calls between actors refused because the queue of the called actor was full or the actor does not exist.";
    ARBITER_COMPLETIONS = "millrace_arbiter_completions", Gauge, Count, "arbiter",
        "Completions of storage threads that wait for an arbiter.";
    ARBITER_COMPLETIONS_BOUND = "millrace_arbiter_completions_bound", Gauge, Count, "",
        "Completions above which storage threads wait.";
    ARBITER_CONNECTIONS = "millrace_arbiter_connections", Gauge, Count, "arbiter",
        "Connections served by an arbiter.";
    ARBITER_EVENTS = "millrace_arbiter_events", Gauge, Count, "arbiter",
        "Events that wait for the actors of an arbiter.";
    ARBITER_LONGEST_TURN = "millrace_arbiter_longest_turn_seconds", Gauge, Seconds, "arbiter",
        "The longest turn of an actor in the last one to two minutes. The arbiter's other actors wait meanwhile.";
    ARBITER_MESSAGES = "millrace_arbiter_parcels", Gauge, Count, "arbiter",
        "Calls from other arbiters that wait for an arbiter.";
    ARBITER_MESSAGES_BOUND = "millrace_arbiter_parcels_bound", Gauge, Count, "",
        "Waiting calls above which further calls to an arbiter are refused.";
    ARBITER_TIMERS = "millrace_arbiter_timers", Gauge, Count, "arbiter",
        "Active timers of an arbiter.";
    ARBITERS_HUNG = "millrace_arbiters_hung", Gauge, Count, "",
        "Arbiters blocked for seconds, as by a disk that hangs. Other brokers lead meanwhile.";
    BROKER_READY = "millrace_broker_ready", Gauge, Count, "",
        "1 while clients are served. 0 during start and stop, and while the disk hangs.";
    COMPACTION_FAILURES = "millrace_compaction_failures_total", Counter, Count, "",
        "Passes of compaction that were cut short by corruption, a disk error or lack of space.";
    COMPACTION_MAP_BYTES = "millrace_compaction_map_bytes", Gauge, Bytes, "",
        "Memory that the running pass of compaction has reserved for keys.";
    COMPACTION_PASSES = "millrace_compaction_passes_total", Counter, Count, "",
        "Passes of compaction that ran to their end.";
    COMPACTION_QUEUED_LOGS = "millrace_compaction_queued_logs", Gauge, Count, "",
        "Logs that are being compacted or wait for their turn.";
    COMPACTION_READ_BYTES = "millrace_compaction_read_bytes_total", Counter, Bytes, "",
        "Bytes of segments that compaction has read.";
    COMPACTION_REMOVED_RECORDS = "millrace_compaction_removed_records_total", Counter, Count, "",
        "Records that compaction has removed.";
    COMPACTION_WRITTEN_BYTES = "millrace_compaction_written_bytes_total", Counter, Bytes, "",
        "Bytes of new segments that compaction has written.";
    CONNECTIONS = "millrace_connections", Gauge, Count, "",
        "Client connections.";
    CONNECTIONS_ACCEPTED = "millrace_connections_accepted_total", Counter, Count, "",
        "Accepted client connections.";
    CONNECTIONS_BOUND = "millrace_connections_bound", Gauge, Count, "",
        "The most client connections (max.connections).";
    CONNECTIONS_IDLE = "millrace_connections_idle_closed_total", Counter, Count, "",
        "Connections closed because they were idle for connections.max.idle.ms.";
    CONNECTIONS_REFUSED = "millrace_connections_refused_total", Counter, Count, "limit",
        "Connections closed at once because of max.connections or max.connections.per.ip.";
    DISK_EMERGENCY = "millrace_disk_emergency_reserve_bytes", Gauge, Bytes, "",
        "Bytes in the emergency reserve, which serves the work that makes room or starts the broker.";
    DISK_EMERGENCY_MISSING = "millrace_disk_emergency_reserve_missing_bytes", Gauge, Bytes, "",
        "Bytes that the emergency reserve lacks. On a full disk, records are refused until it has them again.";
    DISK_FREE = "millrace_disk_free_bytes", Gauge, Bytes, "",
        "Free bytes of the filesystem with the data directory.";
    DISK_FULL_IN = "millrace_disk_full_in_seconds", Gauge, Seconds, "",
        "The time until records are refused, if the disk keeps filling as it has lately. At most a year.";
    DISK_RECORDS = "millrace_disk_record_bytes", Gauge, Bytes, "",
        "Bytes of the records in this broker's logs.";
    DISK_RESERVE = "millrace_disk_reserve_bytes", Gauge, Bytes, "",
        "Free bytes that new replicas leave on the disk (replica.move.reserve.bytes).";
    DISK_ROOM = "millrace_disk_room_bytes", Gauge, Bytes, "",
        "Bytes that can still be written before the records of the largest owner are refused.";
    DISK_TOTAL = "millrace_disk_total_bytes", Gauge, Bytes, "",
        "Size of the filesystem with the data directory.";
    DISK_USED = "millrace_disk_used_bytes", Gauge, Bytes, "",
        "Bytes of all files in the data directory: records, space allocated ahead, indexes, journals and the reserve.";
    ELECTIONS_BEGUN = "millrace_elections_begun_total", Counter, Count, "",
        "Elections in which replicas of this broker were candidates.";
    ELECTIONS_WON = "millrace_elections_won_total", Counter, Count, "",
        "Elections won by replicas of this broker. A single replica elects itself at each start.";
    FETCH_WAITING = "millrace_fetch_waiting_requests", Gauge, Count, "",
        "Fetch requests that wait for records or for the disk; one at most for each connection.";
    FRAMES_INVALID = "millrace_frames_invalid_total", Counter, Count, "",
        "Connections closed because of bytes that are no request, or a request above socket.request.max.bytes.";
    GOSSIP_CHALLENGES = "millrace_gossip_challenges_total", Counter, Count, "",
        "Datagrams that were dropped because they did not prove to be new: a few after a broker's start, or replays.";
    GOSSIP_RECEIVED_BYTES = "millrace_gossip_received_bytes_total", Counter, Bytes, "",
        "Bytes of the authentic datagrams received from other brokers.";
    GOSSIP_RECEIVED = "millrace_gossip_received_datagrams_total", Counter, Count, "",
        "Authentic datagrams received from other brokers.";
    GOSSIP_REFUSED = "millrace_gossip_refused_datagrams_total", Counter, Count, "reason",
        "Received datagrams that were dropped: for their format, cluster or key, as a replay, or for a full queue.";
    GOSSIP_SENT_BYTES = "millrace_gossip_sent_bytes_total", Counter, Bytes, "",
        "Bytes of the datagrams sent to other brokers.";
    GOSSIP_SENT = "millrace_gossip_sent_datagrams_total", Counter, Count, "",
        "Datagrams sent to other brokers.";
    GOSSIP_UNSENT = "millrace_gossip_unsent_datagrams_total", Counter, Count, "reason",
        "Datagrams that were not sent: for lack of an address, after an error of the socket, or because 1,024 were in the queue.";
    GROUP_MEMBERS = "millrace_group_members", Gauge, Count, "",
        "Members of all groups that this broker coordinates.";
    GROUP_OFFSETS = "millrace_group_offsets", Gauge, Count, "",
        "Committed offsets of all groups that this broker coordinates.";
    GROUP_QUEUED_BYTES = "millrace_group_queued_bytes", Gauge, Bytes, "",
        "Bytes of group records that wait for the log. A coordinator with 64 MiB of them refuses requests.";
    GROUP_WAITING = "millrace_group_waiting_requests", Gauge, Count, "",
        "Unanswered requests to group coordinators. A coordinator with 200,000 of them refuses others.";
    GROUPS = "millrace_groups", Gauge, Count, "",
        "Groups that this broker coordinates.";
    GROUPS_CONSUMER_PROTOCOL = "millrace_groups_consumer_protocol", Gauge, Count, "",
        "Groups that this broker coordinates and that use the consumer protocol (KIP-848).";
    GROUPS_SHARE = "millrace_groups_share", Gauge, Count, "",
        "Share groups that this broker coordinates (KIP-932).";
    GROUPS_STREAMS = "millrace_groups_streams", Gauge, Count, "",
        "Streams groups that this broker coordinates (KIP-1071).";
    HANGING_TRANSACTIONS = "millrace_hanging_transactions_aborted_total", Counter, Count, "",
        "Transactions that a partition has aborted because their marker was lost and no coordinator knew it.";
    IN_SYNC_EXPANSIONS = "millrace_in_sync_expansions_total", Counter, Count, "",
        "Replicas that have joined the in-sync replicas of a partition led by this broker.";
    IN_SYNC_SHRINKS = "millrace_in_sync_shrinks_total", Counter, Count, "",
        "Replicas that have left the in-sync replicas of a partition led by this broker. Replicas that a new leader does not include are not counted.";
    INTERNAL_TOPICS_SHORT = "millrace_internal_topics_short", Gauge, Count, "",
        "Internal topics with fewer replicas than their configured replication factor; 0 on a broker that is alone.";
    LAST_STABLE_OFFSET_LAG = "millrace_last_stable_offset_max_lag_records", Gauge, Count, "",
        "The most records that open transactions hide from read_committed consumers, in a partition led by this broker.";
    LOG_DAMAGE_FOUND_BYTES = "millrace_log_damage_found_bytes_total", Counter, Bytes, "cause",
        "Bytes of corrupt records. Records that a start truncates are not included, since their size is unknown.";
    LOG_DAMAGE_FOUND = "millrace_log_damage_found_total", Counter, Count, "cause",
        "Ranges of corrupt records, by the way they were found: at a start, by the scrub, or before replication.";
    LOG_DAMAGE_GIVEN_UP = "millrace_log_damage_given_up_total", Counter, Count, "cause",
        "Ranges of corrupt records that were deleted or truncated before their repair, or that no replica had any more.";
    LOG_DAMAGE_REPAIRED_BYTES = "millrace_log_damage_repaired_bytes_total", Counter, Bytes, "cause",
        "Bytes of corrupt records that were replaced from another replica.";
    LOG_DAMAGE_REPAIRED = "millrace_log_damage_repaired_total", Counter, Count, "cause",
        "Ranges of corrupt records that were replaced from another replica, by the way they were found.";
    LOG_DAMAGED_RANGES = "millrace_log_damaged_ranges", Gauge, Count, "",
        "Ranges of corrupt records that wait for their repair.";
    LOG_LINES_LOST = "millrace_log_lines_lost_total", Counter, Count, "",
        "Lines of the broker's own log that were not written, because standard error was blocked or closed.";
    LOG_RESETS = "millrace_log_resets_total", Counter, Count, "",
        "Times that a follower has dropped its records to fetch the log again, because the leader had deleted records or removed tombstones that it lacked.";
    LOG_SCRUBBED_BYTES = "millrace_log_scrubbed_bytes_total", Counter, Bytes, "",
        "Bytes of records that the scrub has checked.";
    LOGS_DAMAGED = "millrace_logs_damaged_total", Counter, Count, "",
        "Logs with corrupt bytes below the flushed offset.";
    MAPPED_BYTES = "millrace_mapped_bytes", Gauge, Bytes, "",
        "Bytes of mapped files that reads have touched, in steps of 2 MiB. They are page cache, but count as the process's resident memory.";
    MAPPED_FILES = "millrace_mapped_files", Gauge, Count, "",
        "Files mapped into memory.";
    METADATA_COMMANDS = "millrace_metadata_commands", Gauge, Count, "",
        "Changes of topics and settings that wait for the metadata journal.";
    METADATA_COMMANDS_BOUND = "millrace_metadata_commands_bound", Gauge, Count, "",
        "Waiting changes above which others are refused.";
    METADATA_EPOCH = "millrace_metadata_epoch", Gauge, Count, "",
        "Number of applied metadata entries.";
    METADATA_STOPPED = "millrace_metadata_stopped", Gauge, Count, "",
        "1 if the metadata log of this broker has stopped until a restart, else 0.";
    NETWORK_RECEIVED = "millrace_network_received_bytes_total", Counter, Bytes, "",
        "Bytes received from clients.";
    NETWORK_SENT = "millrace_network_sent_bytes_total", Counter, Bytes, "",
        "Bytes sent to clients.";
    OPERATIONS_WAITING = "millrace_operations_waiting", Gauge, Count, "",
        "Operations that cannot advance, for example for lack of disk space. `millrace cluster status` names the cause.";
    PARTITIONS_AT_MIN_IN_SYNC = "millrace_partitions_at_min_in_sync", Gauge, Count, "",
        "Partitions led by this broker that have several replicas, and exactly min.insync.replicas in sync.";
    PARTITIONS_LEADERLESS = "millrace_partitions_leaderless", Gauge, Count, "",
        "Partitions of the cluster without a leader, as far as this broker knows.";
    PARTITIONS_LED = "millrace_partitions_led", Gauge, Count, "",
        "Partitions led by this broker.";
    PARTITIONS_LED_ELSEWHERE = "millrace_partitions_led_elsewhere", Gauge, Count, "",
        "Partitions that prefer this broker as their leader but have another one.";
    PARTITIONS_REASSIGNING = "millrace_partitions_reassigning", Gauge, Count, "",
        "Partitions of the cluster whose replicas are being moved.";
    PARTITIONS_UNDER_MIN_IN_SYNC = "millrace_partitions_under_min_in_sync", Gauge, Count, "",
        "Partitions led by this broker with fewer in-sync replicas than min.insync.replicas. They refuse acks=all.";
    PARTITIONS_UNDER_REPLICATED = "millrace_partitions_under_replicated", Gauge, Count, "",
        "Partitions led by this broker with replicas that are not in sync.";
    PEER_ARRIVALS = "millrace_peer_arrivals", Gauge, Count, "",
        "Received frames of other brokers that the sessions have not handled. A connection with 4 MiB of them is not read.";
    PEER_CONNECTIONS = "millrace_peer_connections", Gauge, Count, "",
        "Connections to other brokers.";
    PEER_CONNECTIONS_GIVEN_UP = "millrace_peer_connections_given_up_total", Counter, Count, "",
        "Connections to other brokers closed because the queue to their sockets was full.";
    PEER_CONNECTIONS_REFUSED = "millrace_peer_connections_refused_total", Counter, Count, "",
        "Connections to the peer listener closed because there were too many, TLS refused them, or no hello arrived in time.";
    PEER_DROPPED = "millrace_peer_dropped_messages_total", Counter, Count, "broker",
        "Messages to a broker lost with a connection, or because there was no session. Replicas repeat them.";
    PEER_HELLOS_REFUSED = "millrace_peer_hellos_refused_total", Counter, Count, "reason",
        "Sessions refused by this broker or by another one.";
    PEER_ORDERS = "millrace_peer_orders", Gauge, Count, "",
        "Frames that wait for the thread of the sockets to other brokers.";
    PEER_ORDERS_BOUND = "millrace_peer_orders_bound", Gauge, Count, "",
        "Waiting frames above which a connection to a broker is closed.";
    PEER_OVERFLOWS = "millrace_peer_overflows_total", Counter, Count, "broker",
        "Queues of messages to a broker that were full and were dropped.";
    PEER_QUEUED_BYTES = "millrace_peer_queued_bytes", Gauge, Bytes, "broker",
        "Bytes of messages that wait for a connection to a broker. At 256 MiB, with 256 bytes added for each message, the queue is dropped.";
    PEER_QUEUED = "millrace_peer_queued_messages", Gauge, Count, "broker",
        "Messages that wait for a connection to a broker.";
    PEER_RECEIVED = "millrace_peer_received_bytes_total", Counter, Bytes, "",
        "Bytes received from other brokers.";
    PEER_RESETS = "millrace_peer_resets_total", Counter, Count, "broker",
        "Connections to a broker that were lost or closed after they had carried messages.";
    PEER_SENT = "millrace_peer_sent_bytes_total", Counter, Bytes, "",
        "Bytes sent to other brokers, without keepalives.";
    PEER_SESSIONS = "millrace_peer_sessions_total", Counter, Count, "broker",
        "Sessions with a broker that have begun.";
    PEER_UP = "millrace_peer_up", Gauge, Count, "broker",
        "1 while a broker is reachable.";
    PEER_WAITING_REPLICAS = "millrace_peer_waiting_replicas", Gauge, Count, "",
        "Replicas without a leader that wait for their turn to hold an election.";
    PROCESS_STALLS = "millrace_process_stalls_total", Counter, Count, "",
        "Times that the whole process has stood still for 400 ms or more. The log has the length of each stall.";
    PRODUCE_WAITING_BYTES = "millrace_produce_waiting_bytes", Gauge, Bytes, "",
        "Bytes of unacknowledged produce requests. A partition with 256 MiB of them refuses others.";
    PRODUCE_WAITING = "millrace_produce_waiting_requests", Gauge, Count, "",
        "Unacknowledged produce requests. A partition with 20,000 of them refuses others.";
    RECOVERY_CUTS = "millrace_recovery_cuts_total", Counter, Count, "",
        "Logs with an incomplete end, which a start has truncated.";
    RECOVERY_LOSSES = "millrace_recovery_losses_total", Counter, Count, "",
        "Logs that may have lost acknowledged records, because the page cache was lost or a flush had failed.";
    REPLICA_MAX_LAG = "millrace_replica_max_lag_records", Gauge, Count, "",
        "Records that the slowest follower of a partition led by this broker lacks. Followers that have been unreachable since the leader began are not counted.";
    REPLICAS = "millrace_replicas", Gauge, Count, "",
        "Replicas on this broker.";
    REPLICAS_FAILED = "millrace_replicas_failed_total", Counter, Count, "",
        "Replicas that are offline until a restart, because their log cannot be opened or an invariant was violated.";
    REPLICAS_HUNG = "millrace_replicas_hung", Gauge, Count, "",
        "Replicas that have waited for the disk for more than 3 s. They do not lead if another replica can.";
    REPLICAS_WAITING_FOR_SPACE = "millrace_replicas_waiting_for_space", Gauge, Count, "",
        "New replicas of this broker whose copy does not fit beside the reserve of the disk.";
    REPLICAS_FULL = "millrace_replicas_without_room", Gauge, Count, "",
        "Replicas that refuse records because the disk is full. They do not lead if another replica can.";
    REQUEST_SECONDS = "millrace_request_seconds", Histogram, Seconds, "api",
        "Time from the arrival of a request until its response is passed to the socket.";
    REQUESTS_ARRIVING_BYTES = "millrace_requests_arriving_bytes", Gauge, Bytes, "",
        "Memory reserved for requests that are arriving or unanswered, and for the buffers of their connections.";
    REQUESTS_BYTES_BOUND = "millrace_requests_bytes_bound", Gauge, Bytes, "",
        "The memory for requests, at which further ones wait (queued.max.request.bytes).";
    REQUESTS_IN_FLIGHT = "millrace_requests_in_flight", Gauge, Count, "",
        "Unanswered requests. A connection with connection.max.in.flight.requests of them is not read.";
    REQUESTS_IN_FLIGHT_BYTES = "millrace_requests_in_flight_bytes", Gauge, Bytes, "",
        "Bytes of unanswered requests. A connection with 32 MiB of them is not read.";
    REQUESTS_REFUSED = "millrace_requests_refused_total", Counter, Count, "",
        "Connections closed because of a request that is malformed or not supported, or for lack of a valid login.";
    ROUTED_CALLS = "millrace_routed_calls", Gauge, Count, "",
        "Calls between brokers that wait for an answer: of transactions, share groups and the HTTP interface.";
    SET_ASIDE_FILES = "millrace_set_aside_files", Gauge, Count, "",
        "Files with committed records that their partition has lost. `millrace restore list DIR` shows them.";
    SHARE_SESSIONS = "millrace_share_sessions", Gauge, Count, "",
        "Share sessions of clients on this broker. At group.share.max.share.sessions, further ones are refused.";
    STORAGE_BUFFERED = "millrace_storage_buffered_bytes", Gauge, Bytes, "",
        "Memory of the segments' write buffers, and of readers' copies of them.";
    STORAGE_CHECKPOINTS = "millrace_storage_checkpoints_total", Counter, Count, "",
        "Checkpoints of the shared journal.";
    STORAGE_COMMITS = "millrace_storage_commits_total", Counter, Count, "",
        "Flushes of the write-ahead log.";
    STORAGE_FLUSH_GROUPS_FAILED = "millrace_storage_flush_groups_failed_total", Counter, Count, "",
        "Groups of logs whose flush failed. Their logs take no more writes.";
    STORAGE_FLUSH_GROUPS = "millrace_storage_flush_groups_total", Counter, Count, "",
        "Groups of logs flushed together.";
    STORAGE_FLUSH_MICROS = "millrace_storage_flush_microseconds_total", Counter, Microseconds, "",
        "Time spent flushing groups of logs. Prefer millrace_storage_flush_seconds_total.";
    STORAGE_FLUSHED_FILES = "millrace_storage_flushed_files_total", Counter, Count, "",
        "Files that groups have flushed besides the shared journal.";
    STORAGE_FLUSHES = "millrace_storage_flushes_total", Counter, Count, "",
        "Flushes requested by replicas.";
    STORAGE_JOURNAL_BYTES = "millrace_storage_journal_bytes_total", Counter, Bytes, "",
        "Bytes written to the shared journal.";
    STORAGE_ENTRY_LIMIT = "millrace_storage_journal_entry_limit_bytes", Gauge, Bytes, "",
        "The measured size above which a log flushes its own file, and not the shared journal.";
    STORAGE_PARKED = "millrace_storage_parked", Gauge, Count, "",
        "Jobs that wait for room in a queue of the storage threads.";
    STORAGE_QUEUE = "millrace_storage_queue", Gauge, Count, "queue",
        "Jobs that wait for the storage threads, or are in progress.";
    STORAGE_QUEUE_BOUND = "millrace_storage_queue_bound", Gauge, Count, "",
        "Waiting jobs above which a queue of the storage threads is full.";
    STORAGE_STORE_CLOSED = "millrace_storage_store_closed", Gauge, Count, "",
        "1 when the write-ahead log takes no more writes, because a flush of it failed.";
    TOPIC_LOG_BYTES = "millrace_topic_log_bytes", Gauge, Bytes, "topic",
        "Bytes of record batches in a topic's partitions on this broker, for the first thousand topics.";
    TOPICS = "millrace_topics", Gauge, Count, "",
        "Topics of the cluster.";
    TRANSACTION_MARKERS = "millrace_transaction_pending_markers", Gauge, Count, "",
        "Markers of decided transactions that their partitions have not committed yet. They hold back read_committed consumers.";
    TRANSACTION_QUEUED_BYTES = "millrace_transaction_queued_bytes", Gauge, Bytes, "",
        "Bytes of transaction records that wait for the log. A coordinator with 64 MiB of them refuses requests.";
    TRANSACTION_WAITING = "millrace_transaction_waiting_requests", Gauge, Count, "",
        "Unanswered requests to transaction coordinators. A coordinator with 200,000 of them refuses others.";
    TRANSACTIONAL_IDS = "millrace_transactional_ids", Gauge, Count, "",
        "Transactional ids that this broker coordinates.";
    TRANSACTIONS_OPEN = "millrace_transactions_open", Gauge, Count, "",
        "Transactions that this broker coordinates and that are not complete.";
    TRANSACTIONS_TIMED_OUT = "millrace_transactions_timed_out_total", Counter, Count, "",
        "Transactions that this broker has aborted because they exceeded their timeout.";
    UNCLEAN_RECOVERY = "millrace_unclean_recovery_total", Counter, Count, "",
        "Leaders of this broker elected by the votes of all data voters, because too few voters were clean. Records may be lost.";
    WITNESSES = "millrace_witnesses", Gauge, Count, "",
        "Witnesses on this broker: voters without records.";
}

/// Converts a count to the `f64` that gauges take.
#[allow(clippy::cast_precision_loss, reason = "the rounding above 2^53 is negligible for a metric")]
pub fn gauge_value(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order_and_named_by_kind() {
        assert!(METRICS.is_sorted_by_key(|metric| metric.name), "in the order of the names");
        assert!(all().windows(2).all(|pair| pair[0].name != pair[1].name), "each name once");
        for metric in all() {
            assert!(metric.name.starts_with("millrace_"), "{}", metric.name);
            assert_eq!(metric.kind == Kind::Counter, metric.name.ends_with("_total"), "{}", metric.name);
            assert!(metric.doc.ends_with('.'), "{} has no full sentence", metric.name);
        }
    }
}
