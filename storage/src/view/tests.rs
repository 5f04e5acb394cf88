//! Reads: whole batches, bounds, timestamps, epochs.

use std::path::Path;
use std::sync::Arc;

use millrace_protocol::{BatchBuilder, BatchHeader, BatchLimits, Codec, ValidBatches};
use millrace_types::{Now, TopicId, TopicPartition};
use uuid::Uuid;

mod readers;
mod replay;

use super::*;
use crate::config::LogConfig;
use crate::disk::{Disk, FaultPlan, SimDisk};
use crate::index::encode_index_file;
use crate::log::Log;
use crate::recovery::RecoveryInput;
use crate::segment::{Content, FileKind, Segment, Walk, file_name, read_whole, write_whole};

/// Forty batches of three records; record `n` has timestamp `1000 + 10 * n`.
fn log() -> Log {
    log_on(&SimDisk::new(3, FaultPlan::default()))
}

fn open(disk: &SimDisk, known: &RecoveryInput, now: Now) -> Log {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), 0);
    let config =
        LogConfig { segment_bytes: 5000, index_interval_bytes: 400, retention_ms: 1000, ..LogConfig::default() };
    Log::open(&disk, Path::new("t-0"), partition, config, known, now).expect("opens").0
}

fn log_on(disk: &SimDisk) -> Log {
    let mut log = open(disk, &RecoveryInput::default(), Now::default());
    for at in 0..40_i64 {
        let mut builder = BatchBuilder::new(1000 + 30 * at, if at % 2 == 0 { Codec::None } else { Codec::Lz4 });
        for record in 0..3 {
            builder = builder.push_at(1000 + 30 * at + 10 * record, None, Some(&[7; 100]));
        }
        let valid =
            ValidBatches::check(builder.build().expect("builds"), &BatchLimits::default(), 2000).expect("valid");
        log.append(valid, 1 + i32::try_from(at / 10).expect("small"), Now::default()).expect("appends");
    }
    log.view().set_high_watermark(120);
    log
}

#[test]
fn reads_return_whole_batches_from_the_one_that_contains_the_offset() {
    let log = log();
    let view = log.view();
    for from in 0..120 {
        let slice = view.read(from, 120, 700, true).expect("reads");
        assert_eq!(slice.first, from / 3 * 3);
        assert!(slice.next > from && (slice.next % 3) == 0);
        assert!(slice.bytes.len() <= 700, "two batches of about 380 bytes do not fit");
        let header = BatchHeader::parse(&slice.bytes).expect("a batch");
        assert_eq!(header.base_offset, slice.first);
        assert!(header.is_checksum_valid(&slice.bytes[..header.size()]));
    }
    let large = view.read(0, 120, 1 << 20, true).expect("reads");
    assert!(large.next > 9 && large.next < 120, "a read stays in one segment");
    assert!(large.is_older && !view.read(119, 120, 700, true).expect("reads").is_older);
    assert_eq!(view.read(0, 120, 1, true).expect("reads").next, 3, "one batch, even if it is larger");
    assert!(view.read(0, 120, 1, false).expect("reads").bytes.is_empty());
}

/// The checksum does not cover a batch's base offset, so the read itself must notice a wrong one. The flipped bits
/// change the second batch's base offset from 3 to 0, or to 15.
#[test]
fn a_batch_with_a_corrupt_base_offset_is_not_skipped() {
    for bits in [[0, 1], [2, 3]] {
        let disk = SimDisk::new(3, FaultPlan::default());
        let log = log_on(&disk);
        let second = log.view().read(0, 3, 1 << 20, true).expect("reads").bytes.len() as u64;
        let file = Path::new("t-0").join(format!("{:020}.log", 0));
        for bit in bits {
            disk.flip_bit(&file, second + 7, bit).expect("the file is there");
        }
        let refused = log.view().read(3, 120, 1 << 20, true);
        assert!(matches!(refused, Err(ReadError::Quarantined { from: 3, .. })), "{refused:?}");
    }
}

#[test]
fn indexes_share_their_memory_and_give_it_back() {
    let open_segments = crate::segment::OpenSegments::default().with_index_memory(8 << 10);
    let config = LogConfig { index_interval_bytes: 0, open_segments, ..LogConfig::default() };
    let batch = BatchBuilder::new(0, Codec::None).push(None, None).build().expect("builds");
    let valid = ValidBatches::check(batch, &BatchLimits::default(), 0).expect("valid");
    let filled = || {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(3, FaultPlan::default()));
        let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), 0);
        let now = Now::default();
        let opened = Log::open(&disk, Path::new("t-0"), partition, config.clone(), &RecoveryInput::default(), now);
        let mut log = opened.expect("opens").0;
        for _ in 0..400 {
            log.append(valid.clone(), 1, now).expect("appends");
        }
        log.view()
    };
    let memory = |view: &super::LogView| {
        view.published.segments.load()[0].content().read().index().map_or(0, crate::index::Index::memory)
    };
    let views = [filled(), filled()];
    assert!(views.iter().map(memory).sum::<usize>() <= 8 << 10);
    assert!((0..400).all(|from| views[1].read(from, 400, 1, true).expect("reads").first == from));
    drop(views);
    assert_eq!(memory(&filled()), 8 << 10);
}

#[test]
fn reads_end_at_their_bound() {
    let log = log();
    let view = log.view();
    for upto in 1..120 {
        let mut from = 0;
        loop {
            let slice = view.read(from, upto, 1 << 20, true).expect("reads");
            if slice.bytes.is_empty() {
                break;
            }
            from = slice.next;
        }
        assert_eq!(from, upto / 3 * 3, "a batch that reaches beyond the bound is left out");
    }
    assert!(view.read(120, 200, 100, true).expect("at the end").bytes.is_empty());
    assert!(matches!(view.read(121, 200, 100, true), Err(ReadError::OutOfRange { start: 0, end: 120 })));
    assert!(matches!(view.read(-1, 200, 100, true), Err(ReadError::OutOfRange { .. })));
}

/// Result of a search whose pages are all in memory.
fn found(searched: Result<ByTime, ReadError>) -> Option<(i64, i64, i32)> {
    match searched.expect("reads") {
        ByTime::Found(found) => found,
        ByTime::Cold(_) => panic!("cold"),
    }
}

#[test]
fn a_search_by_time_returns_the_first_record_and_its_timestamp() {
    let log = log();
    let view = log.view();
    for record in 0..120_i64 {
        for asked in [1000 + 10 * record, 1000 + 10 * record - 9] {
            let epoch = i32::try_from(1 + record / 30).expect("small");
            let expected = Some((1000 + 10 * record, record, epoch));
            assert_eq!(found(view.offset_for_timestamp(asked, 120)), expected);
        }
    }
    assert_eq!(found(view.offset_for_timestamp(1000 + 1191, 120)), None);
    assert_eq!(found(view.offset_for_timestamp(1500, 50)), None, "it lies at offset 50");
    assert_eq!(found(view.max_timestamp(120)), Some((2190, 119, 4)));
    assert_eq!(found(view.max_timestamp(60)), Some((1590, 59, 2)));
    assert_eq!(found(view.max_timestamp(0)), None);
}

#[test]
fn a_deleted_record_never_has_the_greatest_timestamp() {
    let shapes: [fn(i64) -> i64; 3] = [|at| 1000 + at, |at| 2000 - at, |at| 1000 + at * 37 % 53];
    for time in shapes {
        let mut log = open(&SimDisk::new(3, FaultPlan::default()), &RecoveryInput::default(), Now::default());
        for base in (0..60).step_by(3) {
            let push = |batch: BatchBuilder, at| batch.push_at(time(at), None, Some(&[7; 100]));
            let batch = (base..base + 3).fold(BatchBuilder::new(time(base), Codec::None), push).build();
            let valid = ValidBatches::check(batch.expect("builds"), &BatchLimits::default(), 2000).expect("valid");
            log.append(valid, 1, Now::default()).expect("appends");
        }
        log.view().set_high_watermark(60);
        let uploaded = log.view().read(0, 30, 5000, true).expect("reads").bytes;
        for start in 0..=60 {
            log.raise_start(start, Now::default().instant);
            let expected = |upto| (start..upto).rev().map(|at| (time(at), at, 1)).max_by_key(|one| one.0);
            for upto in [29, 60] {
                assert_eq!(found(log.view().max_timestamp(upto)), expected(upto), "{start}..{upto}");
            }
            assert_eq!(crate::search_batches(&uploaded, None, start..29), expected(29), "{start}");
        }
    }
}

/// Copies the log built by [`log`]. Each batch whose base offset is in `offsets` gets the wrong max timestamp
/// `left_out` in its header.
///
/// Leaders no longer store such headers, but logs written by earlier versions contain them.
fn log_without_greatest(disk: &SimDisk, left_out: Timestamp, offsets: &Range<Offset>) -> Log {
    let original = log();
    let mut copy = open(disk, &RecoveryInput::default(), Now::default());
    let mut from = 0;
    while from < 120 {
        let slice = original.view().read(from, 120, 1, true).expect("reads");
        let mut batch = slice.bytes.to_vec();
        if offsets.contains(&from) {
            batch[35..43].copy_from_slice(&left_out.to_be_bytes());
            let crc = millrace_protocol::crc32c(&batch[21..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
        }
        copy.append_replicated(&batch.into(), Now::default()).expect("appends");
        from = slice.next;
    }
    copy.view().set_high_watermark(120);
    copy
}

/// Result of a search after its cold pages have been read.
fn found_at_last(search: impl Fn() -> Result<ByTime, ReadError>) -> Option<(i64, i64)> {
    for _ in 0..10 {
        match search().expect("reads") {
            ByTime::Found(found) => return found.map(|(timestamp, offset, _)| (timestamp, offset)),
            ByTime::Cold(job) => job.run(),
        }
    }
    panic!("it stays cold");
}

fn assert_all_are_found(view: &LogView, what: &str) {
    for record in 0..120_i64 {
        for asked in [1000 + 10 * record, 1000 + 10 * record - 9] {
            let found = found_at_last(|| view.offset_for_timestamp(asked, 120));
            assert_eq!(found, Some((1000 + 10 * record, record)), "{what}");
        }
    }
    assert_eq!(found_at_last(|| view.offset_for_timestamp(1000 + 1191, 120)), None, "{what}");
    for (upto, greatest) in [(120, (2190, 119)), (60, (1590, 59))] {
        assert_eq!(found_at_last(|| view.max_timestamp(upto)), Some(greatest), "{what}");
    }
}

#[test]
fn timestamps_are_found_in_batches_that_leave_out_their_greatest() {
    for left_out in [-1, 0, 999] {
        for offsets in [0..120, 0..60, 30..90, 60..120] {
            let log = log_without_greatest(&SimDisk::new(3, FaultPlan::default()), left_out, &offsets);
            assert_all_are_found(&log.view(), &format!("{left_out} in {offsets:?}"));
        }
    }
}

/// Earlier versions of Millrace copied the max timestamps of batch headers into the index files, even where
/// the producer had left them unset (-1).
///
/// Retention and searches by time must work with such an index file, and the first search must rewrite it.
#[test]
fn index_files_with_wrong_timestamps_are_corrected_at_the_first_search() {
    for offsets in [0..120, 0..60, 60..120] {
        let disk = SimDisk::new(3, FaultPlan::default());
        let mut log = log_without_greatest(&disk, -1, &offsets);
        let job = log.prepare().expect("sealed segments to finish");
        log.prepared(job.run());
        for segment in log.view().segments().iter().filter(|segment| segment.is_sealed()) {
            write_old_index_file(&disk, segment);
        }
        drop(log);
        let known = RecoveryInput { flushed: Some(120), clean: true, ..RecoveryInput::default() };
        let at = |wall| Now { wall, ..Now::default() };
        let (start, _) = open(&disk, &known, at(1 << 40)).maintain(at(1 << 40), 120).start.expect("all have expired");
        assert_eq!(start, 120, "by the timestamps of their records, not by the time of the start");
        let mut log = open(&disk, &known, at(0));
        log.view().set_high_watermark(120);
        assert!(log.maintain(at(2300), 120).start.is_none(), "young enough");
        assert_all_are_found(&log.view(), &format!("{offsets:?}"));
        drop(log);
        let again = open(&disk, &known, at(0)).view().segments();
        assert!(again.iter().all(|segment| segment.content().read().counts_all()), "the index files were rewritten");
    }
}

/// Writes the index file as an earlier version would have: it trusts the max timestamp in each batch header.
fn write_old_index_file(disk: &SimDisk, segment: &Segment) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut content = Content::new(segment.base(), 400);
    for walked in Walk::new(&read_whole(&disk, segment.path()).expect("reads")) {
        // Attribute 8 is LogAppendTime. It makes `add` take the header's max timestamp unchecked, as earlier versions
        // did.
        content.add(&BatchHeader { attributes: walked.header.attributes | 8, ..walked.header });
    }
    let bytes = encode_index_file(&content.summary(), &content.take_index());
    write_whole(&disk, Path::new("t-0"), &file_name(segment.base(), FileKind::Index), &bytes).expect("writes");
}

#[test]
fn a_search_by_time_in_a_cold_segment_waits_for_a_storage_thread() {
    for greatest in [false, true] {
        let search =
            |view: &LogView| if greatest { view.max_timestamp(5) } else { view.offset_for_timestamp(1000, 120) };
        let mut log = log();
        let warm = found(search(&log.view()));
        let job = log.prepare().expect("sealed segments to finish");
        log.prepared(job.run());
        log.maintain(Now::default(), 0);
        log.maintain(Now::default(), 0);
        let Ok(ByTime::Cold(job)) = search(&log.view()) else { panic!("its index is not in memory") };
        job.run();
        assert_eq!(found(search(&log.view())), warm);
    }
}

#[test]
fn epoch_end_offsets_come_from_the_cache() {
    let mut log = log();
    log.begin_epoch(7);
    let view = log.view();
    assert_eq!(view.epoch_end_offset(2), (2, 60));
    assert_eq!(view.epoch_end_offset(6), (4, 120));
    assert_eq!(view.epoch_end_offset(7), (7, 120));
    assert_eq!(view.epoch_end_offset(0), (0, 0));
    assert_eq!(view.epoch_at(30), Some(2));
}

#[test]
fn a_sealed_segment_without_its_index_is_cold_until_it_is_warmed() {
    let mut log = log();
    let job = log.prepare().expect("sealed segments to finish");
    log.prepared(job.run());
    log.maintain(Now::default(), 0);
    log.maintain(Now::default(), 0);
    let view = log.view();
    let cold = view.read(4, 120, 700, true).expect("reads");
    assert!(cold.bytes.is_empty());
    cold.cold.expect("a job").run();
    assert_eq!(view.read(4, 120, 700, true).expect("reads").first, 3);
}

#[test]
fn a_rebuilt_index_takes_no_time_from_a_corrupt_header() {
    let disk = SimDisk::new(3, FaultPlan::default());
    let mut log = log_on(&disk);
    let job = log.prepare().expect("sealed segments to finish");
    log.prepared(job.run());
    let view = log.view();
    let path = |kind| Path::new("t-0").join(file_name(0, kind));
    let position = view.read(0, 3, 1 << 20, true).expect("reads").bytes.len() as u64;
    disk.remove_file(&path(FileKind::Index)).expect("it is there");
    for _ in 0..2 {
        drop(log.maintain(Now::default(), 0));
    }
    // The greatest timestamp of the second batch falls from 1,050 to 1,034.
    let flip = || disk.flip_bit(&path(FileKind::Log), position + 42, 4).expect("it is there");
    flip();
    let Ok(ByTime::Cold(job)) = view.offset_for_timestamp(1_050, 120) else { panic!("the index is in memory") };
    job.run();
    assert!(view.offset_for_timestamp(1_050, 120).is_err());
    flip();
    assert_eq!(found_at_last(|| view.offset_for_timestamp(1_050, 120)), Some((1_050, 5)));
}
