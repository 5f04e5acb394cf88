//! Transactions in one log: verification, fencing of markers, the last stable offset and the aborted transactions.

mod restored;
mod walk;

use millrace_types::{Marker, Producer, TransactionFlow, TransactionOutcome, VerificationToken};

use super::*;
use crate::aborted::{AbortedList, AbortedTransaction};
use crate::check::{Severity, check_log};
use crate::disk::OverlayDisk;
use crate::index::{decode_index_file, encode_index_file};
use crate::integrity::{IntegrityJob, IntegrityResult, RebuildStep};
use crate::segment::{read_whole, write_whole};
use TransactionFlow::{V1, V2};
use TransactionOutcome::{Abort, Commit};

/// Settings with room for two or three batches in a segment.
fn small() -> LogConfig {
    LogConfig { segment_bytes: 250, ..config() }
}

fn token(log: &Log, flow: TransactionFlow) -> Option<VerificationToken> {
    Some(VerificationToken { leader_epoch: 1, log_end: log.log_end(), flow })
}

/// Appends a transactional record of `producer`, which is an id and an epoch.
fn write(
    log: &mut Log,
    producer: (i64, i16),
    sequence: i32,
    token: Option<VerificationToken>,
) -> Result<Offset, ErrorCode> {
    let (id, epoch) = producer;
    let batch = BatchBuilder::new(WALL, Codec::None).producer(id, epoch, sequence).transactional().push(None, None);
    let limits = BatchLimits { allow_control: true, ..BatchLimits::default() };
    let batch = ValidBatches::check(batch.build().expect("builds"), &limits, WALL).expect("valid");
    log.append_verified(batch, token, 1, now(0))
        .map(|appended| appended.base_offset)
        .map_err(|error| error.error_code())
}

/// Appends a transactional record without a sequence, with a fresh token.
fn verified(log: &mut Log, producer: (i64, i16)) -> Offset {
    let token = token(log, V1);
    write(log, producer, -1, token).expect("appends")
}

fn marker(producer: (i64, i16), outcome: TransactionOutcome, decided_at: Offset) -> Marker {
    let (id, epoch) = producer;
    Marker { producer: Producer { id, epoch }, outcome, flow: V1, coordinator_epoch: 1, decided_at: Some(decided_at) }
}

/// Appends a marker. Returns whether it was new.
fn end(log: &mut Log, marker: Marker) -> Result<bool, ErrorCode> {
    log.append_marker(marker, 1, now(0)).map(|appended| !appended.duplicate).map_err(|error| error.error_code())
}

/// Flushes the log, and writes the index files and snapshots of its sealed segments.
fn finish(log: &mut Log) {
    if log.unflushed_records() > 0 {
        flush(log);
    }
    while let Some(job) = log.prepare() {
        log.prepared(job.run());
    }
}

/// Stops the log cleanly and opens it again.
fn restart(disk: &SimDisk, mut log: Log) -> Log {
    finish(&mut log);
    if let Some(job) = log.clean_stop() {
        job.run();
    }
    let known = RecoveryInput { flushed: Some(log.log_end()), clean: true, ..RecoveryInput::default() };
    open_known(disk, small(), &known).0
}

fn a_batch_behind_its_marker_is_refused() {
    let mut log = open_log(&sim(), small());
    assert_eq!(write(&mut log, (7, 0), 0, None), Err(ErrorCode::NotEnoughReplicas));
    let early = token(&log, V1);
    assert_eq!(end(&mut log, marker((7, 0), Abort, 1)), Ok(true));
    assert_eq!(write(&mut log, (7, 0), 0, early), Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(write(&mut log, (8, 0), 0, early), Ok(1), "the marker of another producer voids nothing");
    assert_eq!(write(&mut log, (8, 0), 1, None), Ok(2), "an open transaction needs no token");
    let of_another_leader = token(&log, V1).map(|token| VerificationToken { leader_epoch: 0, ..token });
    assert_eq!(write(&mut log, (7, 0), 0, of_another_leader), Err(ErrorCode::NotEnoughReplicas));
}

fn a_late_marker_does_not_end_the_next_transaction() {
    let disk = sim();
    let mut log = open_log(&disk, small());
    verified(&mut log, (7, 0));
    let late = marker((7, 0), Abort, 10);
    assert_eq!(end(&mut log, late), Ok(true));
    verified(&mut log, (7, 0));
    assert_eq!(end(&mut log, late), Ok(false));
    let mut log = restart(&disk, log);
    assert_eq!(end(&mut log, late), Ok(false), "the snapshot knows the marker");
    assert_eq!(log.view().open_transaction(7).map(|open| open.first_offset), Some(2));
    assert_eq!(end(&mut log, marker((7, 0), Commit, 11)), Ok(true));
}

fn a_coordinator_that_has_lost_records_repeats_no_decision() {
    let mut log = open_log(&sim(), small());
    let commit = |coordinator_epoch, at| Marker { coordinator_epoch, ..marker((7, 0), Commit, at) };
    for at in [5, 10] {
        verified(&mut log, (7, 0));
        assert_eq!(end(&mut log, commit(1, at)), Ok(true));
    }
    verified(&mut log, (7, 0));
    assert_eq!([5, 10].map(|at| end(&mut log, commit(2, at))), [Err(ErrorCode::InvalidProducerEpoch); 2]);
    assert_eq!(end(&mut log, commit(2_000, 10)), Ok(true), "a recovered log uses its offsets again");
    verified(&mut log, (7, 0));
    assert!(log.append_marker(commit(4_000, 10), 2_000, now(0)).is_err(), "both logs were repaired since it began");
    assert!(log.append_marker(commit(4_000, 11), 2_000, now(0)).is_ok());
}

fn a_former_coordinator_is_fenced() {
    let mut log = open_log(&sim(), small());
    assert_eq!(end(&mut log, Marker { coordinator_epoch: 2, ..marker((7, 1), Commit, 10) }), Ok(true));
    verified(&mut log, (7, 1));
    assert_eq!(end(&mut log, marker((7, 1), Commit, 10)), Err(ErrorCode::TransactionCoordinatorFenced));
    let by_operator = |epoch| Marker { coordinator_epoch: 99, decided_at: None, ..marker((7, epoch), Abort, 0) };
    assert_eq!(end(&mut log, by_operator(0)), Err(ErrorCode::InvalidProducerEpoch));
    assert_eq!(end(&mut log, by_operator(1)), Ok(true));
    assert_eq!(end(&mut log, Marker { coordinator_epoch: 2, ..marker((7, 1), Abort, 11) }), Ok(true));
}

fn with_kip_890_a_marker_needs_a_higher_epoch() {
    let mut log = open_log(&sim(), small());
    let fresh = token(&log, V2);
    assert_eq!(write(&mut log, (7, 0), 1, fresh), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(write(&mut log, (7, 0), 0, fresh), Ok(0));
    let commit = Marker { flow: V2, ..marker((7, 1), Commit, 10) };
    assert_eq!(end(&mut log, commit), Ok(true));
    let of_next_coordinator = Marker { coordinator_epoch: 2, ..commit };
    assert_eq!(end(&mut log, of_next_coordinator), Ok(false));
    let fresh = token(&log, V2);
    assert_eq!(write(&mut log, (7, 0), 1, fresh), Err(ErrorCode::InvalidProducerEpoch));
    assert_eq!(write(&mut log, (7, 1), 0, fresh), Ok(2));
    assert_eq!(end(&mut log, of_next_coordinator), Err(ErrorCode::InvalidProducerEpoch));
}

#[test]
fn late_batches_and_markers_are_fenced() {
    let stories: [(Mutation, fn()); 5] = [
        (Mutation::NoVerificationToken, a_batch_behind_its_marker_is_refused),
        (Mutation::TakeMarkerOfEarlierTransaction, a_coordinator_that_has_lost_records_repeats_no_decision),
        (Mutation::TakeMarkerTwice, a_late_marker_does_not_end_the_next_transaction),
        (Mutation::TakeMarkerOfFormerCoordinator, a_former_coordinator_is_fenced),
        (Mutation::TakeMarkerOfSameEpoch, with_kip_890_a_marker_needs_a_higher_epoch),
    ];
    for (_, story) in stories.iter() {
        story();
    }
    assert_noticed("late_batches_and_markers_are_fenced", &stories);
}

#[test]
fn a_new_epoch_does_not_join_a_hanging_transaction() {
    let mut log = open_log(&sim(), small());
    verified(&mut log, (7, 0));
    let fresh = token(&log, V1);
    assert_eq!(write(&mut log, (7, 1), 0, fresh), Err(ErrorCode::TransactionAbortable));
}

#[test]
fn open_transactions_are_limited_and_never_evicted() {
    let mut log = open_log(&sim(), LogConfig { max_producers: 2, ..small() });
    verified(&mut log, (1, 0));
    let early = token(&log, V1);
    for id in 10..20 {
        assert_eq!(end(&mut log, marker((id, 0), Abort, 1)), Ok(true));
    }
    assert_eq!(write(&mut log, (10, 0), 0, early), Err(ErrorCode::NotEnoughReplicas), "its marker was evicted");
    verified(&mut log, (2, 0));
    let fresh = token(&log, V1);
    assert_eq!(write(&mut log, (3, 0), 0, fresh), Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(log.producers().map(|producer| producer.producer_id).collect::<Vec<_>>(), [1, 2, 18, 19]);
}

#[test]
fn the_last_stable_offset_follows_the_log_start_past_an_open_transaction() {
    let mut log = open_log(&sim(), small());
    for _ in 0..8 {
        verified(&mut log, (7, 0));
    }
    let view = log.view();
    view.set_high_watermark(8);
    log.raise_start(5, now(0).instant);
    assert_eq!(view.last_stable_offset(), 5);
    assert_eq!(end(&mut log, marker((7, 0), Abort, 1)), Ok(true));
    view.set_high_watermark(9);
    let (_, aborted) = view.read_committed(5, view.last_stable_offset(), 1, true).expect("reads");
    assert_eq!(aborted, [AbortedTransaction { producer_id: 7, first_offset: 0, marker_offset: 8 }]);
}

fn a_transaction_holds_back_the_last_stable_offset_from_its_first_remaining_batch() {
    let mut log = open_log(&sim(), small());
    for id in [7, 8, 9, 9, 9, 9, 8] {
        verified(&mut log, (id, 0));
    }
    assert_eq!(end(&mut log, marker((9, 0), Commit, 1)), Ok(true));
    let view = log.view();
    view.set_high_watermark(8);
    for (start, stable) in [(2, 6), (7, 8)] {
        log.raise_start(start, now(0).instant);
        assert_eq!((view.known_last_stable_offset(), view.last_stable_offset()), (None, start));
        if let Some(search) = log.pass_deleted_batches() {
            log.found_first_batches(search.run());
        }
        assert_eq!((view.known_last_stable_offset(), view.open_transactions().len()), (Some(stable), 2));
    }
    verified(&mut log, (7, 0));
    view.set_high_watermark(9);
    assert_eq!(view.known_last_stable_offset(), Some(8));
}

#[test]
fn the_last_stable_offset_is_unknown_while_the_store_may_have_the_first_remaining_batch() {
    let mut log = open_log(&sim(), small());
    for _ in 0..8 {
        verified(&mut log, (7, 0));
    }
    let view = log.view();
    let local_start = log.sealed_end();
    view.set_high_watermark(8);
    log.raise_start(1, now(0).instant);
    let overtaken = log.pass_deleted_batches().expect("all records are local");
    log.set_tier_state(wal::TierState { local_start, ..log.tier_state() }, now(0).instant);
    log.found_first_batches(overtaken.run());
    assert!(log.pass_deleted_batches().is_none());
    assert_eq!(view.known_last_stable_offset(), None);
    assert_eq!(end(&mut log, marker((7, 0), Abort, 1)), Ok(true));
    view.set_high_watermark(9);
    assert_eq!(view.known_last_stable_offset(), Some(9));
}

#[test]
fn deleted_batches_hold_back_nothing() {
    let story: fn() = a_transaction_holds_back_the_last_stable_offset_from_its_first_remaining_batch;
    story();
    let mutations = [(crate::mutation::Mutation::PassDeletedTransaction, story)];
    crate::mutation::assert_noticed("deleted_batches_hold_back_nothing", &mutations);
}

#[test]
fn after_a_restart_the_last_stable_offset_is_unknown_until_the_last_marker_is_committed() {
    let disk = sim();
    let mut log = open_log(&disk, small());
    verified(&mut log, (7, 0));
    assert_eq!(end(&mut log, marker((7, 0), Commit, 1)), Ok(true));
    assert!(log.view().known_last_stable_offset().is_some());
    let log = restart(&disk, log);
    let view = log.view();
    view.set_high_watermark(1);
    assert_eq!((view.known_last_stable_offset(), view.last_stable_offset()), (None, 0));
    view.set_high_watermark(2);
    assert_eq!((view.known_last_stable_offset(), view.last_stable_offset()), (Some(2), 2));
}

#[test]
fn a_marker_can_have_the_greatest_timestamp() {
    let mut log = open_log(&sim(), small());
    verified(&mut log, (7, 0));
    log.append_marker(marker((7, 0), Commit, 1), 1, now(5)).expect("appends");
    let found = log.view().max_timestamp(2).expect("searches");
    assert!(matches!(found, crate::view::ByTime::Found(Some((_, 1, _)))), "{found:?}");
}

#[test]
fn a_search_by_time_finds_a_marker() {
    let mut log = open_log(&sim(), config());
    verified(&mut log, (7, 0));
    log.append_marker(marker((7, 0), Commit, 1), 1, now(5)).expect("appends");
    log.append(valid(100, now(5).wall), 1, now(5)).expect("appends");
    let found = log.view().offset_for_timestamp(WALL + 1, Offset::MAX).expect("searches");
    assert!(matches!(found, crate::view::ByTime::Found(Some((_, 1, _)))), "{found:?}");
}

#[test]
fn a_replay_for_an_upload_continues_the_previous_one_unless_that_was_truncated() {
    let mut log = open_log(&sim(), config());
    let check = |log: &Log| {
        let replayed = log.snapshot_at(log.log_end()).read().expect("replays");
        assert_eq!(replayed, crate::producer_state::encode_snapshot(log.log_end(), &log.producers));
    };
    for producer in 1..=3 {
        verified(&mut log, (producer, 0));
        check(&log);
    }
    let truncation = log.truncate_to(2).expect("plans");
    log.apply_truncation(truncation).expect("truncates");
    verified(&mut log, (4, 0));
    check(&log);
}

#[test]
fn a_corrupt_marker_is_noticed_after_a_clean_stop() {
    let disk = sim();
    let mut log = open_log(&disk, small());
    verified(&mut log, (7, 0));
    let outcome_at = log.size_bytes() + 69;
    assert_eq!(end(&mut log, marker((7, 0), Abort, 1)), Ok(true));
    finish(&mut log);
    disk.flip_bit(&Path::new(DIR).join("00000000000000000000.log"), outcome_at, 0).expect("flips");
    let (_, recovery) =
        open_known(&disk, small(), &RecoveryInput { flushed: Some(2), clean: true, ..RecoveryInput::default() });
    assert_eq!(recovery.corruption.map(|corruption| corruption.offset), Some(1));
}

#[test]
fn the_check_reports_an_index_file_with_wrong_aborted_transactions() {
    let sim = sim();
    let mut log = open_log(&sim, small());
    for decided_at in 0..3 {
        verified(&mut log, (7, 0));
        assert_eq!(end(&mut log, marker((7, 0), Abort, decided_at)), Ok(true));
    }
    finish(&mut log);
    let disk: Arc<dyn Disk> = Arc::new(sim);
    let dir = Path::new(DIR);
    let name = "00000000000000000000.index";
    let findings = || {
        let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk::new(disk.clone()));
        let known = RecoveryInput { flushed: Some(6), clean: true, ..RecoveryInput::default() };
        check_log(&overlay, dir, log.partition(), &small(), &known, now(0)).expect("checks").findings
    };
    assert_eq!(findings(), []);
    let (mut summary, index) = decode_index_file(&read_whole(&disk, &dir.join(name)).expect("reads")).expect("decodes");
    let of_another = AbortedTransaction { producer_id: 8, first_offset: 0, marker_offset: 1 };
    for (aborted, what) in [(AbortedList::default(), "lacks"), ([of_another].into_iter().collect(), "no such")] {
        summary.aborted = aborted;
        write_whole(&disk, dir, name, &encode_index_file(&summary, &index)).expect("writes");
        let [finding] = &findings()[..] else { panic!("one finding") };
        assert!(finding.severity == Severity::Corruption && finding.what.contains(what), "{finding:?}");
    }
}

#[test]
fn only_the_active_segment_keeps_many_aborted_transactions_in_memory() {
    // The index of a segment has room for a few entries, and its file for all batches.
    let config = LogConfig { segment_index_bytes: 60, index_interval_bytes: 1 << 20, ..LogConfig::default() };
    let disk = sim();
    let mut log = open_log(&disk, config.clone());
    for decided_at in 0..40 {
        verified(&mut log, (7, 0));
        assert_eq!(end(&mut log, marker((7, 0), Abort, decided_at)), Ok(true));
    }
    finish(&mut log);
    let check = |log: &Log| {
        let segments = log.segments();
        assert!(segments.len() > 4, "a long list ends its segment");
        assert!(segments.iter().rev().skip(1).all(|sealed| !sealed.content().read().aborted().needs_mapping()));
        let markers = log.view().aborted_transactions(0..80).into_iter().map(|aborted| aborted.marker_offset);
        assert!(markers.eq((1..80).step_by(2)));
    };
    check(&log);
    check(&open_known(&disk, config, &RecoveryInput { flushed: Some(80), clean: true, ..RecoveryInput::default() }).0);
}

#[test]
fn a_read_searches_only_the_segments_that_an_aborted_transaction_can_reach() {
    let mut log = open_log(&sim(), small());
    let searched = |log: &Log| log.view().with_markers(&log.segments(), &(0..1)).len();
    let transaction = |log: &mut Log, batches: usize, outcome| {
        for _ in 0..batches {
            verified(log, (7, 0));
        }
        let decided_at = log.log_end();
        assert_eq!(end(log, marker((7, 0), outcome, decided_at)), Ok(true));
    };
    transaction(&mut log, 20, Commit);
    assert_eq!(searched(&log), 0);
    transaction(&mut log, 1, Abort);
    assert_eq!(searched(&log), 1);
    transaction(&mut log, 6, Abort);
    assert_eq!(searched(&log), 3);
}

#[test]
fn a_corrupt_mapped_list_is_not_copied_by_a_repair_or_a_truncation() {
    let config = LogConfig { segment_index_bytes: 60, index_interval_bytes: 1 << 20, ..LogConfig::default() };
    let mut log = open_log(&sim(), config);
    for decided_at in 0..20 {
        verified(&mut log, (7, 0));
        assert_eq!(end(&mut log, marker((7, 0), Abort, decided_at)), Ok(true));
    }
    finish(&mut log);
    let segment = log.segments()[0].clone();
    let changed = segment.content().read().aborted().with_flipped_bit();
    segment.content().write().set_aborted(changed);

    let truncation = log.truncate_to(4).expect("the offset is in the log");
    assert!(segment.indexed().is_err(), "a repair writes this content to a new index file");
    let rebuild = log.begin_rebuild(0..1, 0, now(0)).expect("the segment is sealed");
    let result = IntegrityJob::rebuild(Box::new(rebuild), None).run();
    assert!(matches!(result, IntegrityResult::Rebuilding { step: RebuildStep::Failed(_), .. }));
    assert!(log.apply_truncation(truncation).is_err());
}

#[test]
fn a_corrupt_index_of_aborts_is_rebuilt_by_a_reopening() {
    let config = LogConfig { segment_index_bytes: 60, index_interval_bytes: 1 << 20, ..LogConfig::default() };
    let disk = sim();
    let mut log = open_log(&disk, config);
    for decided_at in 0..20 {
        verified(&mut log, (7, 0));
        assert_eq!(end(&mut log, marker((7, 0), Abort, decided_at)), Ok(true));
    }
    finish(&mut log);
    let view = log.view();
    let segment = log.segments()[0].clone();
    let all = view.load_aborted(0..40).expect("intact");
    let changed = segment.content().read().aborted().with_flipped_bit();
    segment.content().write().set_aborted(changed);
    disk.flip_bit(&segment.path().with_extension("index"), crate::index::ABORTED_START as u64, 0).expect("there");

    assert!(view.load_aborted(0..40).is_err());
    assert!(
        log.failure().is_some_and(|failure| failure.activity == crate::Activity::AbortIndex && failure.is_passing())
    );
    crate::log::reopen::tests::reopen(&mut log);
    assert_eq!(view.load_aborted(0..40).expect("rebuilt"), all);
}
