//! Fills the ledgers after each step of a replica, and compares the replica with them.

use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE, Topic};
use millrace_replica::PartitionView;
use millrace_storage::LogView;
use millrace_types::{Offset, TopicPartition};

use crate::history::History;
use crate::invariant::sequences::{self, Order};
use crate::invariant::{aborted, compacted, restored, returnable, stable};
use crate::ledger::{self, Batch, Excuse, Kind, Unreadable};
use crate::observed::{Part, Partition};
use crate::options::{COPIERS, COPIES, PAYMENTS, TABLE};
use crate::queue::Micros;
use crate::world::World;

/// The interval at which a growing log is checked in full, in microseconds.
const SCAN_EVERY: Micros = 500_000;

/// The state of a replica when its log was last checked in full.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Scan {
    at: Micros,
    high_watermark: Offset,
    /// The size of the log after the replica's last step. It falls when compaction replaces a segment.
    size: u64,
}

impl World {
    /// Checks the replica of `partition` on machine `at`. With `is_final`, its whole log is read and must be readable.
    pub(in crate::world) fn watch_ledger(&mut self, at: usize, partition: TopicPartition, is_final: bool) {
        let machine = &self.brokers[at];
        let Some(process) = machine.process.as_deref().filter(|_| self.options.exactly_once.is_some()) else { return };
        let image = process.image();
        let (Some(view), Some(topic)) = (process.view(partition).cloned(), image.topic_by_id(partition.topic)) else {
            return;
        };
        if !has_ledger(topic) {
            return;
        }
        let part = Part::new(&topic.name, partition.partition);
        let is_compacted = topic.settings.compact;
        let Some(raft) = process.consensus(partition) else { return };
        let status = raft.status();
        // A replica with a failed disk or an unrepaired log may be wrong. Its intact batches still enter the ledger.
        let is_intact = view.readable_end() == Offset::MAX && (is_final || !machine.corrupted.contains(&partition));
        let progress = raft.compacted();
        let who = machine.broker;
        let waited = self.follow_progress(at, &view, progress);
        // During its reset, a lost voter has the forced epoch and still the records that were given up.
        if status.is_busy
            && view.leader_epoch().is_none()
            && self.ghosts.get(&partition).is_some_and(|ghost| ghost.forced > 0)
        {
            return;
        }
        if self.history.ledgers.get(&part).is_some_and(|ledger| status.position.epoch < ledger.valid_from) {
            return;
        }
        let mut found = vec![
            ("claims", waited),
            ("ledger", self.extend_ledger(&part, &view.log).or_else(excuse(is_intact, is_final))),
        ];
        let start = view.log.log_start();
        let high_watermark = view.log.high_watermark();
        self.measure(at, &part, &view);
        found.push(("acked", self.raise_start(&part, partition, start)));
        let Some(ledger) = self.history.ledgers.get_mut(&part) else { return };
        // A replica that skips to the tail has the transactions of that offset before its high watermark is there.
        let is_skipping = status.is_busy && start.max(high_watermark) < view.log.local_start();
        if is_intact && high_watermark <= ledger.end && !is_skipping {
            let led = view.leader_epoch().filter(|_| view.reports_latest());
            let known = view.log.known_last_stable_offset();
            // A truncation lowers the log end offset at once, but forgets the transactions only when its job has run.
            let is_outdated = status.is_busy && known.is_none();
            let is_settled = led.is_some() || (high_watermark == view.log.log_end() && !is_outdated);
            found.push(("stable", stable::check(ledger, is_compacted, is_settled, start, high_watermark, known)));
            found.extend(led.zip(known).map(|(epoch, known)| ("stable", stable::check_reported(ledger, epoch, known))));
            found.push(("compacted", compacted::check_bound(ledger, progress.purged)));
        }
        if view.readable_end() == Offset::MAX && high_watermark <= ledger.end {
            // A leader that has just started takes its log start offset as its high watermark, and tells its followers.
            // That offset can lie inside a batch, which cannot be read until the high watermark has passed its end.
            let is_between_batches = high_watermark > ledger.start;
            if (is_between_batches && self.is_scan_due(at, partition, &view.log)) || is_final {
                match ledger::read(&view.log, view.log.local_start()..high_watermark) {
                    // A corrupted log is compared too. Compaction or a repair may have given wrong bytes a checksum.
                    Ok(held) => {
                        found.extend(self.scan(&part, &view.log, &held, is_compacted));
                        found.extend(self.check_files(at, &part, &view, &held));
                    }
                    // On a nearly full disk, a replica starts at a noted offset. After a power loss, that note can be
                    // older than the compaction that has removed the records around it.
                    Err(_) if !is_final && is_inside_empty_batch(&view.log, high_watermark) => {}
                    Err(why) => found.push(("compacted", excuse(is_intact, is_final)(why))),
                }
            }
        }
        for (invariant, text) in found.into_iter().filter_map(|(invariant, result)| Some((invariant, result.err()?))) {
            self.history.violated(invariant, format!("{part} ({partition}) on {who}: {text}"));
        }
    }

    /// Enters the batches that the only voter of a partition has committed in the step in which it stopped.
    pub(in crate::world) fn watch_last_commit(&mut self, at: usize, view: &PartitionView) {
        let machine = &self.brokers[at];
        let Some(process) = machine.process.as_deref().filter(|_| self.options.exactly_once.is_some()) else { return };
        let image = process.image();
        let topic = image.topic_by_id(view.partition.topic).filter(|topic| has_ledger(topic));
        let is_alone =
            |topic: &Topic| topic.assignment(view.partition.partition).is_some_and(|one| one.involved().count() == 1);
        let Some(topic) = topic.filter(|topic| is_alone(topic) && !machine.corrupted.contains(&view.partition)) else {
            return;
        };
        let part = Part::new(&topic.name, view.partition.partition);
        if let Err(text) =
            self.extend_ledger(&part, &view.log).or_else(excuse(view.readable_end() == Offset::MAX, false))
        {
            self.history.violated("ledger", format!("{part} at its stop: {text}"));
        }
    }

    /// Records a replica's log start offset. It must have a reason: retention, a client's request, or a purge.
    fn raise_start(&mut self, part: &Part, partition: TopicPartition, start: Offset) -> Result<(), String> {
        let Some(ledger) = self.history.ledgers.get_mut(part).filter(|ledger| start > ledger.start) else {
            return Ok(());
        };
        let before = std::mem::replace(&mut ledger.start, start);
        self.history.reached.deleted += start.abs_diff(before);
        let asked =
            self.history.parts.get(part).map_or(0, |known| known.trim_asked).max(self.tiering.given_up(partition));
        let expires = self.options.topics.iter().any(|topic| topic.name == part.topic && topic.retention.is_some());
        let limit = if expires { ledger.end } else { asked };
        self.check_expired(part, partition, before.max(asked)..start);
        if start <= limit { Ok(()) } else { Err(format!("it begins at {start}, but may delete only below {limit}")) }
    }

    fn is_scan_due(&mut self, at: usize, partition: TopicPartition, log: &LogView) -> bool {
        let now = self.micros();
        let size = log.size_bytes();
        let high_watermark = log.high_watermark();
        let every = self.options.interval(SCAN_EVERY, 20 * SCAN_EVERY);
        let scan = self.exactly_once.scans.entry((at, partition)).or_default();
        let has_shrunk = size < std::mem::replace(&mut scan.size, size);
        let is_due = has_shrunk || (high_watermark != scan.high_watermark && now >= scan.at + every);
        if is_due {
            *scan = Scan { at: now, high_watermark, ..*scan };
        }
        is_due
    }

    /// Compares all batches below a replica's high watermark with the ledger.
    fn scan(
        &mut self,
        part: &Part,
        log: &LogView,
        held: &[Batch],
        is_compacted: bool,
    ) -> [(&'static str, Result<(), String>); 2] {
        let ledger = &self.history.ledgers[part];
        // A replica measures the delay of a tombstone on wall clocks, its own and those of other replicas. The delay is
        // checked only if these clocks agree. They count whole milliseconds.
        let clocks_agree = self.options.faults.clock_ms == 0 && self.options.cluster.drift.0 == 0;
        let delay =
            self.options.exactly_once.as_ref().filter(|_| clocks_agree).map_or(0, |own| own.delete_retention_ms);
        let young = (self.micros() + 1_000).saturating_sub(1_000 * delay);
        let listed = aborted::check(ledger, held, &log.aborted_transactions(log.local_start()..log.high_watermark()));
        let kept = compacted::check(ledger, log.local_start(), held, young).and_then(|removed| {
            compacted::check_end(ledger, held)?;
            if !is_compacted && !removed.is_empty() {
                return Err(format!("the topic is not compacted, but lacks the offsets {removed:?}"));
            }
            for offset in removed.into_iter().filter(|at| self.exactly_once.removed.insert((part.clone(), *at))) {
                let is_tombstone = ledger.record(offset).is_some_and(|(_, record)| record.value.is_none());
                self.history.reached.removed += 1;
                self.history.reached.tombstones += u64::from(is_tombstone);
            }
            Ok(())
        });
        [("compacted", kept), ("aborted", listed)]
    }

    /// Adds the batches to the ledger that the high watermark of `log` is the first to pass.
    fn extend_ledger(&mut self, part: &Part, log: &LogView) -> Result<(), Unreadable> {
        let end = self.history.ledgers.entry(part.clone()).or_default().end;
        for batch in ledger::read(log, end..log.high_watermark())? {
            let offsets = batch.offsets.clone();
            let is_whole = matches!(batch.kind, Kind::Marker(_)) || batch.records.len() == offsets.clone().count();
            if !is_whole || offsets.start < end {
                return Err(Unreadable::Corrupt(format!("{offsets:?} were compacted before they were committed")));
            }
            self.enter(part, batch);
        }
        Ok(())
    }

    fn enter(&mut self, part: &Part, batch: Batch) {
        let now = self.micros();
        let is_offsets = part.topic == CONSUMER_OFFSETS;
        let Batch { offsets, producer, sequence, kind, records, .. } = &batch;
        let ids: Vec<_> = records.iter().filter_map(|record| record.id).collect();
        self.trace.line(now, format_args!("ledger {part} {offsets:?} {kind:?} of {producer:?} at {sequence}: {ids:?}"));
        if self.may_return() {
            self.history.check(returnable::check_records(&part.topic, records));
        }
        let history = &mut self.history;
        history.reached.entered += ids.len() as u64;
        let may_end = part.topic == TRANSACTION_STATE || *kind == Kind::Transactional;
        if part.topic == TRANSACTION_STATE {
            history.states.apply(records);
        }
        if is_offsets {
            let before = history.owners.roster.is_classic();
            let result = history.owners.apply(COPIERS, records);
            let protocols = before.zip(history.owners.roster.is_classic());
            history.reached.conversions += u64::from(protocols.is_some_and(|(before, after)| before != after));
            result.unwrap_or_else(|text| history.violated("owners", format!("{part}: {text}")));
            let result = history.tasks.borrow_mut().apply(records);
            result.unwrap_or_else(|text| history.violated("tasks", format!("{part} at {offsets:?}: {text}")));
        }
        // Coordinators remember no markers until an upgrade is finalized.
        if let Some(ledger) = history.ledgers.get(part).filter(|_| self.options.membership.is_none()) {
            restored::check(ledger, &batch)
                .unwrap_or_else(|text| history.violated("restored", format!("{part}: {text}")));
        }
        append(history, part, batch, now);
        if may_end {
            check_open(history);
        }
    }
}

fn has_ledger(topic: &Topic) -> bool {
    topic.internal || [TABLE, PAYMENTS, COPIES].contains(&&*topic.name)
}

/// Appends `batch` to the ledger of `part`, and checks the outcomes that it decides.
fn append(history: &mut History, part: &Part, batch: Batch, now: Micros) {
    let Some(ledger) = history.ledgers.get_mut(part) else { return };
    let base = batch.offsets.start;
    let producer = batch.producer.id;
    let kind = batch.kind;
    let ordered = sequences::check(ledger, &batch);
    if ordered == Ok(Order::Forgotten) {
        ledger.forgotten.insert(producer, base);
        history.reached.forgotten += 1;
    }
    let is_repeat = sequences::is_forgotten_repeat(ledger, &batch);
    let is_reopened = ledger.is_reopened(producer);
    // A recovery commits its leader's tail, although the marker of a transaction there may be among the lost records.
    let is_revived = ledger.was_tiered && kind == Kind::Transactional && batch.epoch < ledger.valid_from;
    if is_reopened || is_revived {
        history.reached.excused += history.transactions.excuse(&batch.records);
    } else if is_repeat {
        history.transactions.repeated(&batch.records);
        history.reached.excused += batch.records.len() as u64;
    }
    let decided = ledger.append(batch, now);
    let mut results = Vec::new();
    if is_revived {
        ledger.excuse(base, Some(Excuse::Reopened));
    } else if is_repeat && !is_reopened {
        ledger.excuse(base, Some(Excuse::Repeated));
    }
    // The ledger of a corrupted partition may get a marker long after its commit.
    let is_prompt = !history.parts.get(part).is_some_and(Partition::has_corruption);
    let prepared = match kind {
        Kind::Marker(outcome) if is_prompt && !is_reopened && !decided.is_empty() => {
            history.states.check(producer, outcome)
        }
        _ => Ok(()),
    };
    for base in decided {
        let entry = &ledger.entries[&base];
        for record in &entry.batch.records {
            let (Some(id), Some(outcome)) = (record.id, entry.outcome) else { continue };
            let place = (part.clone(), record.offset);
            results.push(history.transactions.decided(id, place, outcome, part.topic == CONSUMER_OFFSETS));
        }
    }
    ordered.map(drop).unwrap_or_else(|text| history.violated("sequences", format!("{part}: {text}")));
    prepared.unwrap_or_else(|text| history.violated("prepared", format!("{part}: {text}")));
    results.into_iter().for_each(|result| history.check(result));
}

/// Checks that a coordinator knows each open transaction, unless its marker was lost.
fn check_open(history: &mut History) {
    let is_prompt = |part: &Part| !history.parts.get(part).is_some_and(Partition::has_corruption);
    let unknown = history.ledgers.iter().filter(|(part, _)| is_prompt(part)).find_map(|(part, ledger)| {
        let mut open = ledger.unended().filter(|first| first.excuse != Some(Excuse::Reopened));
        open.find_map(|first| history.states.check_open(first.batch.producer.id).err())
            .map(|text| format!("{part}: {text}"))
    });
    unknown.into_iter().for_each(|text| history.violated("prepared", text));
}

/// Whether `offset` lies inside a batch without records, and not at its start.
fn is_inside_empty_batch(log: &LogView, offset: Offset) -> bool {
    let batches = ledger::read(log, offset..log.log_end()).unwrap_or_default();
    batches.first().is_some_and(|batch| batch.offsets.start < offset && batch.records.is_empty())
}

/// Returns a function that turns a failed read into a violation, unless the replica has a reason to refuse the read.
fn excuse(is_intact: bool, is_final: bool) -> impl Fn(Unreadable) -> Result<(), String> {
    move |why| match why {
        Unreadable::Corrupt(text) if is_intact => Err(text),
        Unreadable::Quarantined if is_intact && is_final => Err(why.to_string()),
        Unreadable::Corrupt(_) | Unreadable::Quarantined => Ok(()),
    }
}
