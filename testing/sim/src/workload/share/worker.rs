//! A member of the share group. It accepts, releases and rejects records, and crashes, hangs or leaves while it has some.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::share::{ShareCore, ShareEvent};
use millrace_client::core::{Machine, Random};
use millrace_client::{Acknowledgement, AcknowledgementMode, ClientError, ShareConfig, ShareRecord};
use millrace_support::SeededRng;
use millrace_types::{ErrorCode, Instant, Now, Offset};

use crate::invariant::degraded::Work;
use crate::invariant::delivered::Decided;
use crate::invariant::queued;
use crate::observed::{Part, Partition, Value};
use crate::options::{Options, ShareOptions, WORKERS};
use crate::queue::Micros;
use crate::workload::{BOOTSTRAP, Client, Context, Wire, client_config, decode};

/// A member of the share group, and its successors after crashes.
#[derive(Debug)]
pub struct Worker {
    own: ShareOptions,
    config: ShareConfig,
    core: ShareCore,
    /// The records of the last poll.
    hand: Vec<ShareRecord>,
    /// The decisions without an outcome. A record has several if it was delivered again in another session.
    open: BTreeMap<(Part, Offset), Vec<Option<Decided>>>,
    /// The time of the last poll without records. The consumer had none in its buffer then.
    last_empty: Micros,
    /// Whether the worker waits in a poll, which an event of the core ends before `next`.
    is_waiting: bool,
    next: Instant,
    remade: bool,
    rng: SeededRng,
}

impl Worker {
    /// A member that reads the permanent topics.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(now: Now, options: &Options, own: ShareOptions, mut rng: SeededRng) -> Result<Self, ClientError> {
        let mut config = ShareConfig::new(BOOTSTRAP, WORKERS);
        config.client = client_config(&mut rng, "worker", options);
        config.acknowledgement_mode =
            if rng.chance(25) { AcknowledgementMode::Implicit } else { AcknowledgementMode::Explicit };
        config.max_poll_records = rng.pick(&[1, 5, 500, 500]);
        config.max_poll_interval = Duration::from_millis(rng.pick(&[900, 300_000]));
        config.fetch_max_wait = Duration::from_millis(options.interval(rng.pick(&[50, 250, 250]), 250));
        config.fetch_max_bytes = i32::try_from(options.fetch_bytes).unwrap_or(1_000);
        let core = subscribed(now, &config, options, &mut rng)?;
        let hand = Vec::new();
        let open = BTreeMap::new();
        let next = now.instant.after(Duration::from_millis(rng.below(500)));
        Ok(Self { own, config, core, hand, open, last_empty: 0, is_waiting: false, next, remade: false, rng })
    }

    /// Replaces the consumer by one with another member id. The group is told nothing, and the connections end.
    fn restart(&mut self, cx: &mut Context<'_>) {
        match subscribed(cx.now, &self.config, cx.options, &mut self.rng) {
            Ok(core) => self.core = core,
            Err(error) => cx.history.violated("simulator", format!("cannot create a worker: {error}")),
        }
        self.hand.clear();
        self.open.clear();
        self.remade = true;
        self.rest(cx.now, 200_000);
    }

    /// Does nothing for up to `longest` microseconds.
    fn rest(&mut self, now: Now, longest: Micros) {
        self.is_waiting = false;
        self.next = now.instant.after(Duration::from_micros(1 + self.rng.below(longest)));
    }

    fn poll(&mut self, cx: &mut Context<'_>) {
        match self.core.poll(cx.now) {
            Ok(records) if records.is_empty() => {
                self.last_empty = cx.now.instant.as_micros();
                self.is_waiting = true;
                self.next = cx.now.instant.after(self.config.max_poll_interval / 3);
            }
            Ok(records) => {
                records.iter().for_each(|record| check(cx, self.core.member_id(), record));
                self.hand = records;
                let hangs = !cx.calm && self.rng.chance(self.own.mishap_percent);
                self.rest(cx.now, if hangs { self.own.lock_ms.min(2_000) * 2_000 } else { 10_000 });
            }
            // Brokers refuse share groups until the cluster has finalized its features.
            Err(error) if error.is_fatal() || error.code() == Some(ErrorCode::UnsupportedVersion) => self.restart(cx),
            Err(ClientError::Corrupt { topic, partition, .. }) if is_corrupted(cx, &Part::new(&topic, partition)) => {}
            Err(error) => cx.history.violated("reads", format!("the poll of a worker has failed: {error}")),
        }
    }

    /// Decides on the records in hand, unless a mishap or the poison record ends the worker.
    fn process(&mut self, cx: &mut Context<'_>) {
        let is_poison = |record: &&ShareRecord| record.value.as_deref().and_then(decode) == Some(self.own.poison);
        if let Some(poison) = self.hand.iter().find(is_poison) {
            cx.history.deliveries.counts.poisoned += 1;
            check_alone(cx, poison, &self.hand, self.own.delivery_limit);
            return self.restart(cx);
        }
        let has_mishap = !cx.calm && self.rng.chance(self.own.mishap_percent);
        if has_mishap && self.rng.chance(50) {
            return self.restart(cx);
        }
        let mut hand = std::mem::take(&mut self.hand);
        if has_mishap {
            let done = if self.is_explicit() { self.rng.below(hand.len() as u64 + 1) } else { 0 };
            hand.truncate(usize::try_from(done).unwrap_or(0));
        }
        hand.iter().for_each(|record| self.decide(cx, record));
        if has_mishap {
            self.core.leave(cx.now);
            self.is_waiting = false;
            self.next = Instant::NEVER;
        } else if self.rng.chance(50) {
            self.core.commit();
        }
    }

    fn is_explicit(&self) -> bool {
        self.config.acknowledgement_mode == AcknowledgementMode::Explicit
    }

    fn decide(&mut self, cx: &mut Context<'_>, record: &ShareRecord) {
        let decision = match self.rng.below(400) {
            _ if !self.is_explicit() => Acknowledgement::Accept,
            roll if roll < self.own.release_percent => Acknowledgement::Reject,
            roll if roll < 5 * self.own.release_percent => Acknowledgement::Release,
            _ => Acknowledgement::Accept,
        };
        if self.is_explicit()
            && let Err(error) = self.core.acknowledge(record, decision)
        {
            cx.history.violated("reads", format!("a worker cannot acknowledge its record: {error}"));
        }
        let place = place(record);
        let member = self.core.member_id().to_owned();
        if decision != Acknowledgement::Release {
            cx.history.deliveries.finish(&place, &member, decision, record.value.as_deref().and_then(decode));
        }
        // The response came after the last empty poll, and at most one timeout after its request.
        let timeout = u64::try_from(self.config.client.request_timeout.as_micros()).unwrap_or(u64::MAX);
        let asked = self.last_empty.saturating_sub(timeout);
        let at = cx.now.instant.as_micros();
        let open = self.open.entry(place).or_default();
        open.push(Some(Decided { member, count: record.delivery_count, asked, at }));
        if open.len() > 1 {
            // An outcome does not tell which of these decisions it belongs to.
            open.fill(None);
        }
    }

    fn answered(
        &mut self,
        cx: &mut Context<'_>,
        place: &(Part, Offset),
        decision: Acknowledgement,
        result: &Result<(), ClientError>,
    ) {
        let Some(decided) = self.open.get_mut(place).and_then(Vec::pop) else {
            return cx.history.violated("reads", format!("{place:?} has an outcome without a decision"));
        };
        cx.history.acks += u64::from(result.is_ok());
        if let (Ok(()), Some(decided)) = (result, &decided) {
            cx.history.service.served(Work::Job, &place.0, decided.at, cx.now);
        }
        if has_lost_records(cx, &place.0) {
            return;
        }
        if result.is_ok() {
            cx.history.check(cx.history.deliveries.confirmed(place, decision));
        }
        let is_refused = result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::InvalidRecordState));
        let is_deleted = cx.history.parts.get(&place.0).is_some_and(|part| place.1 < part.trim_asked)
            || cx.history.ledgers.get(&place.0).is_some_and(|ledger| place.1 < ledger.start);
        if let Some(decided) = decided.filter(|_| (result.is_ok() || is_refused) && !is_deleted) {
            let now = cx.now.instant.as_micros();
            let result = cx.history.deliveries.answered(place, &decided, is_refused, &self.own, now);
            cx.history.check(result);
        }
    }
}

fn subscribed(
    now: Now,
    config: &ShareConfig,
    options: &Options,
    rng: &mut SeededRng,
) -> Result<ShareCore, ClientError> {
    let mut core = ShareCore::new(config.clone(), Random::new(rng.number()))?;
    let topics = options.topics.iter().map(|topic| topic.name).filter(|name| options.shares(name));
    core.subscribe(now, &topics.collect::<Vec<_>>())?;
    Ok(core)
}

fn place(record: &ShareRecord) -> (Part, Offset) {
    (Part::new(&record.topic, record.partition), record.offset)
}

fn is_corrupted(cx: &Context<'_>, part: &Part) -> bool {
    cx.history.parts.get(part).is_some_and(Partition::has_corruption)
}

fn has_lost_records(cx: &Context<'_>, part: &Part) -> bool {
    cx.history.parts.get(part).is_some_and(|known| known.may_have_lost)
}

/// Checks the lock and the bytes of a record that a poll has returned.
fn check(cx: &mut Context<'_>, member: &str, record: &ShareRecord) {
    let place = place(record);
    cx.history.reads += 1;
    if let Some(own) = cx.options.queue() {
        if !has_lost_records(cx, &place.0) {
            let result = queued::check_received(cx.history.ledgers.get(&place.0), record, &own);
            let result = result.and_then(|()| cx.history.deliveries.received(&place, member, record.delivery_count));
            cx.history.check(result);
        }
        return;
    }
    let was_sent = |value: &Value| cx.history.parts.get(&place.0).is_some_and(|known| known.sent.contains_key(value));
    let Some(value) = record.value.as_deref().and_then(decode).filter(was_sent) else {
        return cx.history.violated("reads", format!("a worker has received corrupt bytes at {place:?}"));
    };
    if !has_lost_records(cx, &place.0) {
        let result = cx.history.deliveries.received(&place, member, record.delivery_count);
        cx.history.check(result);
        cx.history.saw(&place.0, place.1, value, "a worker");
    }
}

/// Checks that the poison record takes the last delivery of no other record of its partition.
fn check_alone(cx: &mut Context<'_>, poison: &ShareRecord, hand: &[ShareRecord], limit: i16) {
    let (part, offset) = place(poison);
    let is_victim =
        |other: &&ShareRecord| other.delivery_count >= limit && other.offset != offset && place(other).0 == part;
    if let Some(victim) = hand.iter().find(is_victim) {
        cx.history.violated("poison", format!("{part} {} has its last delivery together with {offset}", victim.offset));
    }
}

impl Client for Worker {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        while let Some(event) = self.core.poll_event() {
            busy = true;
            match event {
                ShareEvent::Changed if self.is_waiting => self.next = cx.now.instant,
                ShareEvent::Acknowledged(partition, decisions, result) => {
                    for (offset, decision) in decisions {
                        let place = (Part::new(&partition.topic, partition.partition), offset);
                        self.answered(cx, &place, decision, &result);
                    }
                }
                ShareEvent::Left if self.open.values().all(Vec::is_empty) => self.restart(cx),
                ShareEvent::Left => cx.history.violated("reads", "a worker has left without all outcomes".to_owned()),
                _ => {}
            }
        }
        if self.next <= cx.now.instant && !self.hand.is_empty() {
            self.process(cx);
            busy = true;
        }
        if self.next <= cx.now.instant {
            self.poll(cx);
            busy = true;
        }
        busy
    }

    fn wake(&self) -> Instant {
        self.next
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let (place, _) = self.open.iter().find(|(_, open)| !open.is_empty())?;
        Some(format!("the acknowledgement of {place:?} has no outcome"))
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}
