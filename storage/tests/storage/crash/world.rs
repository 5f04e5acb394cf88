//! Runs the crash test for one seed: several rounds of recovery, random work on the log, and a crash.

use std::path::Path;
use std::sync::Arc;

use millrace_protocol::{BatchLimits, ValidBatches};
use millrace_storage::wal;
use millrace_storage::{
    AppendError, CrashKind, Disk, DiskError, FaultPlan, Log, LogConfig, LogError, OpenSegments, Recovery,
    SharedJournal, SharedJournalOptions, SimDisk,
};
use millrace_types::{Instant, Now, Offset, TopicId, TopicPartition};
use uuid::Uuid;

use super::batches::{Shape, produced, stored};
use super::model::Model;
use super::wal_model::WalModel;

/// Deliberate bugs in the test's model of the write-ahead log. A test switches them on to show that it notices them.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Break {
    /// Makes the WAL model keep the epochs that a `Truncated` record should drop.
    pub(crate) ignore_truncations: bool,
}

const DIR: &str = "topics/00000000-0000-0000-0000-000000000007-0";
const WALL: i64 = 1_700_000_000_000;
const LIVES: u64 = 6;

struct Chance(millrace_types::Random);

impl Chance {
    fn next(&mut self) -> u64 {
        self.0.number()
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    fn one_in(&mut self, of: u64) -> bool {
        self.below(of) == 0
    }
}

struct World {
    chance: Chance,
    broken: Break,
    disk: SimDisk,
    wal: WalModel,
    model: Model,
    now: Now,
    config: LogConfig,
    /// Whether the replica is a follower in this process run. A follower begins no epochs; its batches carry the
    /// leader's.
    follows: bool,
    retention: bool,
    /// The sizes of the shared journal. Every second seed has none.
    journal: SharedJournalOptions,
}

/// Why a step ended early. `Disk` is a simulated disk failure, after which the process crashes. `Wrong` is a failed
/// check.
enum Stop {
    Disk,
    Wrong(String),
}

impl Stop {
    /// Classifies a failed check. A failure caused by the simulated power loss is not a rule violation.
    fn of(why: String) -> Self {
        if why.contains("the power is off") { Self::Disk } else { Self::Wrong(why) }
    }
}

impl From<DiskError> for Stop {
    fn from(_: DiskError) -> Self {
        Self::Disk
    }
}

impl From<LogError> for Stop {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Disk(error) => error.into(),
            other => Self::Wrong(other.to_string()),
        }
    }
}

fn partition() -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(7)), 0)
}

/// Runs one seed.
pub(crate) fn run_seed(seed: u64, broken: Break) -> Result<(), String> {
    let mut chance = Chance(millrace_types::Random::new(seed));
    let config = LogConfig {
        segment_bytes: 6_000 + chance.below(4) * 9_000,
        initial_segment_bytes: 4096,
        index_interval_bytes: 600,
        recovery_point_bytes: [1_500, 32 << 20][usize::from(seed % 5 < 2)],
        retention_ms: -1,
        retention_bytes: if chance.one_in(3) { 20_000 } else { -1 },
        file_delete_delay_ms: 0,
        open_segments: OpenSegments::new(2),
        ..LogConfig::default()
    };
    let plan = FaultPlan { write_back_percent: 20, ..FaultPlan::default() };
    let mut world = World {
        retention: config.retention_bytes >= 0,
        disk: SimDisk::new(seed, plan),
        wal: WalModel::default(),
        model: Model::default(),
        now: Now { instant: Instant::from_micros(1), wall: WALL },
        follows: false,
        journal: SharedJournalOptions {
            max_bytes: (seed % 2) << 20,
            least: 16 << 10,
            per_log: 0,
            max_entry: 4_000,
            buffers: millrace_storage::BufferOptions {
                budget: [0, 8 << 10, 1 << 20][(seed % 3) as usize],
                largest: 8 << 10,
                burst: 0,
            },
        },
        config,
        chance,
        broken,
    };
    for _ in 0..LIVES {
        world.live()?;
    }
    Ok(())
}

impl World {
    /// Simulates one run of the process: it opens the log, works, and crashes.
    fn live(&mut self) -> Result<(), String> {
        let keep_cache = self.chance.one_in(3);
        let kind = if keep_cache { CrashKind::Process } else { CrashKind::Power };
        let mut clean = self.crash(kind);
        let mut log = loop {
            if kind == CrashKind::Power && self.chance.one_in(3) {
                let after = self.chance.below(12);
                self.disk.set_power_off_after(Some(after));
            }
            match self.open(clean) {
                Ok(log) => break log,
                Err(Stop::Wrong(why)) => return Err(why),
                Err(Stop::Disk) => clean = self.crash(CrashKind::Power),
            }
        };
        if self.chance.one_in(2) {
            let after = self.chance.below(120);
            self.disk.set_power_off_after(Some(after));
        } else {
            self.disk.set_power_off_after(None);
        }
        let failing_flush = self.chance.one_in(4);
        for _ in 0..self.chance.below(70) {
            self.now.instant = Instant::from_micros(self.now.instant.as_micros() + 2_000_000);
            if failing_flush && self.chance.one_in(20) {
                let path = if self.journal.max_bytes > 0 && self.chance.one_in(3) { "journal/" } else { ".log" };
                self.disk.inject(millrace_storage::Fault::new(millrace_storage::Operation::Flush, 1).on(path));
            }
            for job in log.upkeep(self.now.instant) {
                job.run();
            }
            match self.step(&mut log) {
                Ok(()) if log.is_poisoned() => break,
                Ok(()) => {}
                Err(Stop::Disk) => break,
                Err(Stop::Wrong(why)) => return Err(why),
            }
        }
        Ok(())
    }

    /// Replaces the disk by its image after a crash. Returns whether the page cache survived.
    fn crash(&mut self, kind: CrashKind) -> bool {
        self.disk = self.disk.crash(kind);
        if kind == CrashKind::Power {
            let more = self.chance.below(self.wal.volatile() as u64 + 1) as usize;
            self.wal.lose_power(more);
        }
        kind == CrashKind::Process
    }

    fn open(&mut self, clean: bool) -> Result<Log, Stop> {
        if !clean && self.chance.one_in(3) {
            self.plant_stale_batch()?;
        }
        let known = self.wal.known(clean, self.broken.ignore_truncations);
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let journal = SharedJournal::open(&disk, self.journal, self.chance.next());
        let (journal, replayed) = journal.map_err(|error| Stop::of(error.to_string()))?;
        if !replayed.corrupt.is_empty() {
            return Err(Stop::Wrong(format!("a good journal is reported as corrupt: {replayed:?}")));
        }
        self.config.journal = journal;
        let opened = Log::open(&disk, Path::new(DIR), partition(), self.config.clone(), &known, self.now)?;
        let (mut log, Recovery { records, flush, corruption, .. }) = opened;
        if let Some(corruption) = corruption {
            return Err(Stop::Wrong(format!("good records are reported as corrupt: {corruption}")));
        }
        self.model.check_recovered(&log, &known).map_err(Stop::of)?;
        self.wal.write(records);
        self.wal.flush();
        if let Some(work) = flush {
            work.run()?;
            log.flushed(work.upto);
        }
        self.mark_flushed(&log);
        self.follows = self.chance.one_in(2) && log.epoch_cache().latest() > 0;
        if !self.follows {
            self.begin_epoch(&mut log);
        }
        Ok(log)
    }

    /// Simulates a misdirected write: puts a complete batch with an older epoch or a wrong offset after the end of the
    /// log. Recovery must not accept it.
    fn plant_stale_batch(&mut self) -> Result<(), Stop> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let Ok(entries) = disk.list(Path::new(DIR)) else { return Ok(()) };
        let Some(last) = entries.iter().rev().find(|entry| entry.name.ends_with(".log")) else { return Ok(()) };
        let base: Offset = last.name.trim_end_matches(".log").parse().map_err(|_| Stop::Disk)?;
        let file = disk.open(&Path::new(DIR).join(&last.name), 0)?;
        // The stale batch goes right after the last segment's batches. It is written only if everything is flushed
        // (`whole`), since otherwise unflushed bytes may have survived at that position.
        let inside = self.model.batches.iter().filter(|batch| batch.base >= base);
        let used: u64 = inside.map(|batch| batch.bytes.len() as u64).sum();
        let whole = self.model.flushed == self.model.end() && self.model.attempt.is_none();
        let end = self.model.end();
        let epoch = self.model.batches.last().map_or(0, |batch| batch.epoch);
        let shape = Shape { records: 2, value_len: 30, fill: 99, producer: None };
        let (offset, epoch) = if self.chance.one_in(2) { (end, epoch - 1) } else { (end + 3, epoch) };
        let stale = stored(&produced(shape, WALL), shape, offset, epoch);
        if whole && used > 0 && used + stale.bytes.len() as u64 <= file.len() {
            file.write_at(used, &[&stale.bytes])?;
        }
        Ok(())
    }

    fn mark_flushed(&mut self, log: &Log) {
        self.model.flushed = self.model.flushed.max(log.flushed_offset());
        log.view().set_high_watermark(log.flushed_offset());
        self.wal.write([wal::Record::Flushed { tp: partition(), upto: log.flushed_offset() }]);
    }

    fn begin_epoch(&mut self, log: &mut Log) {
        let epoch = log.epoch_cache().latest() + 1;
        self.wal.write([log.begin_epoch(epoch)]);
        self.wal.flush();
        self.model.epochs.push((epoch, log.log_end()));
    }

    fn step(&mut self, log: &mut Log) -> Result<(), Stop> {
        match self.chance.below(40) {
            0..=17 => self.append(log)?,
            18..=26 => self.flush(log)?,
            27..=30 => {
                if let Some(job) = log.prepare() {
                    log.prepared(job.run());
                }
            }
            31..=32 => self.maintain(log),
            33 => self.delete_records(log)?,
            34 if !self.follows => self.begin_epoch(log),
            35..=36 => self.truncate(log)?,
            37 => {
                // A clean stop writes a recovery point, or the producer snapshot.
                if let Some(job) = log.clean_stop() {
                    job.run();
                }
            }
            38 if self.config.journal.is_checkpoint_due() => self.config.journal.checkpoint()?,
            _ => self.model.check(log).map_err(Stop::of)?,
        }
        Ok(())
    }

    fn append(&mut self, log: &mut Log) -> Result<(), Stop> {
        let shape = Shape {
            records: 1 + self.chance.below(3) as i64,
            value_len: [40, 40, 500, 1500][self.chance.below(4) as usize],
            fill: self.chance.next() as u8,
            producer: self.producer(log),
        };
        let produced = produced(shape, WALL);
        let epoch = log.epoch_cache().latest().max(1);
        let batch = stored(&produced, shape, log.log_end(), epoch);
        let appended = if self.follows {
            log.append_replicated(&batch.bytes, self.now)
        } else {
            let valid = ValidBatches::check(produced, &BatchLimits::default(), WALL);
            log.append(valid.map_err(|error| Stop::Wrong(error.to_string()))?, epoch, self.now)
        };
        match appended {
            Ok(appended) if appended.base_offset == batch.base && appended.last_offset == batch.next - 1 => {
                self.model.batches.push(batch);
                Ok(())
            }
            Ok(appended) => Err(Stop::Wrong(format!("{appended:?} where offset {} was due", batch.base))),
            Err(AppendError::Storage(_) | AppendError::Full(_) | AppendError::Poisoned(_)) => {
                self.model.attempt = Some(batch);
                Err(Stop::Disk)
            }
            Err(other) => Err(Stop::Wrong(other.to_string())),
        }
    }

    /// Randomly picks a producer id with its next sequence, or no producer.
    fn producer(&mut self, log: &Log) -> Option<(i64, i32)> {
        let id = self.chance.below(4) as i64;
        let last = log.producers().find(|producer| producer.producer_id == id).map(|producer| producer.last_sequence);
        (id > 0).then(|| (id, last.map_or(0, |last| last + 1)))
    }

    fn flush(&mut self, log: &mut Log) -> Result<(), Stop> {
        let rolled = self.chance.one_in(4);
        let work = if rolled { log.take_rolled_flush() } else { log.take_flush() };
        let Some(work) = work else { return Ok(()) };
        // Appends go on while a flush is under way.
        if self.chance.one_in(4) {
            self.append(log)?;
        }
        let journal = self.config.journal.clone();
        if journal.is_checkpoint_due() && self.chance.one_in(2) {
            journal.checkpoint()?;
        }
        match journal.flush_group(&[(partition(), &work)], |_| work.run()) {
            Ok(()) => {
                log.flushed(work.upto);
                self.mark_flushed(log);
                if self.chance.one_in(2) {
                    self.wal.flush();
                }
            }
            Err(error) => {
                log.poison(&error);
                self.wal.write((!work.rewritten).then_some(wal::Record::Suspect { tp: partition() }));
            }
        }
        Ok(())
    }

    fn maintain(&mut self, log: &mut Log) {
        let maintenance = log.maintain(self.now, log.flushed_offset());
        if let Some((start, record)) = maintenance.start {
            self.wal.write([record]);
            self.wal.flush();
            log.raise_start(start, self.now.instant);
        }
        for job in maintenance.jobs {
            job.run();
        }
        if self.retention {
            self.model.start = log.log_start();
        }
    }

    fn delete_records(&mut self, log: &mut Log) -> Result<(), Stop> {
        let span = (log.flushed_offset() - log.log_start()).max(0) as u64;
        let before = log.log_start() + self.chance.below(span + 1) as Offset;
        let (low, record) = log.delete_records(before)?;
        self.wal.write(record);
        self.wal.flush();
        log.raise_start(low, self.now.instant);
        self.model.start = low;
        Ok(())
    }

    fn truncate(&mut self, log: &mut Log) -> Result<(), Stop> {
        let floor = log.log_start().max(log.log_end() - 12);
        let to = floor + self.chance.below((log.log_end() - floor) as u64 + 1) as Offset;
        let truncation = log.truncate_to(to)?;
        let to = truncation.to;
        self.wal.write(truncation.records.iter().cloned());
        self.wal.flush();
        self.model.flushed = self.model.flushed.min(to);
        log.view().set_high_watermark(log.view().high_watermark().min(to));
        let done = log.apply_truncation(truncation)?;
        self.wal.write([done]);
        self.wal.flush();
        self.model.truncate(to);
        self.model.epochs = log.epoch_cache().entries().to_vec();
        Ok(())
    }
}
