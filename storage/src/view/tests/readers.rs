//! Walks every way to read a log against every kind of damage to a batch (rule W8).
//!
//! Compaction has its own reader, and its own tests of this.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use super::*;
use crate::integrity::{IntegrityJob, IntegrityResult};

/// The batch that is damaged. It has the offsets 12 and 13.
const HIT: Offset = 12;
const END: Offset = 20;
const ALL: usize = 1 << 20;

/// The place of a byte in a batch, and one of its bits.
const DAMAGE: [(&str, u64, u8); 11] = [
    ("a lower base offset", 7, 2),
    ("a higher base offset", 7, 1),
    ("a shorter length", 11, 6),
    ("a longer length", 9, 0),
    ("the epoch before", 15, 0),
    ("the magic byte", 16, 0),
    ("the checksum", 18, 0),
    ("a higher last offset", 24, 0),
    ("the greatest timestamp", 41, 2),
    ("the producer", 50, 0),
    ("a value", 68, 0),
];

/// Returns something that depends on the damaged batch, or `None` if the read is refused.
type Reader = fn(&Log) -> Option<Bytes>;

const READERS: [(&str, Reader); 10] = [
    ("coordinators, mirrors, first batches", |log| bytes(log.view().read(HIT, END, ALL, true))),
    ("share groups, queues, dead letters", |log| bytes(log.view().read_records(HIT, END, ALL, true))),
    ("keys, lag", |log| bytes(log.view().read_committed(HIT, END, ALL, true).map(|read| read.0))),
    ("consumers, schemas, HTTP", |log| {
        bytes(log.view().read_for_consumer(HIT, END, ALL, true, false).map(|read| read.0))
    }),
    ("followers", |log| bytes(log.read_for_follower(HIT, END, ALL))),
    ("repairs", |log| match IntegrityJob::read_for_repair(1, log.view(), HIT, END).run() {
        IntegrityResult::RepairData { records, .. } => Some(records).filter(|records| !records.is_empty()),
        other => panic!("{other:?}"),
    }),
    ("uploads", |log| Some(log.exports(HIT..END).next()?.read(HIT, ALL, |_, _| {}).ok()?.bytes)),
    ("producer snapshots", |log| log.snapshot_at(HIT + 4).read().ok()),
    ("a search by time", |log| text(log.view().offset_for_timestamp(1_000 + HIT, END))),
    ("a search for the greatest time", |log| text(log.view().max_timestamp(HIT + 2))),
];

fn bytes(read: Result<Slice, ReadError>) -> Option<Bytes> {
    Some(read.ok()?.bytes)
}

fn text(search: Result<ByTime, ReadError>) -> Option<Bytes> {
    Some(format!("{:?}", search.ok()?).into())
}

/// Returns a log that was just opened, and the position of the batch [`HIT`]. That batch begins the epoch 3.
fn reopened(disk: &SimDisk) -> (Log, u64) {
    let mut log = open(disk, &RecoveryInput::default(), Now::default());
    let mut position = 0;
    for base in (0..END).step_by(2) {
        let builder = BatchBuilder::new(1_000 + base, Codec::None).producer(7, 0, base as i32);
        let batch = builder.push(None, Some(b"one")).push(None, Some(b"two")).build().expect("builds");
        position += if base < HIT { batch.len() as u64 } else { 0 };
        let valid = ValidBatches::check(batch, &BatchLimits::default(), 2_000).expect("valid");
        log.append(valid, if base < HIT { 2 } else { 3 }, Now::default()).expect("appends");
    }
    log.take_flush().expect("unflushed").run().expect("flushes");
    drop(log);
    let log = open(disk, &RecoveryInput { flushed: Some(END), ..RecoveryInput::default() }, Now::default());
    log.view().set_high_watermark(END);
    (log, position)
}

fn flip(disk: &SimDisk, position: u64, bit: u8) {
    disk.flip_bit(&Path::new("t-0").join(file_name(0, FileKind::Log)), position, bit).expect("the file is there");
}

#[test]
fn every_reader_refuses_and_reports_every_damage() {
    for (name, read) in READERS {
        for (damage, at, bit) in DAMAGE {
            let disk = SimDisk::new(3, FaultPlan::default());
            let (log, position) = reopened(&disk);
            let wakes = Arc::new(AtomicUsize::new(0));
            let view = log.view();
            let counted = Arc::clone(&wakes);
            view.on_suspect(move || {
                counted.fetch_add(1, Ordering::Relaxed);
            });
            let good = read(&log).expect(name);
            flip(&disk, position + at, bit);
            assert_eq!([read(&log), read(&log)], [None, None], "{name}: {damage}");
            assert_eq!((view.take_suspect(), wakes.load(Ordering::Relaxed)), (Some(HIT), 1), "{name}: {damage}");
            flip(&disk, position + at, bit);
            assert_eq!((read(&log), view.take_suspect()), (Some(good), None), "{name}: {damage}");
        }
    }
}

#[test]
fn a_truncation_rebuilds_no_producer_from_a_corrupt_header() {
    let disk = SimDisk::new(3, FaultPlan::default());
    let (mut log, position) = reopened(&disk);
    log.view().set_high_watermark(0);
    flip(&disk, position + 50, 0);
    assert!(log.truncate_to(HIT + 2).and_then(|truncation| log.apply_truncation(truncation)).is_err());
    assert!(log.is_poisoned());
}

#[test]
fn an_earlier_batch_cannot_take_the_place_of_another() {
    let disk = SimDisk::new(3, FaultPlan::default());
    let (log, _) = reopened(&disk);
    // The first batch now claims the offsets of the second.
    flip(&disk, 7, 1);
    assert!(matches!(log.view().read(2, END, ALL, true), Err(ReadError::Quarantined { from: 2, .. })));
}
