//! Takes a sample whenever the wall clock passes a multiple of ten seconds, and saves the tables.
//!
//! Brokers therefore need no coordination, but their clocks must agree within a second or two.
//!
//! A sample has the broker's traffic by topic, and the lag of the groups that it coordinates. Each broker also copies
//! the others' totals, so a dead broker's past stays in the graphs. No internal topic stores the samples, because it
//! would fail together with the cluster that the graphs should explain.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, join3};
use millrace_host::Pool;
use millrace_metadata::TRANSACTION_STATE;
use millrace_types::acl::ResourceType;
use millrace_types::{BrokerId, Instant, TopicId};

use super::file;
use super::points::SeriesQuery;
use super::series::{SLOT_MS, Slot, Span};
use super::state::{History, Sample, TopicSample};
use super::table::Row;
use super::tables::Subject;
use super::traffic::{Counts, Traffic};
use crate::caller::Caller;
use crate::error::Reply;
use crate::lag::sample::GroupLag;
use crate::lag::{self, coordinators, positions};

/// The time between two saves, and so the part of the history that a crash can lose.
const SAVE_INTERVAL: Duration = Duration::from_secs(300);
/// How long a stop waits for the last save. The disk may hang.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most points in the trend of a group.
const TREND: Slot = 30;
/// How many of its last totals another broker is asked for. It may take its sample later than this one.
const OVERLAP: Slot = 6;

struct Sampler {
    broker: Caller,
    /// The traffic at the last sample, and its time.
    counted: (Traffic, Instant),
    /// The slot of the last sample; 0 before the first.
    slot: Slot,
    /// Whether a figure has changed since the last save. An idle broker so leaves its disk alone.
    has_changes: bool,
    saved: Instant,
    saving: Option<Reply<'static, ()>>,
}

/// Samples until `stopped` completes. It needs a thread of its own, since a sample can take tens of milliseconds.
pub(crate) async fn run(broker: Caller, stopped: impl Future<Output = ()>) {
    let host = Arc::clone(&broker.host);
    let now = broker.host.instant();
    let tables = file::load(&*host.disk());
    *broker.state::<History>().tables.lock() = tables;
    let counted = (Traffic::default(), now);
    let mut sampler = Sampler { broker, counted, slot: 0, has_changes: false, saved: now, saving: None };
    let mut stopped = pin!(stopped);
    loop {
        tokio::select! {
            biased;
            () = &mut stopped => break,
            () = sampler.next() => {}
        }
    }
    let save = async {
        sampler.finish_saving().await;
        if sampler.slot > 0 {
            sampler.save();
            sampler.finish_saving().await;
        }
    };
    let _late = host.within(SAVE_TIMEOUT, save).await;
}

impl Sampler {
    async fn next(&mut self) {
        let clock = Arc::clone(&self.broker.host);
        clock.sleep(Duration::from_millis((SLOT_MS - clock.now().wall % SLOT_MS).unsigned_abs())).await;
        // The timer follows the monotonic clock, and so may end a little before the wall clock has reached the slot.
        let slot = Slot::try_from(clock.now().wall.saturating_add(SLOT_MS / 10) / SLOT_MS).unwrap_or(Slot::MAX);
        if std::mem::replace(&mut self.slot, slot) == slot {
            return;
        }
        let topics = self.sample_traffic();
        let broker = &self.broker;
        let (groups, oldest_transaction_seconds, ()) =
            join3(lag::sample::sample(broker), oldest_transaction(broker), copy_totals(broker, slot)).await;
        let groups = groups.inspect_err(|error| tracing::debug!(%error, "the lag of the groups is unknown"));
        let (groups, queues) = groups.unwrap_or_default();
        let groups = self.record_groups(groups);
        let sample = Arc::new(Sample { topics, groups, queues, oldest_transaction_seconds });
        let _dropped_without_the_lock = self.broker.state::<History>().last.lock().replace((clock.instant(), sample));
        let is_due = clock.instant().since(self.saved) >= SAVE_INTERVAL;
        if self.has_changes && is_due && self.saving.as_mut().is_none_or(|saving| saving.now_or_never().is_some()) {
            self.save();
        }
    }

    /// A sample from the future would push the past out of the rings (rule V10). One step of the day is no loss.
    fn may_record(&self) -> bool {
        self.broker.host.clock_doubt() < SLOT_MS * i64::from(Span::Day.slots())
    }

    /// Records the rates and the sizes of the topics and of the broker.
    fn sample_traffic(&mut self) -> Vec<TopicSample> {
        let broker = &self.broker;
        let history = self.broker.state::<History>();
        let traffic = history.traffic(&broker.node.directory);
        let now = broker.host.instant();
        let (before, then) = &self.counted;
        let seconds = now.since(*then).as_secs_f64().max(0.001);
        let rates = |now: &Counts, before: &Counts| -> [f64; 4] {
            std::array::from_fn(|at| now[at].saturating_sub(before[at]) as f64 / seconds)
        };
        let mut led = BTreeMap::<TopicId, (usize, u64, u64, Option<u64>)>::new();
        let mut stored = 0;
        for view in broker.node.directory.partitions_where(|_| true) {
            stored += view.log.size_bytes();
            if view.leader_epoch().is_some() {
                let (partitions, bytes, records, remote) =
                    led.entry(view.partition.topic).or_insert((0, 0, 0, Some(0)));
                *remote = remote.and_then(|sum| sum.checked_add(view.tier_status()?.remote_bytes?));
                *partitions += 1;
                *bytes += view.log.size_bytes();
                *records += u64::try_from(view.log.high_watermark() - view.log.log_start()).unwrap_or(0);
            }
        }
        let mut rows = Vec::new();
        let mut topics = Vec::new();
        for (id, counts) in &traffic.topics {
            let rates @ [bytes_in, _, bytes_out, _] = rates(counts, before.topics.get(id).unwrap_or(&[0; 4]));
            let (led, bytes, records, remote_bytes) = led.get(id).copied().unwrap_or_default();
            let values = rates.into_iter().chain([bytes as f64]).map(Some).collect();
            rows.push(Row { key: id.to_string(), weight: (bytes_in + bytes_out) as f32, values });
            let records = Some(records);
            topics.push(TopicSample { id: *id, led, bytes, records, remote_bytes, bytes_in_per_second: bytes_in });
        }
        let p99 = broker.host.take_produce_p99().map(|time| time.as_secs_f64() * 1_000.0);
        let values = rates(&traffic.total, &before.total).into_iter().map(Some).chain([Some(stored as f64), p99]);
        let own = Row { key: broker.me().to_string(), weight: 1.0, values: values.collect() };
        let image = broker.node.directory.image();
        let mut tables = history.tables.lock();
        // A broker that has just started may not know all topics yet.
        if broker.host.is_ready() {
            tables
                .of_mut(Subject::Topic)
                .retain(|key| key.parse().is_ok_and(|id| image.topic_by_id(TopicId(id)).is_some()));
        }
        if self.may_record() {
            self.has_changes |= tables.of_mut(Subject::Topic).record(self.slot, &rows);
            self.has_changes |= tables.of_mut(Subject::Broker).record(self.slot, &[own]);
        }
        self.counted = (traffic, now);
        topics
    }

    /// Records the lag of `groups`, and returns each with its trend.
    fn record_groups(&mut self, groups: Vec<GroupLag>) -> Vec<(GroupLag, Vec<Option<f64>>)> {
        let row = |group: &GroupLag| {
            let lag = group.total();
            // In a chart, a partial sum would look as if the group were catching up.
            let records = lag.all_records().map(|records| records as f64);
            Row { key: group.id.clone(), weight: lag.records.unwrap_or(0) as f32, values: vec![records, lag.seconds] }
        };
        let mut rows: Vec<Row> = groups.iter().map(row).collect();
        let image = self.broker.node.directory.image();
        let mut tables = self.broker.state::<History>().tables.lock();
        tables.of(Subject::Group).divide(&mut rows, |id| image.name_owner(ResourceType::Group, id));
        if self.may_record() {
            self.has_changes |= tables.of_mut(Subject::Group).record(self.slot, &rows);
        }
        let with_trend = |group: GroupLag| {
            let series = tables.of(Subject::Group).get(&group.id);
            let slots = self.slot.saturating_sub(TREND - 1)..=self.slot;
            let trend = slots.map(|slot| series?.get(0, Span::Hour, slot)).skip_while(Option::is_none).collect();
            (group, trend)
        };
        groups.into_iter().map(with_trend).collect()
    }

    /// Begins to write the file, on another thread.
    fn save(&mut self) {
        let disk = self.broker.host.disk();
        let plain = self.broker.state::<History>().tables.lock().encode();
        self.saving = Some(self.broker.host.work(Pool::Blocking, move || file::save(&*disk, &plain)));
        self.has_changes = false;
        self.saved = self.broker.host.instant();
    }

    async fn finish_saving(&mut self) {
        if let Some(saving) = self.saving.take() {
            let _cancelled_at_exit = saving.await;
        }
    }
}

async fn oldest_transaction(broker: &Caller) -> Option<f64> {
    if !coordinators::is_one(broker, TRANSACTION_STATE) {
        return Some(0.0);
    }
    let open = lag::transactions::open(broker, broker.me()).await.ok()?;
    let started = open.iter().map(|one| one.transaction_start_time_ms).filter(|started| *started > 0).min();
    Some(started.map_or(0.0, |started| positions::age(started, broker.host.now().wall)))
}

/// Copies the last totals of the other brokers, so that their past stays when they die.
async fn copy_totals(broker: &Caller, slot: Slot) {
    let image = broker.node.directory.image();
    let me = broker.me();
    let copy = |other: BrokerId| async move {
        let steps = slot.saturating_sub(OVERLAP - 1)..=slot;
        let wanted = SeriesQuery { subject: Subject::Broker, key: other.to_string(), span: Span::Hour, steps };
        let points = wanted.ask(broker, other).await.unwrap_or_default();
        let mut tables = broker.state::<History>().tables.lock();
        for (slot, values) in wanted.steps.zip(points).filter(|(_, values)| values.iter().any(Option::is_some)) {
            tables.of_mut(Subject::Broker).record(slot, &[Row { key: wanted.key.clone(), weight: 1.0, values }]);
        }
    };
    join_all(image.brokers().keys().copied().filter(|other| *other != me).map(copy)).await;
}
