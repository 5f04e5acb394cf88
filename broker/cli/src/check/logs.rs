//! Checks the logs, and repairs those that have no other replica.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_metadata::{CONSUMER_OFFSETS, Image, SCHEMAS, TRANSACTION_STATE};
use millrace_replica::log_config;
use millrace_server::clock::Clock;
use millrace_storage::wal::{CompactionState, HardState, Record, Wal};
use millrace_storage::{DataDir, Disk, LogConfig, LogRepair, OverlayDisk, RecoveryInput, SET_ASIDE_DIR, SetAside};
use millrace_storage::{DiskError, repair_set_aside, sync_removals};
use millrace_storage::{Severity, check_log, list_logs, partition_dir, recover_log, remove_partition_dir};
use millrace_types::{Offset, SKIPPED_EPOCHS, TopicPartition};

use super::Failure;
use super::journals::Opened;
use super::report::{Loss, Report};

/// One log, with the inputs of its recovery.
struct Checked<'a> {
    disk: &'a Arc<dyn Disk>,
    image: &'a Image,
    partition: TopicPartition,
    config: LogConfig,
    known: RecoveryInput,
    /// Whether the partition has no other member. Replicas must have the same bytes, so only their brokers repair them.
    is_sole: bool,
}

/// Checks all logs, and repairs them if `is_real`. Returns whether a repair recovers and flushes all of them.
pub(super) fn check(
    data_dir: &DataDir,
    opened: &mut Opened,
    is_real: bool,
    report: &mut Report,
) -> Result<bool, Failure> {
    let disk = data_dir.disk();
    let mut records = Vec::new();
    let mut deleted = Vec::new();
    let logs = list_logs(&**disk)?;
    let mut has_recovered_all = opened.is_alone;
    let in_wal: BTreeSet<_> = opened.wal.partitions().map(|(partition, _)| partition).collect();
    for &tp in logs.union(&in_wal) {
        let state = opened.wal.partition(tp);
        let dir = partition_dir(tp);
        if opened.image.has_deleted(tp.topic) {
            report.add(Severity::Recovery, &dir, "its topic was deleted", "forgets and removes the partition");
            report.repair(&dir, "forgets and removes the partition");
            deleted.push(tp);
        } else if logs.contains(&tp) || (opened.image.lists(tp) && state.is_some_and(|it| it.witness_end.is_none())) {
            let log = Checked::of(data_dir, &opened.image, tp, state, opened.is_clean);
            let mut recovering = state.map(|state| state.recovering);
            let is_repaired = log.check(is_real.then_some(&mut opened.wal), report)?;
            has_recovered_all &= is_repaired;
            if is_real && is_repaired {
                let (recovered, is_lost) = recover_log(disk, tp, &log.config, &log.known, Clock::start().now())?;
                records.extend(recovered);
                recovering = recovering.map(|was| was || is_lost);
            }
            // This record tells the next start that a loss of the page cache has been dealt with.
            let recovering = recovering.filter(|_| is_repaired || log.known.clean);
            records.extend(recovering.map(|recovering| Record::Recovering { tp, recovering }));
        }
    }
    if is_real {
        records.extend(deleted.iter().map(|tp| Record::Forget { tp: *tp }));
        opened.wal.write(&records)?;
        opened.wal.flush()?;
        deleted.into_iter().try_for_each(|tp| remove_partition_dir(&**disk, tp))?;
        sync_removals(&**disk)?;
    }
    Ok(has_recovered_all)
}

impl<'a> Checked<'a> {
    fn of(
        data_dir: &'a DataDir,
        image: &'a Image,
        partition: TopicPartition,
        state: Option<&HardState>,
        is_clean: bool,
    ) -> Self {
        let topic = image.topic_by_id(partition.topic);
        let me = data_dir.identity().directory_id;
        let is_me = |broker| image.broker(broker).is_some_and(|broker| broker.directory == me);
        let assignment = topic.and_then(|topic| topic.assignment(partition.partition));
        let mut voters = state.iter().flat_map(|state| &state.configuration).flat_map(|known| &known.voters);
        let is_sole =
            assignment.is_some_and(|it| it.involved().all(is_me)) && voters.all(|voter| voter.directory == me);
        // A partition without an entry in the write-ahead log has no acknowledged records to lose. So treat the partition
        // as cleanly stopped, as broker startup does.
        let unknown = RecoveryInput { clean: true, ..RecoveryInput::default() };
        let known = state.map_or(unknown, |state| RecoveryInput::from_state(state, is_clean));
        let mut config = topic.map(|topic| log_config(&topic.settings, image)).unwrap_or_default();
        if let Some(topic) = topic {
            config.restored_below = topic.restored_below();
        }
        // A restore fills a log before it has a state, and begins again after an interruption.
        Self { disk: data_dir.disk(), image, partition, config, known, is_sole: is_sole && state.is_some() }
    }

    /// Checks the log, and repairs its files if there is a `wal` to write to. Returns whether a repair can recover it.
    fn check(&self, wal: Option<&mut Wal>, report: &mut Report) -> Result<bool, Failure> {
        let dir = partition_dir(self.partition);
        let now = Clock::start().now();
        let first = report.findings.len();
        let overlay: Arc<dyn Disk> = Arc::new(OverlayDisk::new(Arc::clone(self.disk)));
        match check_log(&overlay, &dir, self.partition, &self.config, &self.known, now) {
            Ok(found) => {
                if found.forgets_producers {
                    let what = "forgets the producers without a local record, and may accept their last batches again";
                    report.lose(format!("The log {} {what}.", dir.display()));
                }
                report.add_log(found);
            }
            Err(error) => report.add(Severity::Corruption, &dir, error.to_string(), "leaves the partition offline"),
        }
        let found = &report.findings[first..];
        let is_derived = |file: &Path| file.extension().is_some_and(|kind| kind == "index" || kind == "snapshot");
        let damaged: Vec<&PathBuf> =
            found.iter().filter(|it| it.severity == Severity::Corruption).map(|it| &it.file).collect();
        let is_damaged = !damaged.is_empty();
        let has_bad_records = damaged.iter().any(|file| !is_derived(file));
        let derived: Vec<PathBuf> = if self.is_sole {
            found.iter().map(|it| it.file.clone()).filter(|file| is_derived(file)).collect()
        } else {
            // An index file lets the log open over its corrupt segment.
            damaged.into_iter().filter(|_| !has_bad_records).cloned().collect()
        };
        let has_findings = !found.is_empty();
        let plan =
            (self.is_sole && is_damaged).then(|| LogRepair::plan(&*overlay, self.partition, &self.known, now.wall));
        let unread = |error: &DiskError| report.left.push(error.to_string());
        let plan = plan.and_then(|plan| plan.inspect_err(unread).ok()).filter(|plan| plan.files().next().is_some());
        if has_bad_records && plan.is_none() {
            report.left.push(self.way_on());
            return Ok(false);
        }
        plan.iter().for_each(|plan| self.describe(plan, report));
        derived
            .iter()
            .for_each(|file| report.repair(file, "removes it, and derives its contents from the other files"));
        if self.is_sole && has_findings {
            report.repair(&dir, "recovers the log, as a start does");
        }
        let Some(wal) = wal else { return Ok(self.is_sole) };
        if let Some(plan) = plan {
            wal.write(&self.announcement(&plan))?;
            wal.flush()?;
            report.originals.extend(plan.apply(self.disk)?);
        }
        derived.iter().try_for_each(|file| self.disk.remove_if_there(file))?;
        Ok(self.is_sole)
    }

    /// The records that must be durable before the loss is hidden by fillers.
    fn announcement(&self, plan: &LogRepair) -> Vec<Record> {
        let tp = self.partition;
        let own = self.known.compacted;
        let Some(last) = plan.lost.last() else { return Vec::new() };
        // Readers and followers expect fillers only below the compared offset.
        let fillers = Record::Compacted { tp, state: CompactionState { compared: own.compared.max(last.to), ..own } };
        // Records may carry the ids of lost schemas. After skipped epochs, the registry lets its ids leap.
        let skipped = self.known.epoch.and_then(|epoch| (i64::from(epoch) + SKIPPED_EPOCHS).try_into().ok());
        let skipped = skipped.filter(|_| topic_name(self.image, tp) == SCHEMAS);
        [fillers].into_iter().chain(skipped.map(|epoch| Record::Vote { tp, epoch, voted_for: None })).collect()
    }

    fn way_on(&self) -> String {
        let name = format!("{}-{}", topic_name(self.image, self.partition), self.partition.partition);
        if self.is_sole {
            return format!(
                "{name} cannot be read; copy the directory to another disk, or restore its files from a backup"
            );
        }
        format!(
            "start the broker, so that the other replicas repair {name}. If none has a good copy, see \"Corrupt records\" \
             in docs/operating/recovery.md"
        )
    }

    fn describe(&self, plan: &LogRepair, report: &mut Report) {
        plan.files().for_each(|file| report.repair(&file, "writes it again, with its intact batches at their offsets"));
        let topic = topic_name(self.image, self.partition);
        let number = self.partition.partition;
        let why = match topic.as_str() {
            CONSUMER_OFFSETS => "are corrupt, so a group may go back to an earlier offset, or have none",
            TRANSACTION_STATE => {
                "are corrupt, so restart the transactional producers. A forgotten transaction holds up consumers with \
                 read_committed for transaction.max.timeout.ms, and is then aborted"
            }
            SCHEMAS => "are corrupt, so schemas may be missing or return; new ones get other ids",
            _ if self.config.conditional.is_some() => "are corrupt, so older values can return, and a lock may be free",
            _ if self.config.compaction.is_some() => "are corrupt, so older values of their keys can return",
            _ => "are corrupt or missing",
        };
        for lost in &plan.lost {
            let copy = if lost.from < self.known.tier.tiered.offset { "; the remote store has a copy" } else { "" };
            report.losses.push(loss(self.image, self.partition, &(lost.from..lost.to), &format!("{why}{copy}")));
        }
        let aborted =
            plan.aborted.iter().map(|it| (it.start, format!("its records before offset {} are aborted", it.end)));
        let open = plan.undecided.iter().map(|first| (*first, "it may commit although it was aborted".to_owned()));
        for (first, outcome) in aborted.chain(open) {
            let what =
                format!("{topic}-{number}: the transaction from offset {first} on may have lost its marker: {outcome}");
            report.losses.push(Loss { topic: Some(topic.clone()), partition: Some(number), what, ..Loss::default() });
        }
    }
}

fn topic_name(image: &Image, partition: TopicPartition) -> String {
    image.topic_by_id(partition.topic).map_or_else(|| partition.topic.to_string(), |topic| topic.name.to_string())
}

fn loss(image: &Image, partition: TopicPartition, offsets: &Range<Offset>, why: &str) -> Loss {
    let topic = topic_name(image, partition);
    let number = partition.partition;
    let what = format!("{topic}-{number}: offsets {} to {} {why}", offsets.start, offsets.end - 1);
    Loss { topic: Some(topic), partition: Some(number), from: Some(offsets.start), to: Some(offsets.end), what }
}

/// Checks and repairs the files with set-aside records.
pub(super) fn check_set_aside(data_dir: &DataDir, image: &Image, report: &mut Report) -> Result<(), Failure> {
    for file in SetAside::list(&**data_dir.disk())? {
        let Some(lost) = repair_set_aside(&**data_dir.disk(), file, &mut report.originals)? else { continue };
        let path = Path::new(SET_ASIDE_DIR).join(file.file_name());
        report.add(Severity::Corruption, &path, "it has bytes that are no intact batch", "does not read it");
        report.repair(&path, "writes it again with its intact batches");
        let why = "are set aside, and are corrupt or missing there";
        report.losses.extend(lost.iter().map(|offsets| loss(image, file.partition, offsets, why)));
    }
    Ok(())
}
