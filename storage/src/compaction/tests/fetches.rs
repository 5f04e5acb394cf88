//! The batches that a consumer's fetch gets from a log with runs of empty batches (compaction K5).

use millrace_types::Offset;
use millrace_types::TransactionOutcome::Abort;

use super::rig::{By, Rig};
use crate::disk::CrashKind;
use crate::mutation::{Mutation, assert_noticed};
use crate::segment::Walk;
use crate::{Slice, WarmJob};

fn fetch(rig: &Rig, from: Offset, upto: Offset, max_bytes: usize) -> Slice {
    let view = rig.log.view();
    loop {
        let slice = view.without_empty_runs(view.read_records(from, upto, max_bytes, true).unwrap(), upto);
        let Some(job) = slice.cold else { return slice };
        job.run();
    }
}

/// The base offset and the number of records of each batch.
fn batches(slice: &Slice) -> Vec<(Offset, i32)> {
    Walk::new(&slice.bytes).map(|walked| (walked.header.base_offset, walked.header.records)).collect()
}

/// Whether a fetch from offset 0 sends the bytes that it has read, without a copy.
fn is_mapped(rig: &Rig) -> bool {
    let view = rig.log.view();
    let end = rig.log.log_end();
    let read = view.read(0, end, 4 << 20, true).unwrap();
    let bytes = read.bytes.clone();
    !bytes.is_empty() && view.without_empty_runs(read, end).bytes.as_ptr() == bytes.as_ptr()
}

/// Returns a compacted log with one segment, to which one idempotent producer has written `batches`.
fn compacted(batches: &[&str]) -> Rig {
    let mut rig = Rig::new(1);
    rig.configure(|config, _| config.segment_bytes = 4 << 20);
    for records in batches.iter() {
        rig.append(By::Idempotent(7), records);
    }
    rig.seal();
    rig.pass();
    rig
}

fn no_response_has_two_empty_batches_in_a_row() {
    let rig = compacted(&["a=1", "h=1", "h=2", "h=3", "h=4", "h=5", "h=6"]);
    assert_eq!(rig.shape(), "a=1|-|header|header|header|header|h=6");
    for rig in [&rig, &rig.crashed(CrashKind::Process)] {
        assert_eq!(batches(&fetch(rig, 0, 7, 1000)), [(0, 1), (6, 1)]);
        assert_eq!(batches(&fetch(rig, 0, 7, 300)), [(0, 1)], "the run is at the end");
        assert_eq!(batches(&fetch(rig, 1, 7, 1)), [(6, 1)], "the run is at the start");
    }
}

#[test]
fn runs_of_empty_batches_are_left_out() {
    no_response_has_two_empty_batches_in_a_row();
    let story: fn() = no_response_has_two_empty_batches_in_a_row;
    assert_noticed("runs_of_empty_batches_are_left_out", &[(Mutation::ServeEmptyRuns, story)]);
}

#[test]
fn batches_are_copied_only_around_a_run_and_within_a_limit() {
    let single = compacted(&["a=1", "h=1", "h=2"]);
    let slice = fetch(&single, 0, 3, 1000);
    assert_eq!((batches(&slice), is_mapped(&single)), (vec![(0, 1), (1, 0), (2, 1)], true));

    let [a, b, h] = ["a", "b", "h"].map(|key| format!("{key}={}", "x".repeat(600_000)));
    let large = compacted(&[&a, &b, "h=1", "h=2", &h]);
    let slice = fetch(&large, 0, 5, 4 << 20);
    assert_eq!((batches(&slice), slice.next, is_mapped(&large)), (vec![(0, 1), (1, 1)], 4, true));
    assert_eq!(batches(&fetch(&large, 1, 5, 4 << 20)), [(1, 1), (4, 1)], "the first batch never comes alone");
}

#[test]
fn a_small_fetch_gets_past_a_long_run_in_many_segments() {
    let mut rig = Rig::new(1);
    for producer in 0..400 {
        rig.append(By::Idempotent(producer), "h=1");
    }
    rig.seal();
    rig.pass();
    assert!(rig.log.view().segments().len() > 40);
    assert_eq!(batches(&fetch(&rig, 0, 400, 1)), [(399, 1)]);

    let view = rig.log.view();
    for _ in 0..2 {
        for segment in view.segments().iter() {
            segment.forget_idle_index();
        }
    }
    let jobs = std::iter::from_fn(|| view.read_records(0, 400, 1, true).unwrap().cold).map(WarmJob::run);
    assert_eq!(jobs.take(100).count(), 2, "one job for the first segment, and one for the rest of the run");
}

#[test]
fn a_consumer_with_only_empty_batches_ahead_waits_if_records_follow() {
    let mut rig = compacted(&["a=1", "h=1", "h=2", "h=3", "h=4"]);
    let early = fetch(&rig, 1, 4, 1000);
    assert!(early.bytes.is_empty() && early.next == 4 && !early.is_older);
    // A forced recovery can leave a log that ends with empty batches.
    let _ = rig.log.set_compaction_state(crate::wal::CompactionState { compared: 4, ..Default::default() });
    assert_eq!(batches(&fetch(&rig, 1, 4, 1000)), [(3, 0)]);
}

#[test]
fn markers_stay_between_the_empty_batches_of_aborted_transactions() {
    let mut rig = Rig::new(1);
    rig.append(By::Anonymous, "a=1");
    for _ in 0..3 {
        rig.append(By::Transactional(7), "a=2");
    }
    rig.end_transaction(7, Abort);
    rig.segment("b=1");
    rig.pass();
    assert_eq!(batches(&fetch(&rig, 0, 6, 1000)), [(0, 1), (4, 1), (5, 1)]);
    rig.check();
}
