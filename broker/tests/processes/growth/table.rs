//! The operations whose cost could grow with the stored data, and the growth that each may have.

use super::logs::{self, SEGMENT, aborted, batches, cleaned, compacted, producers, segments};
use super::rig::BATCH;
use super::{Cost, Row, brokers};

const NONE: Cost = Cost::NONE;

/// An entry of an index, of a list of aborted transactions, or of a producer snapshot.
const ENTRY: u64 = 100;
const READS_ENTRY: Cost = Cost { read: ENTRY, copied: ENTRY, mapped: ENTRY, ..NONE };
const WRITES_ENTRY: Cost = Cost { written: ENTRY, allocated: ENTRY, ..NONE };

/// The head of an index file, and the batches at the two ends of its segment.
const OPENS_SEGMENT: Cost = Cost { read: 3 * BATCH, copied: 2 * BATCH, calls: 16, ..NONE };

/// The records of a segment once, with its index.
const ONCE: u64 = SEGMENT + BATCH;

/// A pass leaves a nearly empty file for each dirty segment, and only the next pass merges them.
const OPENS_EMPTIED: Cost = Cost { calls: 1, ..NONE };

/// The size of a segment that takes a whole log.
const LARGE: u64 = 1 << 30;

/// These run on the simulated disk.
pub(super) const OF_LOGS: &[Row] = &[
    Row {
        operation: "a clean start",
        size: (128, "batches in the active segment"),
        each: READS_ENTRY,
        reason: "A start reads the index of the active segment, and none of its records.",
        run: |count| logs::clean_start(batches(count)),
    },
    Row {
        operation: "a clean start",
        size: (128, "aborted transactions"),
        each: READS_ENTRY,
        reason: "A start reads their list, and replays none of them.",
        run: |count| logs::clean_start(aborted(count, LARGE)),
    },
    Row {
        operation: "a clean start",
        size: (300, "producers"),
        each: Cost { read: 2 * ENTRY, copied: 2 * ENTRY, ..NONE },
        reason: "A start reads each producer's last batches from a snapshot.",
        run: |count| logs::clean_start(producers(count)),
    },
    Row {
        operation: "a clean start",
        size: (16, "segments"),
        each: OPENS_SEGMENT,
        reason: "A start needs the summary of each segment.",
        run: |count| logs::clean_start(segments(count)),
    },
    Row {
        operation: "a clean start",
        size: (16, "compacted segments"),
        each: OPENS_SEGMENT,
        reason: "The summaries also show whether a swap was interrupted.",
        run: |count| logs::clean_start(cleaned(count)),
    },
    Row {
        operation: "a start after a power loss",
        size: (128, "batches in the active segment"),
        each: Cost { read: BATCH / 2, mapped: BATCH / 2, ..READS_ENTRY },
        reason: "A start scans the batches behind the recovery point, and the space ahead, which has its own limit.",
        run: |count| logs::start_after_power_loss(&batches(count)),
    },
    Row {
        operation: "a start after a power loss",
        size: (128, "batches in the active segment of an idle log"),
        each: READS_ENTRY,
        reason: "An idle log has a recovery point at its end, and no space ahead.",
        run: |count| logs::idle_start_after_power_loss(batches(count)),
    },
    Row {
        operation: "a stop",
        size: (128, "batches in the active segment"),
        each: WRITES_ENTRY,
        reason: "A stop writes the index of the active segment.",
        run: |count| logs::stop(batches(count)),
    },
    Row {
        operation: "a stop",
        size: (16, "segments"),
        each: NONE,
        reason: "The files of sealed segments are complete.",
        run: |count| logs::stop(segments(count)),
    },
    Row {
        operation: "an idle log",
        size: (128, "batches in a burst"),
        each: Cost { allocated: ENTRY, ..NONE },
        reason: "An idle log gives back the space that it has allocated ahead.",
        run: |count| logs::idle_space(batches(count)),
    },
    Row {
        operation: "an append",
        size: (16, "segments"),
        each: NONE,
        reason: "An append touches only the active segment.",
        run: |count| logs::append(segments(count)),
    },
    Row {
        operation: "an append",
        size: (300, "producers"),
        each: NONE,
        reason: "An append changes one producer, in memory.",
        run: |count| logs::append(producers(count)),
    },
    Row {
        operation: "a roll",
        size: (16, "segments"),
        each: NONE,
        reason: "A roll finishes one segment and begins one.",
        run: |count| logs::roll(segments(count)),
    },
    Row {
        operation: "a roll",
        size: (300, "producers"),
        each: WRITES_ENTRY,
        reason: "A roll writes a snapshot of the producers.",
        run: |count| logs::roll(producers(count)),
    },
    Row {
        operation: "a fetch with read_committed",
        size: (128, "aborted transactions"),
        each: NONE,
        reason: "A fetch reads its batches, and the aborted transactions among them.",
        run: |count| logs::fetch_committed(aborted(count, SEGMENT)),
    },
    Row {
        operation: "a replay by a consumer that then leaves",
        size: (16, "segments"),
        each: Cost { read: ONCE, copied: 4 * ENTRY, calls: 16, ..NONE },
        reason: "A replay reads each record once, and idle segments do not stay mapped.",
        run: |count| logs::replay_and_leave(segments(count)),
    },
    Row {
        operation: "a search by time",
        size: (16, "segments"),
        each: NONE,
        reason: "The summaries in memory name the segment. A timeline of the console is 62 searches.",
        run: |count| logs::search_by_time(segments(count)),
    },
    Row {
        operation: "a search by time",
        size: (128, "batches in a segment"),
        each: NONE,
        reason: "The index names the batch.",
        run: |count| logs::search_by_time(batches(count)),
    },
    Row {
        operation: "a search by time",
        size: (160, "transactions with markers that are newer than their records"),
        each: NONE,
        reason: "A search ends at the first marker that matches.",
        run: |count| logs::search_among_markers(aborted(count, SEGMENT)),
    },
    Row {
        operation: "a retention check",
        size: (16, "segments"),
        each: NONE,
        reason: "Sizes and times are in memory.",
        run: |count| logs::retention_check(segments(count)),
    },
    Row {
        operation: "a deletion of records",
        size: (16, "segments"),
        each: Cost { calls: 4, ..NONE },
        reason: "A deletion removes the files of each segment, and reads none.",
        run: |count| logs::delete_records(segments(count)),
    },
    Row {
        operation: "a truncation after a failover",
        size: (128, "batches in the active segment"),
        each: Cost { written: ENTRY, ..READS_ENTRY },
        reason: "A truncation continues from the latest recovery point, as a start does.",
        run: |count| logs::truncate(batches(count)),
    },
    Row {
        operation: "a restore point",
        size: (128, "batches in the active segment"),
        each: NONE,
        reason: "A point uploads and replays only the batches since the previous one.",
        run: logs::restore_point,
    },
    Row {
        operation: "a pass of compaction",
        size: (16, "dirty segments"),
        each: Cost { read: ONCE, copied: 3 * ONCE, written: ONCE, allocated: ENTRY, calls: 64, ..NONE },
        reason: "A pass reads and writes each segment, with a fixed number of calls for its swap.",
        run: |count| logs::compaction_pass(compacted(count)),
    },
    Row {
        operation: "a check for compaction, with one dirty segment and after a restart",
        size: (16, "clean segments"),
        each: NONE,
        reason: "No pass is due before the dirty bytes pay for reading the clean ones.",
        run: |count| logs::compaction_check(cleaned(count)),
    },
    Row {
        operation: "the removal of tombstones, while deletions trickle in",
        size: (16, "clean segments"),
        each: Cost { read: ONCE, copied: 2 * ONCE, written: ONCE, calls: 64, ..NONE },
        reason: "One pass removes the tombstones of the previous one, and makes no further pass due.",
        run: |count| logs::expire_tombstones(cleaned(count)),
    },
    Row {
        operation: "a step of the scrub",
        size: (160, "batches in a segment"),
        each: NONE,
        reason: "A step checks 1 MiB, and the scrub's rate limits the steps.",
        run: |count| logs::scrub_step(batches(count)),
    },
    Row {
        operation: "millrace check",
        size: (128, "batches in a segment"),
        each: Cost { read: BATCH + ENTRY, copied: ENTRY, calls: 1, ..NONE },
        reason: "A check reads each record once, and needs no memory for it.",
        run: |count| logs::check(batches(count)),
    },
];

/// These run on broker processes.
pub(super) const OF_BROKERS: &[Row] = &[
    Row {
        operation: "the load of a group coordinator",
        size: (16, "commits"),
        each: OPENS_EMPTIED,
        reason: "Compaction and small segments keep the log near its live state. Share groups have the same log and load.",
        run: brokers::load_groups,
    },
    Row {
        operation: "the load of a transaction coordinator",
        size: (16, "changes of a transaction"),
        each: OPENS_EMPTIED,
        reason: "Compaction and small segments keep the log near its live state.",
        run: brokers::load_transactions,
    },
    Row {
        operation: "the load of a key-value store",
        size: (16, "values of a key"),
        each: OPENS_EMPTIED,
        reason: "Compaction and small segments keep the log near its live state.",
        run: brokers::load_store,
    },
    Row {
        operation: "the load of the schema registry",
        size: (8, "schemas"),
        each: Cost { read: 2 * brokers::RECORD, copied: 4 * ENTRY, mapped: 2 * brokers::RECORD, calls: 2, ..NONE },
        reason: "The registry keeps every schema in memory.",
        run: brokers::load_registry,
    },
    Row {
        operation: "health, a scrape and the console's pages",
        size: (8, "segments and groups"),
        each: NONE,
        reason: "Their figures are in memory. A page of records, and the lag at one offset, read one place.",
        run: |count| brokers::pages(brokers::segments_and_groups(count)),
    },
    Row {
        operation: "a deletion of a topic",
        size: (8, "segments and groups"),
        each: Cost { written: 2 * ENTRY, calls: 4, ..NONE },
        reason: "A deletion removes each file and each committed offset, and reads no record.",
        run: |count| brokers::delete_topic(brokers::segments_and_groups(count)),
    },
    Row {
        operation: "a failover",
        size: (8, "segments"),
        each: NONE,
        reason: "A follower has the indexes, epochs and producers in memory.",
        run: brokers::failover,
    },
    Row {
        operation: "a move of a replica",
        size: (8, "segments"),
        each: Cost {
            read: 5 * brokers::SEGMENT / 4,
            copied: 4 * ENTRY,
            written: 9 * brokers::SEGMENT / 4,
            allocated: 5 * brokers::SEGMENT / 4,
            mapped: 5 * brokers::SEGMENT / 4,
            calls: 8,
        },
        reason: "A move reads each record once, sends it once and writes it once.",
        run: brokers::move_replica,
    },
];
