//! Repairs of corrupt logs, with crashes and a full disk.

use std::path::{Path, PathBuf};

use millrace_protocol::{BatchBuilder, BatchHeader, Codec, HEADER_LEN, MarkerRecord, marker_batch};
use millrace_types::{Instant, Marker, Offset, Producer, TopicId, TransactionFlow, TransactionOutcome};

use super::*;
use crate::check::check_log;
use crate::disk::{CrashKind, FaultPlan, OverlayDisk, SimDisk, write_durably};
use crate::layout::SetAside;
use crate::mutation::{Mutation, assert_noticed};

const TP: TopicPartition = TopicPartition::new(TopicId(uuid::Uuid::from_u128(1)), 0);

fn now() -> Now {
    Now { instant: Instant::from_micros(1), wall: 1_000 }
}

fn config() -> LogConfig {
    LogConfig { segment_bytes: 4_000, initial_segment_bytes: 4_096, retention_ms: -1, ..LogConfig::default() }
}

fn known() -> RecoveryInput {
    let epochs = vec![(1, 0), (2, 4)];
    RecoveryInput { flushed: Some(11), epoch: Some(2), epochs, clean: true, ..RecoveryInput::default() }
}

fn shared(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn segment(base: Offset) -> PathBuf {
    partition_dir(TP).join(format!("{base:020}.log"))
}

fn plain(_: Offset) -> Bytes {
    BatchBuilder::new(1_000, Codec::None).push(Some(b"key"), Some(&[1; 1_000])).build().unwrap()
}

/// Returns a disk with eleven batches. With those of [`plain`], the segments begin at 0, 3, 6 and 9.
fn written(batch_at: fn(Offset) -> Bytes) -> SimDisk {
    let disk = SimDisk::new(1, FaultPlan::default());
    let (mut log, _) =
        Log::open(&shared(&disk), &partition_dir(TP), TP, config(), &RecoveryInput::default(), now()).unwrap();
    for base_offset in 0..11 {
        let batch = batch_at(base_offset);
        let leader_epoch = if base_offset < 4 { 1 } else { 2 };
        let header = BatchHeader { base_offset, leader_epoch, ..BatchHeader::parse(&batch).unwrap() };
        let batch = Bytes::from([&header.to_bytes()[..], &batch[HEADER_LEN..]].concat());
        log.append_replicated(&batch, now()).unwrap();
        while let Some(job) = log.prepare() {
            log.prepared(job.run());
        }
    }
    log.take_flush().unwrap().run().unwrap();
    disk
}

fn overwrite(disk: &SimDisk, path: &Path, position: u64, bytes: &[u8]) {
    let file = disk.open(path, 0).unwrap();
    file.write_at(position, &[bytes]).unwrap();
    file.flush().unwrap();
}

fn batches(disk: &SimDisk) -> Vec<(BatchHeader, Bytes)> {
    let read = |base| set_aside::intact_batches(&segments::read(disk, TP, base).unwrap()).collect::<Vec<_>>();
    segments::bases(disk, TP).unwrap().into_iter().flat_map(read).collect()
}

/// Repairs the log, checks it, and returns the lost offsets.
fn repair(disk: &SimDisk, known: &RecoveryInput) -> Vec<Offset> {
    let repair = LogRepair::plan(disk, TP, known, 1_000).unwrap();
    repair.apply(&shared(disk)).unwrap();
    recover_log(&shared(disk), TP, &config(), known, now()).unwrap();
    let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk::new(shared(disk)));
    let check = check_log(&overlay, &partition_dir(TP), TP, &config(), known, now()).unwrap();
    assert_eq!((check.findings, check.end), (Vec::new(), 11));
    assert_eq!(LogRepair::plan(disk, TP, known, 1_000).unwrap().files().count(), 0);
    repair.lost.iter().flat_map(|lost| lost.from..lost.to).collect()
}

fn assert_lacks_only(disk: &SimDisk, lost: &[Offset]) {
    let kept = batches(disk).into_iter().filter(|(header, _)| !header.is_filler()).map(|(it, _)| it.base_offset);
    assert_eq!(kept.collect::<Vec<_>>(), (0..11).filter(|offset| !lost.contains(offset)).collect::<Vec<_>>());
}

#[test]
fn only_the_corrupt_batches_are_lost() {
    type Damage = fn(&SimDisk);
    let cases: [(Damage, &[Offset]); 8] = [
        (|disk| overwrite(disk, &segment(3), 1_500, b"x"), &[4]),
        (|disk| overwrite(disk, &segment(3), 0, &[0; 1_200]), &[3, 4]),
        (|disk| overwrite(disk, &segment(9), 500, b"x"), &[9]),
        (|disk| disk.open(&segment(6), 0).unwrap().truncate(1_500).unwrap(), &[7, 8]),
        (|disk| disk.remove_file(&segment(0)).unwrap(), &[0, 1, 2]),
        (|disk| disk.remove_file(&segment(3)).unwrap(), &[3, 4, 5]),
        (|disk| disk.remove_file(&segment(9)).unwrap(), &[9, 10]),
        (|disk| disk.remove_dir_all(&partition_dir(TP)).unwrap(), &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]),
    ];
    for (damage, lost) in cases {
        let disk = written(plain);
        damage(&disk);
        assert_eq!(repair(&disk, &known()), lost);
        assert_lacks_only(&disk, lost);
        assert_eq!(SetAside::list(&disk).unwrap().len(), 1, "the alarm for {lost:?}");
    }
}

#[test]
fn a_wrong_bit_in_a_header_costs_no_record() {
    let whole = batches(&written(plain));
    for position in 0..HEADER_LEN {
        let disk = written(plain);
        disk.flip_bit(&segment(3), (plain(0).len() + position) as u64, 2).unwrap();
        assert!(repair(&disk, &known()).is_empty(), "byte {position}");
        assert!(batches(&disk) == whole, "byte {position}");
    }
}

#[test]
fn deleted_records_are_no_loss() {
    let disk = written(plain);
    let known = RecoveryInput { log_start: Some(4), ..known() };
    overwrite(&disk, &segment(3), 0, &[0; 1_200]);
    assert_eq!(repair(&disk, &known), [4]);
}

#[test]
fn a_crash_or_a_full_disk_loses_neither_a_record_nor_the_original() {
    let corrupt = || {
        let disk = written(plain);
        overwrite(&disk, &segment(0), 1_500, b"x");
        overwrite(&disk, &segment(9), 500, b"x");
        disk
    };
    let original = segments::read(&corrupt(), TP, 0).unwrap();
    for step in 0..40 {
        let crashing = corrupt();
        let full = corrupt();
        crashing.set_power_off_after(Some(step));
        let used = full.space().map(|space| space.total - space.free).unwrap();
        full.set_capacity(Some(used + step * 400));
        for disk in [crashing, full] {
            let _may_fail = LogRepair::plan(&disk, TP, &known(), 1_000).and_then(|repair| repair.apply(&shared(&disk)));
            let disk = disk.crash(CrashKind::Power);
            disk.set_capacity(None);
            repair(&disk, &known());
            assert_lacks_only(&disk, &[1, 9]);
            let folder = Path::new("set-aside").join(partition_dir(TP));
            let copy = disk.open(&folder.join(&disk.list(&folder).unwrap()[0].name), 0).unwrap();
            assert_eq!(copy.copy(0..copy.len()).unwrap(), original, "step {step}");
        }
    }
}

#[test]
fn a_transaction_whose_marker_is_lost_does_not_commit_with_the_next_one() {
    let disk = written(|offset| {
        let producer = Producer { id: 7, epoch: 0 };
        let flow = TransactionFlow::V1;
        let end = |outcome| Marker { producer, outcome, flow, coordinator_epoch: 1, decided_at: None };
        let data = |sequence| BatchBuilder::new(1_000, Codec::None).producer(7, 0, sequence).transactional();
        match offset {
            0 => data(0).push(None, Some(&[1; 30])).build().unwrap(),
            1 => marker_batch(&end(TransactionOutcome::Abort), 1_000).unwrap(),
            2 => data(1).push(None, Some(&[2; 30])).build().unwrap(),
            3 => marker_batch(&end(TransactionOutcome::Commit), 1_000).unwrap(),
            _ => plain(offset),
        }
    });
    overwrite(&disk, &segment(0), batches(&disk)[0].1.len() as u64, &[0; 70]);
    assert_eq!(LogRepair::plan(&disk, TP, &known(), 1_000).unwrap().aborted.pop(), Some(0..1));
    assert_eq!(repair(&disk, &known()), [1]);
    let marker = MarkerRecord::parse(&batches(&disk)[1].1[HEADER_LEN..]);
    assert_eq!(marker.map(|marker| marker.outcome), Some(TransactionOutcome::Abort));
}

#[test]
fn broken_rules_of_a_repair_are_noticed() {
    let broken = [
        (Mutation::RepairWithoutOriginals, a_crash_or_a_full_disk_loses_neither_a_record_nor_the_original as fn()),
        (Mutation::RepairWithoutMarkers, a_transaction_whose_marker_is_lost_does_not_commit_with_the_next_one),
    ];
    assert_noticed("broken_rules_of_a_repair_are_noticed", &broken);
}

#[test]
fn a_corrupt_file_of_set_aside_records_keeps_its_intact_batches() {
    let disk = written(plain);
    let file = SetAside { partition: TP, from: 3, to: 6, epoch: 2 };
    let path = Path::new("set-aside").join(file.file_name());
    disk.create_dir(Path::new("set-aside")).unwrap();
    write_durably(&disk, Path::new("copy"), &path, &[segments::read(&disk, TP, 3).unwrap()]).unwrap();
    let mut originals = Vec::new();
    assert_eq!(repair_set_aside(&disk, file, &mut originals).unwrap(), None);
    overwrite(&disk, &path, 1_500, b"x");
    let lost = repair_set_aside(&disk, file, &mut originals).unwrap().unwrap();
    assert_eq!((lost.into_iter().flatten().collect::<Vec<_>>(), originals.len()), (vec![4], 1));
    assert_eq!(disk.open(&path, 0).unwrap().len(), 2 * plain(0).len() as u64);
    assert_eq!(first_key(&disk, TP).unwrap().unwrap(), "key");
}
