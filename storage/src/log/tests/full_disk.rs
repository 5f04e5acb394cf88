//! A log frees its active segment, or a part of it, on a disk without a free byte.

use millrace_types::{Marker, Producer, TransactionFlow, TransactionOutcome, VerificationToken};

use super::*;
use crate::check::{Severity, check_log};
use crate::disk::reserve::tests::Guarded;
use crate::{CompactionConfig, PassResult};

const RECORD: usize = 20_000;

/// A log on a guarded disk, and the state that the write-ahead log would hold.
struct Rig {
    guarded: Guarded,
    log: Log,
    known: RecoveryInput,
}

fn large() -> LogConfig {
    LogConfig { retention_ms: -1, ..LogConfig::default() }
}

fn checked(batch: BatchBuilder) -> ValidBatches {
    ValidBatches::check(batch.build().expect("builds"), &BatchLimits::default(), WALL).expect("valid")
}

/// The only batch of producer 7.
fn idempotent() -> ValidBatches {
    checked(BatchBuilder::new(WALL, Codec::None).producer(7, 0, 0).push(Some(b"first"), Some(b"")))
}

impl Rig {
    /// The active segment has the batch of producer 7, 20 records with a second between them, and an aborted
    /// transaction. The disk is full.
    fn new(seed: u64, config: LogConfig) -> Self {
        let mut rig = Self::open(Guarded::new(seed), config, RecoveryInput::default());
        let log = &mut rig.log;
        log.append(idempotent(), 1, now(0)).expect("appends");
        for second in 0..20 {
            let batch = BatchBuilder::new(now(second).wall, Codec::None).push(Some(b"key"), Some(&[1; RECORD]));
            log.append(checked(batch), 2, now(0)).expect("appends");
        }
        let producer = Producer { id: 8, epoch: 0 };
        let flow = TransactionFlow::V1;
        let batch = BatchBuilder::new(now(20).wall, Codec::None).producer(8, 0, 0).transactional();
        let token = VerificationToken { leader_epoch: 2, log_end: log.log_end(), flow };
        log.append_verified(checked(batch.push(Some(b"key"), None)), Some(token), 2, now(0)).expect("appends");
        let outcome = TransactionOutcome::Abort;
        let marker = Marker { producer, outcome, flow, coordinator_epoch: 0, decided_at: None };
        log.append_marker(marker, 2, now(20)).expect("appends");
        flush(log);
        log.view().set_high_watermark(23);
        rig.known.flushed = Some(23);
        rig.known.epochs = vec![(1, 0), (2, 1)];
        rig.guarded.fill();
        rig
    }

    fn open(guarded: Guarded, config: LogConfig, known: RecoveryInput) -> Self {
        let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), 0);
        let copy: Arc<dyn Disk> = Arc::new(guarded.sim.crash(CrashKind::Process));
        let check = check_log(&copy, Path::new(DIR), partition, &config, &known, now(0)).expect("checks");
        assert!(check.findings.iter().all(|found| found.severity == Severity::Recovery), "{:#?}", check.findings);
        guarded.reserve().end_start();
        let (log, recovery) =
            Log::open(&guarded.disk, Path::new(DIR), partition, config, &known, now(0)).expect("opens");
        assert!(recovery.corruption.is_none() && recovery.corrupt_segments.is_empty(), "{recovery:?}");
        log.view().set_high_watermark(log.log_end());
        Self { guarded, log, known }
    }

    fn crashed(&self) -> Self {
        let guarded = Guarded::starting(self.guarded.sim.crash(CrashKind::Power));
        Self::open(guarded, self.log.config().clone(), self.known.clone())
    }

    fn delete(&mut self, before: Offset) {
        self.known.log_start = Some(before);
        self.log.raise_start(before, now(20).instant);
    }

    /// Runs three checks of retention, all at the same time.
    fn make_room(&mut self) {
        for _ in 0..3 {
            let due = self.log.maintain(now(20), self.log.log_end());
            for job in due.jobs {
                job.run();
            }
            if let Some((start, _)) = due.start {
                self.delete(start);
            }
        }
    }

    fn has_room(&self, records: usize) -> bool {
        self.guarded.reserve().recount(64 << 20);
        let is_refilled = self.guarded.reserve().refill().is_ok();
        is_refilled && self.guarded.disk.space().expect("figures").free >= (records * RECORD) as u64
    }

    /// Checks the offsets, the epoch, the producer and the aborted transaction.
    fn check(&mut self, start: Offset) {
        let view = self.log.view();
        let log = &mut self.log;
        assert_eq!((log.log_start(), log.log_end(), log.latest_epoch()), (start, 23, 2));
        let mut at = start;
        while at < 23 {
            let (slice, aborted) = view.read_committed(at, 23, 1, true).expect("readable");
            assert!(at != 21 || slice.cold.is_some() || aborted.len() == 1, "the aborted record passes");
            at = slice.next;
            if let Some(job) = slice.cold {
                job.run();
            }
        }
        let repeated = log.append(idempotent(), 2, now(20)).expect("a duplicate needs no space");
        assert_eq!((repeated.duplicate, repeated.base_offset), (true, 0));
    }
}

#[test]
fn each_kind_of_deletion_frees_the_active_segment_or_its_front() {
    let by_size = |retention_bytes| LogConfig { retention_bytes, ..large() };
    let by_time = |retention_ms| LogConfig { retention_ms, ..large() };
    let cases = [(large(), 23, 23), (large(), 11, 11), (by_size(0), 0, 23), (by_size(190_000), 0, 11)];
    for (config, before, start) in cases.into_iter().chain([(by_time(10_000), 0, 11)]) {
        let mut rig = Rig::new(1, config);
        rig.delete(before);
        assert!(!rig.has_room(1));
        rig.make_room();
        assert!(
            rig.has_room(usize::try_from(start).expect("small") - 3),
            "from {start}: {:?}",
            names(&rig.guarded.sim)
        );
        rig.check(start);
        rig.crashed().check(start);
        assert_eq!(rig.log.append(valid(RECORD, WALL), 2, now(20)).expect("there is room").base_offset, 23);
    }
}

#[test]
fn a_power_loss_at_any_point_of_a_deletion_loses_nothing_else() {
    for before in [11, 23] {
        for changes in 0..40 {
            let mut rig = Rig::new(changes, large());
            rig.delete(before);
            rig.guarded.sim.set_power_off_after(Some(changes));
            rig.make_room();
            let mut next = rig.crashed();
            next.check(before);
            next.guarded.reserve().recount(64 << 20);
            let _may_be_full = next.guarded.reserve().refill();
            next.guarded.fill();
            next.make_room();
            next.crashed().check(before);
            assert!(next.log.size_bytes() < 11 * RECORD as u64, "after {changes} changes");
        }
    }
}

#[test]
fn a_disk_with_room_keeps_whole_segments_and_the_delay() {
    let mut rig = Rig::new(1, LogConfig { retention_bytes: 190_000, ..large() });
    rig.guarded.sim.remove_file(Path::new("filler")).expect("removed");
    for _ in 0..8 {
        rig.guarded.reserve().watch();
    }
    rig.make_room();
    assert_eq!(rig.log.log_start(), 0);
    rig.delete(23);
    rig.make_room();
    assert!(names(&rig.guarded.sim).contains(&"00000000000000000000.log".to_owned()));
}

#[test]
fn a_compacted_log_rolls_and_is_compacted_within_the_reserve() {
    let compaction = CompactionConfig { min_dirty_ratio: 1.0, ..CompactionConfig::default() };
    let mut rig = Rig::new(1, LogConfig { compaction: Some(compaction), ..large() });
    let log = &mut rig.log;
    assert!(log.roll_for_compaction(now(20)) && log.is_compaction_due(now(20), 0));
    let prepared = log.prepare().expect("a sealed segment").run();
    log.prepared(prepared);
    let mut pass = log.begin_pass(log.integrity().cleaner().enqueue(), now(20), 0);
    while let Some(running) = pass {
        pass = match running.step(WALL) {
            PassResult::Paused(next, _) => Some(next),
            PassResult::Staged(next) => log.approve_swap(&next, 0).map(|_| next),
            PassResult::Ended(_) => None,
        };
    }
    assert!(rig.has_room(18));
}

#[test]
fn a_disk_that_refuses_a_write_and_its_zeros_needs_no_restart() {
    let mut outcomes = std::collections::BTreeSet::new();
    for seed in 0..100 {
        let disk = SimDisk::new(seed, crate::FaultPlan::default());
        let mut log = open_log(&disk, config());
        log.append(valid(1, WALL), 1, now(0)).expect("appends");
        for operation in [crate::Operation::Write, crate::Operation::Zero] {
            disk.inject(crate::Fault::new(operation, 1).full());
        }
        let error = log.append(valid(1, WALL), 1, now(0)).expect_err("refused");
        assert_eq!(matches!(error, crate::AppendError::Full(_)), !log.is_poisoned(), "seed {seed}");
        outcomes.insert(log.is_poisoned());
        if let Some(failure) = log.failure() {
            assert!(failure.is_passing(), "seed {seed}: {failure}");
            crate::log::reopen::tests::reopen(&mut log);
        }
        log.append(valid(1, WALL), 1, now(0)).expect("appends");
    }
    assert_eq!(outcomes.len(), 2, "some writes leave nothing, and others a part");
}

#[test]
fn segments_of_a_small_disk_fit_into_its_reserve() {
    let mut rig = Rig::open(Guarded::new(1), large(), RecoveryInput::default());
    for _ in 0..25 {
        rig.log.append(valid(200_000, WALL), 1, now(0)).expect("appends");
    }
    assert_eq!(rig.log.segments().iter().map(|segment| segment.base()).collect::<Vec<_>>(), [0, 10, 20]);
}

#[test]
fn every_broken_rule_of_making_room_is_noticed() {
    assert_noticed(
        "every_broken_rule_of_making_room_is_noticed",
        &[
            (Mutation::RemoveBeforeSnapshot, each_kind_of_deletion_frees_the_active_segment_or_its_front),
            (Mutation::ShrinkForgetsAborted, each_kind_of_deletion_frees_the_active_segment_or_its_front),
        ],
    );
}
