//! Crash tests of the log. Each seed does random work on a simulated disk, and loses power or kills the process at any
//! point, also during recovery. The tests also prove that they notice when a rule of durability is broken on purpose.

mod batches;
mod model;
mod wal_model;
mod world;

use millrace_storage::mutation::{Mutation, with_broken};

use world::{Break, run_seed};

/// Runs seeds until one fails. Returns the failure with its seed.
fn first_failure(seeds: std::ops::Range<u64>, broken: Break) -> Option<String> {
    seeds.into_iter().find_map(|seed| run_seed(seed, broken).err().map(|why| format!("seed {seed}: {why}")))
}

#[test]
fn no_seed_loses_or_changes_flushed_records() {
    let count = std::env::var("MILLRACE_CRASH_SEEDS").ok().and_then(|text| text.parse().ok());
    let count = count.unwrap_or_else(|| millrace_support::seeds(2000).end);
    assert_eq!(first_failure(0..count, Break::default()), None);
}

/// Checks that one of the seeds notices `mutation`.
fn is_caught(mutation: Mutation) {
    let failure = with_broken(Some(mutation), || first_failure(0..6000, Break::default()));
    let Some(failure) = failure else { panic!("no seed notices {mutation:?}") };
    println!("noticed {mutation:?}: {}", failure.lines().next().unwrap_or_default());
}

#[test]
fn a_truncation_that_is_not_durable_is_caught() {
    is_caught(Mutation::NoDurableTruncation);
}

#[test]
fn a_truncation_without_zeroing_is_caught() {
    is_caught(Mutation::TruncateWithoutZeroing);
}

#[test]
fn a_scan_that_counts_as_flush_is_caught() {
    is_caught(Mutation::NoFdatasyncAfterScan);
}

#[test]
fn a_dropped_epoch_without_a_record_is_caught() {
    is_caught(Mutation::NoTruncRecord);
}

#[test]
fn a_falling_epoch_is_caught() {
    is_caught(Mutation::AcceptDecreasingEpoch);
}

#[test]
fn a_checksum_that_is_not_compared_is_caught() {
    is_caught(Mutation::SkipChecksum);
}

#[test]
fn an_offset_that_is_not_compared_is_caught() {
    is_caught(Mutation::SkipOffsetCheck);
}

#[test]
fn a_failed_flush_that_is_retried_is_caught() {
    is_caught(Mutation::RetryFailedFlush);
}

#[test]
fn a_start_that_trusts_the_page_cache_after_a_failed_flush_is_caught() {
    is_caught(Mutation::TrustSuspect);
}

#[test]
fn a_segment_without_a_durable_name_is_caught() {
    is_caught(Mutation::NoDirectorySync);
}

#[test]
fn a_producer_snapshot_above_a_truncation_is_caught() {
    is_caught(Mutation::KeepSnapshotsAboveTruncation);
}

#[test]
fn a_broken_rule_of_the_shared_journal_is_caught() {
    use Mutation as M;
    let commit = [M::JournalNotFlushed, M::JournalNameNotSynced, M::JournalUnnamedSegment, M::JournalPartOfFlush];
    let later = [M::CheckpointWithoutFlush, M::JournalClearedInCache, M::TruncateWithEntries, M::NoReplay];
    for mutation in commit.into_iter().chain(later) {
        is_caught(mutation);
    }
}

#[test]
fn a_write_ahead_log_that_ignores_truncations_is_caught() {
    let broken = Break { ignore_truncations: true };
    assert!(first_failure(0..6000, broken).is_some(), "no seed notices that `Truncated` records are ignored");
}
