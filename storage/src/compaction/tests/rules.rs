//! One scenario for each rule of compaction.

use std::path::Path;

use millrace_protocol::{BatchBuilder, BatchHeader, CRC_START, Codec, HEADER_LEN, RawRecord, crc32c};
use millrace_types::TransactionOutcome::{Abort, Commit};

use super::rig::{By, DELAY, DIR, Rig};
use crate::disk::CrashKind;
use crate::mutation::{Mutation, assert_noticed};
use crate::{ByTime, IntegrityResult};

#[test]
fn the_last_record_of_each_key_stays_with_every_codec() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut rig = Rig { codec, ..Rig::new(1) };
        rig.segment("a=1 b=1 c=1|a=2|=keyless");
        rig.segment("b=2|a=3 a=4");
        rig.pass();
        assert_eq!(rig.shape().replace("-|-", "-"), "c=1|-|b=2|a=4");
        rig.segment("c=2|d=1");
        rig.pass();
        assert_eq!(rig.shape().replace("-|-", "-"), "-|b=2|a=4|c=2|d=1");
        rig.check();
        assert!(!rig.is_due());
    }
}

#[test]
fn the_traces_of_another_cleaner_go_after_the_values_that_they_delete() {
    let mut rig = Rig::new(1);
    rig.append(By::Anonymous, "a=1");
    let tombstone = BatchBuilder::new(1, Codec::None).push(Some(b"a"), None).build().unwrap();
    let record = RawRecord::take(&mut &tombstone[HEADER_LEN..]).unwrap();
    rig.append_batch(&BatchHeader::parse(&tombstone).unwrap().rewritten([record].into_iter(), Some(2)).unwrap());
    let marker = BatchHeader { attributes: 0x30, producer_id: 7, ..BatchHeader::parse(&tombstone).unwrap() };
    rig.append_batch(&marker.emptied());
    rig.segment("b=1");
    rig.pass();
    assert_eq!(rig.shape(), "-|a|-|b=1");
    rig.pass();
    assert_eq!((rig.shape().as_str(), rig.is_due()), ("-|b=1", false));
}

#[test]
fn records_above_the_last_stable_offset_replace_nothing() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|b=1");
    rig.append(By::Anonymous, "a=2");
    rig.roll();
    rig.pass();
    assert_eq!(rig.shape(), "a=1|b=1|a=2");
    rig.append(By::Transactional(7), "b=2");
    rig.seal();
    rig.pass();
    assert_eq!(rig.shape(), "-|b=1|a=2|b=2");
}

#[test]
fn a_transaction_replaces_nothing_until_its_marker_is_flushed() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|b=1");
    rig.append(By::Transactional(7), "a=2");
    rig.seal();
    rig.end_transaction(7, Commit);
    rig.log.view().set_high_watermark(rig.log.log_end());
    rig.pass();
    assert_eq!(rig.shape(), "a=1|b=1|a=2|marker");
    rig.flush();
    rig.pass();
    assert_eq!(rig.shape(), "-|b=1|a=2|marker");
}

#[test]
fn a_filler_ends_where_an_epoch_begins() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|a=2");
    rig.epoch = 3;
    rig.segment("a=3|a=4|a=5");
    rig.pass();
    assert_eq!(rig.shape(), "-|-|a=5");
    assert_eq!(rig.crashed(CrashKind::Power).log.epoch_cache().entries(), [(1, 0), (3, 2)]);
}

#[test]
fn consumers_and_searches_by_time_skip_batches_without_records() {
    let mut rig = Rig::new(1);
    rig.configure(|config, _| config.segment_bytes = 150);
    rig.segment("a=1|a=2");
    rig.append(By::Idempotent(7), "a=3");
    rig.segment("a=4");
    rig.pass();
    assert_eq!(rig.shape(), "-|header|a=4");
    rig.check();
    let found = |search| matches!(search, Ok(ByTime::Found(Some((time, 3, 1)))) if time == rig.wall);
    assert!(found(rig.log.view().offset_for_timestamp(0, 4)) && found(rig.log.view().max_timestamp(4)));
}

#[test]
fn the_last_record_of_the_log_stays_until_another_one_follows() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|c a");
    rig.pass();
    rig.wall += DELAY;
    rig.pass();
    assert_eq!((rig.shape().as_str(), rig.is_due()), ("-|a", false));
    rig.append(By::Anonymous, "b=1");
    rig.log.view().set_high_watermark(4);
    assert!(!rig.is_due(), "a power loss can still take the new record");
    rig.flush();
    assert!(rig.is_due());
    rig.pass();
    assert_eq!(rig.shape(), "-|b=1");
}

#[test]
fn a_tombstone_goes_in_a_later_pass_after_its_delay_and_below_the_removal_limit() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|a b=1|c=1");
    rig.wall += 10 * DELAY;
    rig.pass();
    assert_eq!((rig.shape().as_str(), rig.log.removals()), ("-|a b=1|c=1", 0));
    rig.check();
    let mut rig = rig.crashed(CrashKind::Power);
    assert!(rig.log.roll_for_compaction(rig.now()), "the compacted segment has become the active one");
    rig.wall += DELAY - 1;
    assert!(!rig.is_due());
    rig.wall += 1;
    rig.removal_limit = 1;
    rig.pass();
    assert_eq!((rig.shape().as_str(), rig.is_due()), ("-|a b=1|c=1", false));
    rig.removal_limit = 2;
    assert!(rig.is_due());
    rig.pass();
    let state = rig.log.compaction_state();
    assert_eq!((rig.shape().as_str(), state.purged, state.horizon, rig.log.removals()), ("-|b=1|c=1", 2, None, 2));
}

#[test]
fn a_doubted_clock_ends_neither_the_minimum_lag_nor_the_delay_of_a_tombstone() {
    let mut rig = Rig::new(1);
    rig.configure(|_, compaction| compaction.min_lag_ms = DELAY);
    rig.segment("a=1|a b=1|c=1");
    for (held, compacted) in [("a=1|a b=1|c=1", "-|a b=1|c=1"), ("-|a b=1|c=1", "-|b=1|c=1")] {
        rig.wall += 10 * DELAY;
        for (doubt, shape) in [(i64::MAX, held), (10 * DELAY, held), (0, compacted)] {
            rig.log.set_clock_doubt(doubt);
            assert_eq!(rig.is_due(), doubt == 0);
            rig.pass();
            assert_eq!(rig.shape(), shape);
        }
    }
}

#[test]
fn aborted_records_go_at_once_and_replace_nothing() {
    let mut rig = Rig::new(1);
    rig.segment("a=1");
    rig.append(By::Transactional(7), "a=2");
    rig.segment("b=1");
    rig.end_transaction(7, Abort);
    rig.segment("c=1");
    rig.pass();
    assert_eq!(rig.shape(), "a=1|header|b=1|marker|c=1");
    rig.crashed(CrashKind::Power).check();
}

#[test]
fn a_marker_stays_as_long_as_a_batch_of_its_transaction() {
    let mut rig = Rig::new(1);
    rig.configure(|config, _| {
        config.producer_expiration_ms = 0;
        config.segment_bytes = 100;
    });
    rig.append(By::Transactional(7), "a=1");
    rig.end_transaction(7, Commit);
    rig.segment("b=1");
    let pass = |rig: &mut Rig| {
        rig.wall += DELAY;
        rig.pass();
        rig.shape()
    };
    assert_eq!([pass(&mut rig), pass(&mut rig)], ["a=1|marker|b=1"; 2]);
    rig.segment("a=2");
    assert_eq!([pass(&mut rig), pass(&mut rig)], ["-|marker|b=1|a=2", "-|-|b=1|a=2"]);
}

#[test]
fn a_copy_of_the_log_learns_its_producers() {
    let mut rig = Rig::new(1);
    rig.configure(|config, _| config.segment_bytes = 10_000);
    for _ in 0..7 {
        rig.append(By::Idempotent(7), "a=1");
    }
    rig.end_transaction(8, Abort);
    rig.segment("a=2");
    for _ in 0..2 {
        rig.wall += DELAY;
        rig.pass();
    }
    assert_eq!(rig.shape(), "-|header|header|header|header|header|marker|a=2");
    assert_eq!(rig.copied().log.producers().collect::<Vec<_>>(), rig.log.producers().collect::<Vec<_>>());
    rig.wall += 100 * DELAY;
    for _ in 0..2 {
        rig.wall += DELAY;
        rig.pass();
    }
    assert_eq!(rig.shape(), "-|a=2", "the producers have expired");
}

#[test]
fn a_full_key_map_ends_the_pass_inside_a_batch_and_the_next_one_goes_on() {
    let mut rig = Rig::new(1);
    rig.configure(|_, compaction| compaction.map_bytes = 72);
    rig.segment("a=1 b=1 a=2 c=1 b=2 d=1|c=2 a=3");
    rig.pass();
    assert_eq!((rig.shape().as_str(), rig.log.compaction_state().cleaned), ("b=1 a=2 c=1 b=2 d=1|c=2 a=3", 3));
    while rig.is_due() {
        rig.pass();
    }
    assert_eq!(rig.shape(), "b=2 d=1|c=2 a=3");
}

#[test]
fn a_pass_stops_at_corruption_and_gives_it_no_new_checksum() {
    let mut rig = Rig::new(1);
    rig.segment("x=1|a=1 b=1|a=2");
    let position = rig.history[0].len() + rig.history[1].len() - 2;
    rig.disk.flip_bit(&Path::new(DIR).join(format!("{:020}.log", 0)), position as u64, 1).unwrap();
    assert_eq!(rig.pass().unwrap().corrupt_at, Some(1));
    assert!(matches!(rig.log.scrub().unwrap().run(), IntegrityResult::Checked { corrupt: Some(_), .. }));
}

#[test]
fn a_pass_replays_no_producer_from_a_corrupt_header() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|a=2|x=1");
    rig.pass();
    rig.segment("a=3|a=4");
    for name in rig.files().iter().filter(|name| name.ends_with(".snapshot")) {
        crate::Disk::remove_file(&rig.disk, &Path::new(DIR).join(name)).unwrap();
    }
    rig.disk.flip_bit(&Path::new(DIR).join(format!("{:020}.log", 0)), 50, 0).unwrap();
    assert_eq!(rig.pass().unwrap().corrupt_at, Some(0));
    assert_eq!(rig.log.view().take_suspect(), Some(0), "the replay has met it, before any segment is rewritten");
}

#[test]
fn a_consumer_does_not_skip_a_batch_whose_record_count_is_corrupt() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|b=1");
    rig.disk.flip_bit(&Path::new(DIR).join(format!("{:020}.log", 0)), HEADER_LEN as u64 - 1, 0).unwrap();
    assert_eq!(rig.log.view().read_for_consumer(0, 2, 1000, true, false).unwrap().0.first, 0);
    assert!(rig.log.view().read_records(0, 2, 1000, true).is_err(), "the broker's own readers trust no page");
}

#[test]
fn a_batch_whose_records_cannot_be_decompressed_stays() {
    let mut rig = Rig::new(1);
    let mut batch = BatchBuilder::new(1, Codec::Gzip).push(Some(b"a"), Some(b"1")).build().unwrap().to_vec();
    batch[HEADER_LEN] ^= 1;
    let header = BatchHeader { crc: crc32c(&batch[CRC_START..]), ..BatchHeader::parse(&batch).unwrap() };
    rig.append_batch(&[&header.to_bytes(), &batch[HEADER_LEN..]].concat());
    rig.segment("a=2|a=3");
    rig.pass();
    assert_eq!((rig.batches().len(), &rig.batches()[0]), (3, &rig.history[0]));
}

#[test]
fn the_scrub_does_not_apply_its_position_to_a_rewritten_segment() {
    let mut rig = Rig::new(1);
    rig.configure(|config, _| config.segment_bytes = 4 << 20);
    let value = "x".repeat(700_000);
    rig.segment(&format!("a={value}|b={value}|c=1 a=2|d={value}|e={value}"));
    for _ in 0..4 {
        let IntegrityResult::Checked { next, corrupt, .. } = rig.log.scrub().unwrap().run() else { panic!() };
        assert_eq!(corrupt, None);
        rig.log.scrubbed(&next);
        rig.pass();
    }
    rig.check();
}

#[test]
fn retention_deletes_old_records_of_a_compacted_log_in_time() {
    let mut rig = Rig::new(1);
    rig.configure(|config, _| {
        config.retention_ms = 5 * DELAY;
        config.segment_ms = DELAY;
    });
    for batches in ["a=1", "old=1", "a=2"] {
        rig.wall += 2 * DELAY;
        rig.segment(batches);
        rig.pass();
    }
    rig.wall += 4 * DELAY;
    let (start, _) = rig.log.maintain(rig.now(), 3).start.unwrap();
    rig.log.raise_start(start, rig.now().instant);
    assert_eq!(rig.shape(), "a=2");
}

#[test]
fn a_pass_is_due_by_the_dirty_ratio_or_the_maximum_lag_but_not_before_the_minimum_lag() {
    let mut rig = Rig::new(1);
    rig.configure(|_, compaction| {
        compaction.min_lag_ms = DELAY;
        compaction.max_lag_ms = 5 * DELAY;
    });
    rig.segment("a=1|b=1|c=1");
    assert!(!rig.is_due() && rig.pass().is_none());
    rig.wall += DELAY;
    assert!(rig.is_due());
    rig.pass();
    rig.segment("a=2");
    rig.append(By::Anonymous, "b=2");
    rig.wall += 2 * DELAY;
    assert!(!rig.is_due() && !rig.log.roll_for_compaction(rig.now()));
    rig.wall += 4 * DELAY;
    assert!(rig.is_due() && rig.log.roll_for_compaction(rig.now()));
}

#[test]
fn the_maximum_lag_holds_across_a_restart() {
    let mut rig = Rig::new(1);
    rig.configure(|_, compaction| compaction.max_lag_ms = 5 * DELAY);
    rig.segment("a=1|b=1|c=1");
    rig.pass();
    rig.segment("a=2");
    rig.append(By::Anonymous, "b=2");
    rig.flush();
    let mut rig = rig.crashed(crate::CrashKind::Process);
    assert!(!rig.is_due());
    rig.wall += 5 * DELAY;
    assert!(rig.is_due());
}

#[test]
fn every_broken_rule_of_a_pass_is_noticed() {
    assert_noticed(
        "every_broken_rule_of_a_pass_is_noticed",
        &[
            (Mutation::CompactToLogEnd, records_above_the_last_stable_offset_replace_nothing),
            (Mutation::CompactByUnflushedMarker, a_transaction_replaces_nothing_until_its_marker_is_flushed),
            (Mutation::FillerOverEpochs, a_filler_ends_where_an_epoch_begins),
            (Mutation::ServeFillersAlone, consumers_and_searches_by_time_skip_batches_without_records),
            (Mutation::CompactLastRecord, the_last_record_of_the_log_stays_until_another_one_follows),
            (Mutation::PurgeInOnePass, a_tombstone_goes_in_a_later_pass_after_its_delay_and_below_the_removal_limit),
            (Mutation::CompactByAborted, aborted_records_go_at_once_and_replace_nothing),
            (Mutation::MarkerBeforeItsBatches, a_marker_stays_as_long_as_a_batch_of_its_transaction),
            (Mutation::ForgetRecentBatches, a_copy_of_the_log_learns_its_producers),
            (Mutation::ForgetLastMarker, a_copy_of_the_log_learns_its_producers),
            (Mutation::CompactUnverified, a_pass_stops_at_corruption_and_gives_it_no_new_checksum),
            (Mutation::MergeAcrossRetention, retention_deletes_old_records_of_a_compacted_log_in_time),
        ],
    );
}
