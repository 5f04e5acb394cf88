//! A consume-transform-produce application. It copies each record of one topic to another topic, and commits its
//! group's offsets in the same transaction.
//!
//! During the faults it aborts, hangs, crashes and leaves its group. Each restart draws the group protocol anew, so the
//! group is upgraded and downgraded while it works.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_client::core::Machine;
use millrace_client::core::consumer::{ConsumerEvent, Polled, Rebalance};
use millrace_client::{Assignor, ClientError, ConsumerRecord, GroupOffsets, Isolation, ProducerRecord};
use millrace_support::SeededRng;
use millrace_types::{Instant, Now, Offset, TransactionOutcome};

use super::pair::Pair;
use super::session::{Session, Stage};
use crate::observed::Part;
use crate::options::{COPIERS, COPIES, ExactlyOnceOptions, Options, PAYMENTS};
use crate::workload::consumer::consumer_config;
use crate::workload::member::group_consumer;
use crate::workload::{Client, Context, Wire};

/// A consume-transform-produce application.
#[derive(Debug)]
pub struct Copier {
    pair: Pair,
    name: String,
    /// The transactional id.
    id: String,
    /// The `group.instance.id` of a static member.
    instance: Option<String>,
    own: ExactlyOnceOptions,
    /// The records that the open transaction has yet to copy, and the offsets that it commits after them.
    work: Option<(VecDeque<ConsumerRecord>, GroupOffsets)>,
    /// The time of the next crash, hang or departure from the group.
    mishap: Instant,
    /// The time at which the application restarts, after a fatal error or after it has begun to leave its group.
    restart: Instant,
    last_error: Option<ClientError>,
    remade: bool,
    rng: SeededRng,
}

impl Copier {
    /// Creates the application.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(
        now: Now,
        name: String,
        options: &Options,
        own: &ExactlyOnceOptions,
        mut rng: SeededRng,
    ) -> Result<Self, ClientError> {
        let instance = rng.chance(20).then(|| name.clone());
        let pair = start(now, false, &name, instance.clone(), options, &mut rng)?;
        let mishap = now.instant.after(Duration::from_millis(rng.between(300, 3_000)));
        let id = name.clone();
        let own = own.clone();
        let restart = Instant::NEVER;
        Ok(Self { pair, name, id, instance, own, work: None, mishap, restart, last_error: None, remade: false, rng })
    }

    fn later(&mut self, cx: &Context<'_>, longest_ms: u64) -> Instant {
        cx.now.instant.after(Duration::from_millis(1 + self.rng.below(longest_ms)))
    }

    fn start_over(&mut self, cx: &mut Context<'_>) {
        cx.history.owners.revoked(&self.name, |_| true);
        self.work = None;
        self.restart = Instant::NEVER;
        self.remade = true;
        match start(cx.now, cx.calm, &self.id, self.instance.clone(), cx.options, &mut self.rng) {
            Ok(pair) => self.pair = pair,
            Err(error) => cx.history.violated("simulator", format!("cannot create a copier: {error}")),
        }
    }

    fn have_mishap(&mut self, cx: &mut Context<'_>, stage: Stage) {
        self.mishap = self.later(cx, 4_000);
        match self.rng.below(4) {
            0 if self.own.mishap_percent > 0 => self.hang(cx),
            1 if self.own.mishap_percent > 0 => {
                // With a new transactional id, the successor does not abort the open transaction. The offsets in that
                // transaction then hold up the group until the transaction times out.
                self.id.extend(self.rng.chance(30).then_some('+'));
                self.start_over(cx);
            }
            _ if matches!(stage, Stage::Ready | Stage::Ended(_)) => {
                cx.history.owners.revoked(&self.name, |_| true);
                self.pair.consumer.leave(cx.now);
                self.restart = self.later(cx, 2_000);
            }
            _ => self.mishap = self.later(cx, 100),
        }
    }

    /// Hangs for up to two session timeouts, so that the group may give the partitions to another member.
    fn hang(&mut self, cx: &Context<'_>) {
        self.pair.hangs_until = self.later(cx, 2 * self.own.session_timeout_ms);
        self.pair.hangs = true;
    }

    /// Polls the consumer, and begins a transaction if there are records.
    fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        let consumer = &mut self.pair.consumer;
        consumer.poll_begun(cx.now);
        match consumer.poll(self.rng.pick(&[1, 5, 100])) {
            Ok(Polled::Nothing) => {
                // The poll may have used up markers and aborted batches, so that the next fetch is due.
                Machine::advance(consumer, cx.now);
                return false;
            }
            Ok(Polled::Rebalance(rebalance)) => self.rebalance(cx, &rebalance),
            Ok(Polled::Records(records)) => {
                let Ok(offsets) = consumer.group_offsets() else {
                    consumer.rewind();
                    return true;
                };
                cx.history.reads += records.len() as u64;
                self.work = Some((records.into(), offsets));
                self.pair.session.begin(cx);
                if !cx.calm && self.rng.chance(self.own.mishap_percent / 2) {
                    self.hang(cx);
                }
            }
            Err(error) => {
                if error.is_fatal() {
                    self.restart = self.later(cx, 500);
                }
                self.last_error = Some(error);
                return false;
            }
        }
        true
    }

    fn rebalance(&mut self, cx: &mut Context<'_>, rebalance: &Rebalance) {
        match (rebalance, self.pair.consumer.group_offsets()) {
            (Rebalance::Assigned(partitions), Ok(member)) => {
                for partition in partitions {
                    if let Err(text) = cx.history.owners.assigned(partition.partition, &self.name, member.member_id()) {
                        cx.history.violated("owners", text);
                    }
                }
            }
            (Rebalance::Assigned(_), Err(_)) => {}
            (Rebalance::Revoked(partitions) | Rebalance::Lost(partitions), _) => {
                cx.history.owners.revoked(&self.name, |number| partitions.iter().any(|one| one.partition == number));
            }
        }
        self.pair.consumer.rebalanced(cx.now, rebalance);
    }

    /// Sends the copies and the offsets, and ends the transaction. Returns `false` if the producer is not ready.
    fn copy(&mut self, cx: &mut Context<'_>) -> bool {
        let Some((mut records, offsets)) = self.work.take() else { return false };
        while let Some(input) = records.front() {
            let mut copy = ProducerRecord::to(COPIES).partition(input.partition);
            copy.key = input.headers.first().and_then(|tag| tag.value.clone());
            if !self.pair.session.send(cx, copy, Some(0)) {
                self.work = Some((records, offsets));
                return false;
            }
            records.pop_front();
        }
        let commits = self.pair.session.send_offsets(cx, offsets) && (cx.calm || self.rng.chance(90));
        self.pair.session.end(cx, if commits { TransactionOutcome::Commit } else { TransactionOutcome::Abort });
        true
    }
}

/// Starts a consumer and a producer, with a transactional id and perhaps a `group.instance.id`.
fn start(
    now: Now,
    calm: bool,
    id: &str,
    instance: Option<String>,
    options: &Options,
    rng: &mut SeededRng,
) -> Result<Pair, ClientError> {
    let mut config = consumer_config(id, options, rng);
    config.group_id = Some(COPIERS.to_owned());
    config.group_instance_id = instance;
    config.isolation = Isolation::ReadCommitted;
    config.fetch_max_wait = config.fetch_max_wait.max(Duration::from_millis(50));
    config.session_timeout =
        Duration::from_millis(options.exactly_once.as_ref().map_or(0, |own| own.session_timeout_ms));
    config.heartbeat_interval = Duration::from_millis(rng.pick(&[100, 300]));
    config.max_poll_interval = Duration::from_secs(10);
    // All classic members of a group need a common assignor, so the choice must be the same in the whole run.
    config.assignors =
        vec![if options.safety_ms.is_multiple_of(2) { Assignor::Range } else { Assignor::CooperativeSticky }];
    // A pattern must match a whole name, so the second alternative must not select the output topic.
    let (consumer, _) = group_consumer(now, config, PAYMENTS, "pay.*|cop", options, rng)?;
    let session = Session::new(Some(id.to_owned()), options, calm, rng)?;
    Ok(Pair { consumer, session, hangs_until: Instant::ZERO, hangs: false })
}

impl Client for Copier {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.pair
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        if self.pair.hangs {
            return false;
        }
        while let Some(event) = self.pair.consumer.poll_event() {
            if matches!(event, ConsumerEvent::Left) {
                self.restart = self.later(cx, 500);
            }
        }
        if cx.calm {
            self.mishap = Instant::NEVER;
        }
        if self.restart <= cx.now.instant {
            self.start_over(cx);
            return true;
        }
        let stage = self.pair.session.stage(cx);
        if stage == Stage::Ended(TransactionOutcome::Abort) {
            self.work = None;
            self.pair.consumer.rewind();
        }
        match stage {
            _ if self.restart != Instant::NEVER => return false,
            _ if self.mishap <= cx.now.instant => self.have_mishap(cx, stage),
            Stage::Waiting => return false,
            Stage::Ended(_) => {}
            Stage::Ready => return self.poll(cx),
            Stage::Open => return self.copy(cx),
            Stage::Failed => {
                cx.history.reached.fenced += 1;
                self.restart = self.later(cx, 100);
            }
        }
        true
    }

    fn wake(&self) -> Instant {
        let own = if self.restart == Instant::NEVER { self.mishap } else { self.restart };
        // An application that holds records tries again soon, in case the producer has not accepted them yet.
        if self.work.is_some() { self.pair.hangs_until } else { own.max(self.pair.hangs_until) }
    }

    fn missing(&mut self, ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let Pair { consumer, session, .. } = &mut self.pair;
        let is_behind = consumer.assignment().iter().any(|partition| {
            consumer.position(partition).ok().flatten() != ends.get(&Part::new(PAYMENTS, partition.partition)).copied()
        });
        let is_idle = consumer.group_offsets().is_ok() && session.is_ready() && self.work.is_none();
        let is_busy = is_behind || !is_idle || self.restart != Instant::NEVER;
        is_busy.then(|| format!("copier {} at {:?}, {:?}", session.describe(), consumer.positions(), self.last_error))
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}
