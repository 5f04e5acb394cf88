//! Compaction of unusual logs: with deleted records, stale snapshots, and very large or unreadable batches.

use std::path::Path;

use millrace_protocol::{BatchBuilder, BatchHeader, CRC_START, Codec, HEADER_LEN, crc32c};
use millrace_types::Offset;
use millrace_types::TransactionOutcome::Commit;

use super::rig::{By, DELAY, DIR, Rig};
use crate::disk::{CrashKind, Disk};
use crate::wal::CompactionState;

fn delete_below(rig: &mut Rig, start: Offset) {
    rig.log.raise_start(start, rig.now().instant);
    rig.known.log_start = Some(start);
}

#[test]
fn corruption_below_the_log_start_is_replaced_by_fillers_once() {
    // The first batch has a corrupt length, and the reader begins at a later index entry. The last deleted batch has
    // a corrupt record, and the reader skips it.
    for (start, is_length) in [(4, true), (4, false), (1, false)] {
        let mut rig = Rig::new(1);
        rig.append(By::Anonymous, "a=1");
        rig.epoch = 2;
        rig.segment("b=1|c=1|d=1|e=1|f=1");
        let position =
            if is_length { 10 } else { rig.history[..start].iter().map(|batch| batch.len()).sum::<usize>() - 2 };
        rig.disk.flip_bit(&Path::new(DIR).join(format!("{:020}.log", 0)), position as u64, 1).unwrap();
        delete_below(&mut rig, Offset::try_from(start).unwrap());
        assert_eq!((rig.pass().unwrap().corrupt_at, rig.log.compaction_state().cleaned), (None, 6));
        let kept = rig.log.view().read_kept(0, 6, 1000, true).unwrap();
        assert!(BatchHeader::parse(&kept.bytes).unwrap().is_filler());
        let segment = rig.log.view().segments()[0].clone();
        rig.pass();
        assert!(std::sync::Arc::ptr_eq(&segment, &rig.log.view().segments()[0]), "nothing is left to change");
        rig.crashed(CrashKind::Power).check();
    }
}

#[test]
fn a_corrupt_header_just_below_the_log_start_does_not_stop_compaction() {
    // The positions are in the base offset, the length, the magic byte and the last offset delta of a header.
    for (field, batch) in [7, 8, 11, 16, 26].into_iter().flat_map(|field| [(field, 0), (field, 1), (field, 2)]) {
        let mut rig = Rig::new(1);
        rig.segment("a=1|b=1|c=1|d=1|d=2|e=1");
        let position = rig.history[..batch].iter().map(|batch| batch.len()).sum::<usize>() + field;
        rig.disk.flip_bit(&Path::new(DIR).join(format!("{:020}.log", 0)), position as u64, 0).unwrap();
        // The first three batches share an index entry.
        delete_below(&mut rig, 2);
        let result = (rig.pass().unwrap().corrupt_at, rig.log.compaction_state().cleaned);
        if batch == 2 {
            assert_eq!(result, (Some(2), 2), "position {field} of a batch that is not deleted");
        } else {
            assert_eq!(result, (None, 6), "position {field} of batch {batch}");
            rig.crashed(CrashKind::Power).check();
        }
    }
}

#[test]
fn an_old_snapshot_does_not_reopen_a_transaction_whose_marker_is_gone() {
    for is_deleted in [false, true] {
        let mut rig = Rig::new(1);
        rig.configure(|config, _| config.producer_expiration_ms = 0);
        // Segments from different periods of `segment.ms` are not merged, so the snapshot between them stays.
        rig.configure(|config, _| {
            config.retention_ms = 100 * DELAY;
            config.segment_ms = DELAY;
        });
        rig.append(By::Anonymous, "k=1");
        rig.append(By::Transactional(7), "a=1");
        rig.seal();
        rig.wall += DELAY;
        rig.end_transaction(7, Commit);
        rig.segment("a=2|b=1");
        if is_deleted {
            delete_below(&mut rig, 3);
        }
        for _ in 0..3 {
            rig.wall += DELAY;
            rig.pass();
        }
        assert!(rig.shape().ends_with("a=2|b=1") && !rig.shape().contains("marker"), "{}", rig.shape());
        rig.segment("c=1");
        rig.append(By::Anonymous, "d=1");
        rig.flush();
        for offset in [5, 6] {
            rig.disk.remove_file(&Path::new(DIR).join(format!("{offset:020}.snapshot"))).unwrap();
        }
        assert!(rig.files().contains(&format!("{:020}.snapshot", 2)), "{:?}", rig.files());
        assert_eq!(rig.crashed(CrashKind::Process).log.view().open_transactions(), []);
        let truncation = rig.log.truncate_to(6).unwrap();
        rig.log.apply_truncation(truncation).unwrap();
        assert_eq!(rig.log.view().open_transactions(), []);
    }
}

#[test]
fn tombstones_stay_as_long_as_an_earlier_batch_cannot_be_parsed() {
    let mut rig = Rig::new(1);
    let mut batch = BatchBuilder::new(1, Codec::Gzip).push(Some(b"a"), Some(b"1")).build().unwrap().to_vec();
    batch[HEADER_LEN] ^= 1;
    let header = BatchHeader { crc: crc32c(&batch[CRC_START..]), ..BatchHeader::parse(&batch).unwrap() };
    rig.append_batch(&[&header.to_bytes(), &batch[HEADER_LEN..]].concat());
    rig.segment("a|b=1|b=2");
    for _ in 0..2 {
        rig.pass();
        rig.wall += DELAY;
        assert!(!rig.is_due());
    }
    let records: Vec<_> = rig.batches().iter().map(|batch| BatchHeader::parse(batch).unwrap().records).collect();
    assert_eq!((records, rig.log.compaction_state().cleaned), (vec![1, 1, 0, 1], 4));
}

#[test]
fn a_consumer_skips_a_batch_whose_remaining_records_are_behind_it() {
    for codec in [Codec::None, Codec::Zstd] {
        let mut rig = Rig { codec, ..Rig::new(1) };
        rig.segment("a=1 b=1 c=1 d=1|a=2 c=2 d=2");
        rig.pass();
        let first = |from, max_bytes| rig.log.view().read_records(from, 7, max_bytes, true).unwrap().first;
        assert_eq!([0, 1, 2, 3].map(|from| first(from, 1)), [0, 0, 4, 4]);
    }
}

#[test]
fn a_batch_of_thousands_of_records_is_compacted_in_chunks() {
    let mut rig = Rig::new(1);
    rig.configure(|config, compaction| {
        config.segment_bytes = 1 << 20;
        compaction.map_bytes = 24 * 1500;
    });
    let record = |at: u32| if at == 2900 { "k5".to_owned() } else { format!("k{}={at}", at % 1400) };
    rig.segment(&(0..3000).map(record).collect::<Vec<_>>().join(" "));
    rig.pass();
    assert_eq!(rig.log.compaction_state().cleaned, 1200, "the map is full in the second chunk");
    for _ in 0..4 {
        rig.wall += DELAY;
        rig.pass();
    }
    rig.check();
    assert_eq!(rig.consume().len(), 1399);
}

#[test]
fn a_copy_is_not_compacted_again_until_it_reaches_the_compared_offset_of_its_source() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|b=1|c=1|d=1");
    rig.pass();
    let _ = rig.log.set_compaction_state(CompactionState { compared: 6, ..rig.log.compaction_state() });
    rig.segment("e=1");
    assert!(!rig.is_due());
    rig.segment("f=1");
    assert!(rig.is_due());
}
