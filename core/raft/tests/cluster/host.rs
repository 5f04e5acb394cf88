//! A simulated host for one Raft state machine. It owns the log, disk and write-ahead log, and performs the host duties
//! listed in the crate documentation.

use std::collections::{BTreeMap, VecDeque};

use millrace_raft::mutation::Mutation;
use millrace_raft::{Effect, Event, FetchBody, Message, Raft, Record, ReplicaKey, RoleKind, Span};
use millrace_types::{BrokerId, DirectoryId, Instant, Offset};

use crate::print;
use crate::store::{Disk, LogRecord, Records, Store, recover};
use crate::world::{Planned, World};

/// One broker with its replica of the partition.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) key: ReplicaKey,
    pub(crate) witness: bool,
    pub(crate) incarnation: u64,
    pub(crate) raft: Option<Raft>,
    pub(crate) log: Records,
    pub(crate) disk: Disk,
    pub(crate) store: Store,
    /// Pending WAL writes: the token, the records, and whether it is a startup write.
    pub(crate) writes: VecDeque<(u64, Vec<Record>, bool)>,
    writes_free_at: u64,
    flush: Option<Offset>,
    truncations: u64,
    /// Whether the host dropped a fetch response because the start of an epoch was not durable yet. It fetches again
    /// once that write is done.
    pub(crate) refetch_after_write: bool,
    /// Whether the page cache was lost, and the write-ahead log does not yet record that the replica is recovering.
    pub(crate) unclean: bool,
    pub(crate) paused_until: u64,
    pub(crate) stalled: bool,
    timer: u64,
    /// Set by scripts. The first flag makes WAL writes hang, and the second makes flushes hang.
    pub(crate) held: (bool, bool),
    /// The newest incarnation of each replica that has contacted this process.
    pub(crate) incarnations: BTreeMap<ReplicaKey, u64>,
    /// When the last fetch response to each replica arrives.
    pub(crate) last_responses: BTreeMap<ReplicaKey, u64>,
}

pub(crate) fn key(broker: usize, directory: u128) -> ReplicaKey {
    ReplicaKey { broker: BrokerId(broker as i32 + 1), directory: DirectoryId::from_u128(directory) }
}

impl Host {
    pub(crate) fn new(index: usize, witness: bool) -> Self {
        Self {
            key: key(index, index as u128 + 1),
            witness,
            incarnation: 0,
            raft: None,
            log: Records::default(),
            disk: Disk::default(),
            store: Store::default(),
            writes: VecDeque::new(),
            writes_free_at: 0,
            flush: None,
            truncations: 0,
            refetch_after_write: false,
            unclean: false,
            paused_until: 0,
            stalled: false,
            timer: u64::MAX,
            held: (false, false),
            incarnations: BTreeMap::new(),
            last_responses: BTreeMap::new(),
        }
    }

    /// Whether a pending WAL write contains the start of an epoch.
    pub(crate) fn epochs_are_pending(&self) -> bool {
        self.writes.iter().flat_map(|write| &write.1).any(|record| matches!(record, Record::Epoch(_)))
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.status().role == RoleKind::Leader)
    }
}

impl World {
    /// Starts the broker process of host `at`.
    pub(crate) fn boot(&mut self, at: usize) {
        let seed = self.rng.number();
        let settings = self.plan.settings;
        let host = &mut self.hosts[at];
        if host.raft.is_some() {
            return;
        }
        host.incarnation += 1;
        host.incarnations.clear();
        host.stalled = false;
        host.paused_until = 0;
        host.timer = u64::MAX;
        host.flush = None;
        host.refetch_after_write = false;
        host.truncations += 1;
        host.disk.flushed = 0;
        let mut restored = recover(&host.store, &mut host.log, host.witness);
        host.store.undone = None;
        host.disk.durable = Records::default();
        host.disk.durable.raise_start(host.log.start);
        // Model log recovery: the records that it kept are flushed before the replica joins the consensus, and the
        // truncated ones are erased from the disk.
        let end = host.log.end();
        host.disk.flush(&host.log.clone(), end);
        restored.recovering |= host.unclean && host.store.volatile;
        if self.broken == Some(Mutation::ForgetRecovering) {
            host.unclean = false;
        }
        let me = millrace_raft::ReplicaInstance { key: host.key, incarnation: host.incarnation };
        self.note(format!(
            "{} starts: log {}..{} epochs [{}]{}{}",
            me.key,
            restored.log_start,
            restored.log_end,
            print::list(&restored.epochs),
            if restored.recovering { " recovering" } else { "" },
            if restored.truncated { " truncated" } else { "" },
        ));
        self.check_boot(at, &restored);
        self.hosts[at].raft = Some(Raft::new(me, restored, settings, seed));
        self.step_as(at, Event::Start, true, &[]);
        let end = self.hosts[at].log.end();
        self.step(at, Event::Flushed { upto: end });
    }

    pub(crate) fn step(&mut self, at: usize, event: Event) {
        self.step_as(at, event, false, &[]);
    }

    /// Delivers one event to the replica of host `at`, carries out its effects, and delivers the events that result
    /// from them.
    ///
    /// `is_start` is set for `Event::Start`. `payload` holds the records if the event is a fetch response.
    pub(crate) fn step_as(&mut self, at: usize, event: Event, is_start: bool, payload: &[LogRecord]) {
        if self.violation.is_some() {
            return;
        }
        let now = Instant::from_micros(self.now);
        let Some(raft) = self.hosts[at].raft.as_mut() else { return };
        self.steps += 1;
        let mut out = Vec::new();
        raft.step(now, event, &mut out);
        if let Err(violation) = raft.check() {
            return self.violated("check", format!("{} {violation:?}", self.hosts[at].key));
        }
        // The invariants are checked before the effects lead to further steps.
        self.check_step(at, &out);
        for effect in out {
            self.carry_out(at, effect, is_start, payload);
        }
        self.schedule_timer(at);
        self.schedule_flush(at);
    }

    fn carry_out(&mut self, at: usize, effect: Effect, is_start: bool, payload: &[LogRecord]) {
        if self.keeps_trace {
            let role = self.hosts[at].raft.as_ref().map(|raft| format!("{:?}", raft.status().role).to_lowercase());
            if let Some(line) =
                print::effect(self.hosts[at].key, &effect, &role.unwrap_or_default(), self.traces_messages)
            {
                self.note(line);
            }
        }
        match effect {
            Effect::Write { token, records } => self.write(at, token, records, is_start),
            Effect::Send { to, message } => self.send(at, to, message, Vec::new()),
            Effect::Serve { to, mut response } => {
                let FetchBody::Records { upto, .. } = response.body else { return };
                let from = response.position.offset;
                let most = if self.plan.produce_every == u64::MAX { 100 } else { self.rng.between(1, 20) as Offset };
                let end = upto.min(from + most).min(self.hosts[at].log.end());
                response.limit(end);
                let records = self.hosts[at].log.range(from, end);
                let is_streamed = response.stream != 0;
                self.send(at, to, Message::FetchResponse(response), records);
                if is_streamed {
                    self.step(at, Event::Served { to, offsets: from..end, bytes: 100 * (end - from) as usize });
                }
            }
            Effect::Append { from, upto } => {
                let refused = !self.healed && self.rng.per_mille(self.plan.refusals);
                if refused {
                    let incarnation = self.hosts[at].incarnation;
                    self.at(self.now + 200_000, Planned::Refetch { at, incarnation });
                    return self.step(at, Event::AppendRefused);
                }
                let host = &mut self.hosts[at];
                for offset in host.log.end()..upto {
                    // With a mutation enabled, Raft may ask to append more records than the response has.
                    let Some(record) = payload.get((offset - from) as usize) else { break };
                    host.log.push(*record);
                }
                let end = host.log.end();
                self.check_append(at, from, end);
                let is_little = self.plan.is_ordered && end - from < 3;
                self.step(at, if is_little { Event::AppendedLittle { end } } else { Event::Appended { end } });
            }
            Effect::Truncate { to, .. } => {
                self.hosts[at].log.truncate(to);
                self.begin_truncation(at, to);
            }
            Effect::Reset { start, .. } => {
                self.hosts[at].log.reset(start);
                self.begin_truncation(at, start);
            }
            Effect::Skip { .. } => unreachable!("these logs have one tier"),
            Effect::RaiseLogStart { start } => {
                let when = self.next_write(at);
                let incarnation = self.hosts[at].incarnation;
                self.at(when, Planned::StartDurable { at, incarnation, start });
            }
            Effect::Recovered => {
                if self.lossy == Some(at) {
                    self.lossy = None;
                }
            }
            Effect::Configured(_) => self.check_configurations(),
            Effect::HighWatermark(_)
            | Effect::Leadership { .. }
            | Effect::InSync(_)
            | Effect::ChangeRefused(_)
            | Effect::TransferRefused { .. } => {}
        }
    }

    /// Returns the time at which a write issued now becomes durable, which is after all earlier writes.
    fn next_write(&mut self, at: usize) -> u64 {
        let delay = self.rng.between(self.plan.write.0, self.plan.write.1);
        let host = &mut self.hosts[at];
        host.writes_free_at = host.writes_free_at.max(self.now + delay);
        host.writes_free_at
    }

    fn write(&mut self, at: usize, token: u64, records: Vec<Record>, is_start: bool) {
        let when = self.next_write(at);
        let host = &mut self.hosts[at];
        host.writes.push_back((token, records, is_start));
        let incarnation = host.incarnation;
        self.at(when, Planned::WriteDone { at, incarnation, token });
    }

    pub(crate) fn write_done(&mut self, at: usize, token: u64) {
        let host = &mut self.hosts[at];
        while host.writes.front().is_some_and(|write| write.0 <= token) {
            let (_, records, is_start) = host.writes.pop_front().expect("there is a front");
            for record in &records {
                host.store.apply(record, is_start);
            }
            host.unclean &= !host.store.recovering;
        }
        self.step(at, Event::WriteDone { token });
        if self.hosts[at].refetch_after_write && !self.hosts[at].epochs_are_pending() {
            self.hosts[at].refetch_after_write = false;
            self.step(at, Event::Refetch);
        }
    }

    fn begin_truncation(&mut self, at: usize, to: Offset) {
        let delay = self.rng.between(self.plan.flush.0, self.plan.flush.1);
        let host = &mut self.hosts[at];
        // Cancel the flush in progress, since its offset must not be reported after the truncation.
        host.flush = None;
        host.truncations += 1;
        host.disk.flushed = host.disk.flushed.min(to);
        let incarnation = host.incarnation;
        let truncations = host.truncations;
        self.at(self.now + delay, Planned::TruncationDone { at, incarnation, to, truncations });
    }

    pub(crate) fn truncation_done(&mut self, at: usize, to: Offset) {
        let host = &mut self.hosts[at];
        host.disk.truncate(to);
        if to < host.disk.durable.start || host.log.start > host.disk.durable.start {
            let start = host.log.start;
            host.disk.durable.raise_start(start);
        }
        host.store.undone = None;
        self.step(at, Event::TruncationDone { end: to });
    }

    pub(crate) fn raise_start(&mut self, at: usize, start: Offset) {
        let host = &mut self.hosts[at];
        // WAL writes become durable in order, so apply all pending ones before the new log start offset.
        for (_, records, is_start) in &mut host.writes {
            records.drain(..).for_each(|record| host.store.apply(&record, *is_start));
        }
        host.log.raise_start(start);
        host.disk.durable.raise_start(start);
        host.store.log_start = host.store.log_start.max(start);
        let start = host.store.log_start;
        // Persist the epochs that begin below the new log start offset. The records that are now deleted may have been
        // the only durable trace of them.
        let known = host.raft.iter().flat_map(Raft::epochs).filter(|known| known.start < start);
        host.store.epochs.extend(known.map(|known| (known.epoch, known.start)));
        let below = host.store.epochs.values().filter(|known| **known < start).count();
        for _ in 1..below {
            host.store.epochs.pop_first();
        }
    }

    /// Schedules a flush, unless one is running. It completes quickly in `Durable` mode, and after a long delay in
    /// `PageCache` mode.
    pub(crate) fn schedule_flush(&mut self, at: usize) {
        let host = &self.hosts[at];
        if host.flush.is_some() || host.raft.is_none() || host.held.1 || host.disk.flushed >= host.log.end() {
            return;
        }
        let durable = self.plan.settings.flush == millrace_raft::FlushMode::Durable;
        let delay = self.rng.between(self.plan.flush.0, self.plan.flush.1);
        let scripted = self.plan.produce_every == u64::MAX;
        let rarely = if scripted { 250_000 } else { self.rng.between(20_000, 300_000) };
        let delay = if durable { delay } else { delay + rarely };
        let host = &mut self.hosts[at];
        let upto = host.log.end();
        host.flush = Some(upto);
        let incarnation = host.incarnation;
        let truncations = host.truncations;
        self.at(self.now + delay, Planned::FlushDone { at, incarnation, upto, truncations });
    }

    pub(crate) fn flush_done(&mut self, at: usize, upto: Offset, truncations: u64) {
        let host = &mut self.hosts[at];
        if host.truncations != truncations {
            return;
        }
        host.flush = None;
        let upto = upto.min(host.log.end());
        // In this simulation, the flushed offset in the write-ahead log lags one flush behind the disk. So store the
        // offset of the previous flush.
        host.store.flushed = host.store.flushed.max(host.disk.flushed.min(upto));
        let log = host.log.clone();
        host.disk.flush(&log, upto);
        self.step(at, Event::Flushed { upto });
    }

    fn schedule_timer(&mut self, at: usize) {
        let Some(raft) = &self.hosts[at].raft else { return };
        let deadline = raft.deadline().as_micros();
        let host = &mut self.hosts[at];
        if deadline < host.timer || (host.timer <= self.now && deadline != u64::MAX) {
            host.timer = deadline.max(self.now + 100);
            let when = host.timer;
            let incarnation = host.incarnation;
            self.at(when, Planned::Timer { at, incarnation });
        }
    }

    pub(crate) fn timer(&mut self, at: usize) {
        if self.hosts[at].timer <= self.now {
            self.hosts[at].timer = u64::MAX;
        }
        self.step(at, Event::Timer);
    }

    /// Makes a leader append `count` records. Returns whether it did.
    pub(crate) fn produce(&mut self, at: usize, count: u64) -> bool {
        let Some(Ok(epoch)) = self.hosts[at].raft.as_ref().map(Raft::admission) else { return false };
        let from = self.hosts[at].log.end();
        for _ in 0..count {
            self.next_value += 1;
            let value = self.next_value;
            self.hosts[at].log.push(LogRecord { epoch, value });
        }
        let end = self.hosts[at].log.end();
        self.check_append(at, from, end);
        self.step(at, Event::Appended { end });
        true
    }

    /// Crashes the process of host `at`. Only the first `writes_kept` pending WAL writes survive. If `power` is set,
    /// the page cache is lost too, and unflushed records survive only below the offset `kept`.
    pub(crate) fn crash(&mut self, at: usize, power: bool, kept: Offset, writes_kept: usize) {
        let host = &mut self.hosts[at];
        if host.raft.take().is_none() {
            return;
        }
        let writes: Vec<_> = host.writes.drain(..).collect();
        for (_, records, is_start) in writes.into_iter().take(writes_kept) {
            for record in &records {
                host.store.apply(record, is_start);
            }
        }
        host.unclean &= !host.store.recovering;
        host.writes_free_at = 0;
        if power {
            host.log = host.disk.after_power_loss(&host.log, kept);
            host.unclean = true;
        }
    }
}

/// Groups `records` into spans by epoch. `from` is the offset of the first record.
pub(crate) fn spans(from: Offset, records: &[LogRecord]) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for (offset, record) in (from..).zip(records) {
        match spans.last_mut() {
            Some(last) if last.epoch == record.epoch => last.end = offset + 1,
            _ => spans.push(Span { base: offset, end: offset + 1, epoch: record.epoch }),
        }
    }
    spans
}
