//! An unreadable page is treated as corruption and repaired, instead of crashing the process.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::ValidBatches;
use millrace_protocol::{BatchBuilder, BatchLimits, Codec};
use millrace_storage::{CorruptRange, Disk, Fault, FaultPlan, Log, LogConfig, RecoveryInput};
use millrace_storage::{IntegrityJob, IntegrityResult, Operation, RealDisk, Recovery, SimDisk};
use millrace_types::{Instant, Now, TopicId, TopicPartition};
use uuid::Uuid;

const DIR: &str = "topics/t-0";
const WALL: i64 = 1_700_000_000_000;
const NOW: Now = Now { instant: Instant::from_micros(0), wall: WALL };
/// Each batch is a little longer than a page; seven fill a segment.
const BATCH: usize = 5_000;

fn open(disk: &Arc<dyn Disk>, known: &RecoveryInput) -> (Log, Recovery) {
    let config = LogConfig { segment_bytes: 40_000, index_interval_bytes: 4096, ..LogConfig::default() };
    Log::open(disk, Path::new(DIR), TopicPartition::new(TopicId(Uuid::from_u128(1)), 0), config, known, NOW).unwrap()
}

/// A durable log of 20 batches with one record each.
fn written(disk: &Arc<dyn Disk>) -> Log {
    let (mut log, _) = open(disk, &RecoveryInput::default());
    for n in 0..20_u8 {
        let batch = BatchBuilder::new(WALL, Codec::None).push(None, Some(&vec![n; BATCH])).build().unwrap();
        log.append(ValidBatches::check(batch, &BatchLimits::default(), WALL).unwrap(), 1, NOW).unwrap();
        while let Some(job) = log.prepare() {
            log.prepared(job.run());
        }
    }
    let work = log.take_flush().unwrap();
    work.run().unwrap();
    log.flushed(work.upto);
    log.view().set_high_watermark(20);
    log
}

fn scrub(log: &mut Log) -> Option<CorruptRange> {
    for _ in 0..10 {
        let IntegrityResult::Checked { next, corrupt, .. } = log.scrub()?.run() else { panic!("a check") };
        log.scrubbed(&next);
        if corrupt.is_some() {
            return corrupt;
        }
    }
    None
}

#[test]
fn the_scrub_finds_unreadable_pages_and_a_repair_does_not_read_them() {
    let root = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(root.path()).unwrap());
    let mut log = written(&disk);
    assert_eq!(scrub(&mut log), None);
    let path = root.path().join(DIR).join("00000000000000000007.log");
    let good = std::fs::read(&path).unwrap();
    // Reading a mapped page beyond the end of the file faults just like reading a bad sector.
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    file.set_len(3 * 4096).unwrap();

    let corrupt = scrub(&mut log).expect("found");
    assert_eq!((corrupt.segment, corrupt.from, corrupt.to), (7, 9, 14), "{corrupt:?}");
    let range = usize::try_from(corrupt.position).unwrap()..usize::try_from(corrupt.position + corrupt.len).unwrap();
    let repair = log.begin_repair(&corrupt).expect("in the log");
    let records = Bytes::copy_from_slice(&good[range]);
    let upkept = IntegrityJob::fill(&repair, (corrupt.position, corrupt.from), records).run();
    assert!(matches!(upkept, IntegrityResult::Repaired), "{upkept:?}");
    assert_eq!(std::fs::read(&path).unwrap(), good);
    assert_eq!(scrub(&mut log), None);

    // Make all pages after the third unreadable again, but repair only the first batch (offset 7). The repair must
    // still succeed and copy the readable bytes.
    let corrupt = CorruptRange { to: 8, len: corrupt.position / 2, position: 0, from: 7, ..corrupt };
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    file.set_len(3 * 4096).unwrap();
    let first = Bytes::copy_from_slice(&good[..usize::try_from(corrupt.len).unwrap()]);
    let repair = log.begin_repair(&corrupt).expect("in the log");
    let upkept = IntegrityJob::fill(&repair, (0, 7), first).run();
    assert!(matches!(upkept, IntegrityResult::Repaired), "{upkept:?}");
    assert_eq!(std::fs::read(&path).unwrap()[..3 * 4096], good[..3 * 4096]);
    assert_eq!(scrub(&mut log).expect("the rest is found").from, 9);
}

#[test]
fn a_start_treats_unreadable_pages_as_corruption() {
    let sim = SimDisk::new(1, FaultPlan::default());
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    drop(written(&disk));
    let known = RecoveryInput { flushed: Some(20), clean: true, ..RecoveryInput::default() };
    // Inject two faults: one fails the read-ahead, the other fails the retry that reads only the requested page.
    for _ in 0..2 {
        sim.inject(Fault::new(Operation::Warm, 1).on("00000000000000000014.log"));
    }
    let (log, recovery) = open(&disk, &known);
    let corruption = recovery.corruption.expect("the last segment cannot be read");
    assert!(corruption.offset == 14 && corruption.to_string().contains("disk cannot read"), "{corruption}");
    assert_eq!(log.log_end(), 14);
}

#[test]
fn a_truncation_inside_an_unreadable_batch_fails() {
    let sim = SimDisk::new(1, FaultPlan::default());
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let mut log = written(&disk);
    for _ in 0..2 {
        sim.inject(Fault::new(Operation::Warm, 1).on("00000000000000000014.log"));
    }
    assert!(log.truncate_to(16).is_err(), "the batch with the offset cannot be read");
    assert!(log.truncate_to(16).is_ok(), "the disk can read it again");
}
