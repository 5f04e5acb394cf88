//! The share consumer's state, the methods that the application calls, and the `advance` step that drives it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use millrace_types::{Instant, Now};

use super::member::Member;
use super::outcomes::Outcomes;
use super::requests::Leaders;
use super::session::{AckRange, Origin, Pause, Session};
use super::{Key, ShareEvent};
use crate::config::{AcknowledgementMode, ShareConfig};
use crate::core::call::CallId;
use crate::core::{Cluster, Machine, Random};
use crate::error::{ClientError, Result};
use crate::model::TopicPartition;
use crate::model::share::{Acknowledgement, ShareRecord};

/// Maximum number of errors queued for the next poll. Further errors are dropped.
const ERRORS_MAX: usize = 16;

/// The share consumer.
#[derive(Debug)]
pub struct ShareCore {
    pub(super) config: ShareConfig,
    pub(super) cluster: Cluster,
    pub(super) member: Member,
    pub(super) leaders: Leaders,
    /// The sessions by broker.
    pub(super) sessions: BTreeMap<i32, Session>,
    /// The partitions whose last fetch has failed.
    pub(super) pauses: BTreeMap<Key, Pause>,
    /// The acquired records that no poll has returned yet. Each broker has contributed one response at most.
    pub(super) buffered: VecDeque<BufferedRecord>,
    /// The records of the last poll whose acknowledgements are not queued yet, by ticket.
    pub(super) handed: BTreeMap<u64, DeliveredRecord>,
    /// The jobs on which the application has not decided, by ticket.
    pub(super) jobs: BTreeMap<u64, DeliveredRecord>,
    /// The number of those jobs that leave their handler to another job during a backoff.
    pub(super) resting: usize,
    pub(super) outcomes: Outcomes,
    /// The last number that was given to a session or to a delivery.
    pub(super) last_number: u64,
    /// The number of polls that have found no records. Each allows one fetch from each broker, so that the consumer
    /// stops acquiring records when the application stops polling.
    pub(super) empty_polls: u64,
    /// Whether the last poll has found no records.
    pub(super) is_hungry: bool,
    /// Whether the consumer waits for its jobs in order to leave.
    pub(super) is_stopping: bool,
    pub(super) is_leaving: bool,
    errors: VecDeque<ClientError>,
    pub(super) changed: bool,
    pub(super) events: VecDeque<ShareEvent>,
}

/// An acquired record that no poll has returned yet.
#[derive(Debug)]
pub(super) struct BufferedRecord {
    pub(super) origin: Origin,
    pub(super) record: ShareRecord,
    /// The end of its lock.
    pub(super) expires: Instant,
}

/// A record that the application has.
#[derive(Debug, Clone)]
pub(super) struct DeliveredRecord {
    pub(super) origin: Origin,
    pub(super) partition: TopicPartition,
    pub(super) offset: i64,
    pub(super) expires: Instant,
    pub(super) renews_until: Instant,
    pub(super) decision: Option<Acknowledgement>,
}

impl DeliveredRecord {
    pub(super) fn of(&BufferedRecord { origin, ref record, expires }: &BufferedRecord) -> Self {
        let partition = TopicPartition::new(Arc::clone(&record.topic), record.partition);
        Self { origin, partition, offset: record.offset, expires, renews_until: Instant::ZERO, decision: None }
    }

    pub(super) fn ack(self, decision: Acknowledgement, commit: Option<u64>) -> AckRange {
        AckRange { decision: Some(decision), commit, renews: false, ..self.renewal() }
    }

    pub(super) fn renewal(self) -> AckRange {
        let Self { origin: Origin { topic_id, .. }, partition, offset, .. } = self;
        AckRange { topic_id, partition, offsets: offset..=offset, decision: None, renews: true, commit: None }
    }
}

impl ShareCore {
    /// Creates a share consumer with this configuration.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: ShareConfig, mut random: Random) -> Result<Self> {
        config.validate()?;
        let member = Member::new(&config.group_id, &mut random);
        let mut cluster = Cluster::new(config.client.clone(), random, 100, false);
        cluster.metadata.keep_idle = true;
        Ok(Self {
            config,
            cluster,
            member,
            leaders: Leaders::default(),
            sessions: BTreeMap::new(),
            pauses: BTreeMap::new(),
            buffered: VecDeque::new(),
            handed: BTreeMap::new(),
            jobs: BTreeMap::new(),
            resting: 0,
            outcomes: Outcomes::default(),
            last_number: 0,
            empty_polls: 0,
            is_hungry: false,
            is_stopping: false,
            is_leaving: false,
            errors: VecDeque::new(),
            changed: false,
            events: VecDeque::new(),
        })
    }

    /// Subscribes to `topics` instead of the previous ones. The consumer joins the group at the next poll.
    ///
    /// # Errors
    /// `topics` is empty, or the consumer is still leaving its group.
    pub fn subscribe(&mut self, now: Now, topics: &[&str]) -> Result<()> {
        if topics.is_empty() {
            return Err(ClientError::State { reason: "a subscription needs at least one topic" });
        }
        if self.is_leaving || self.is_stopping {
            return Err(ClientError::State { reason: "the consumer is still leaving its group" });
        }
        self.member.subscribe(now.instant, topics.iter().map(|topic| Arc::from(*topic)).collect());
        self.cluster.metadata.want_only(now.instant, self.member.topics.iter().cloned());
        Ok(())
    }

    /// The id under which the consumer is a member of its group.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.member.id
    }

    /// The partitions that the group has assigned to this consumer, sorted. Other members may have them too.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        let mut partitions: Vec<_> = self.assigned().filter_map(|(_, partition)| partition).collect();
        partitions.sort();
        partitions
    }

    /// Sends the acknowledgements of the previous poll, and returns up to `max_poll_records` records. If there are
    /// none, the consumer fetches, and [`ShareEvent::Changed`] says when to poll again.
    ///
    /// # Errors
    /// The consumer is not subscribed, a record of the previous poll lacks its explicit acknowledgement, or a request
    /// has failed. The application can keep polling unless the error is fatal.
    pub fn poll(&mut self, now: Now) -> Result<Vec<ShareRecord>> {
        self.begin_poll(now)?;
        // Records come before errors, because their locks are running.
        let count = self.buffered.len().min(self.config.max_poll_records);
        if count == 0 {
            return self.go_hungry().map(|()| Vec::new());
        }
        self.is_hungry = false;
        let hand_out = |buffered: BufferedRecord| {
            self.handed.insert(buffered.record.ticket, DeliveredRecord::of(&buffered));
            buffered.record
        };
        Ok(self.buffered.drain(..count).map(hand_out).collect())
    }

    pub(super) fn begin_poll(&mut self, now: Now) -> Result<()> {
        if self.cluster.is_stopped() {
            return Err(ClientError::Closed);
        }
        if self.member.topics.is_empty() {
            return Err(ClientError::State { reason: "subscribe before polling" });
        }
        self.queue_decisions(self.implied());
        if !self.handed.is_empty() {
            return Err(ClientError::State { reason: "acknowledge each record of the previous poll first" });
        }
        self.stay(now.instant);
        // The group delivers these records again, so they would be processed twice.
        let sessions = &self.sessions;
        let is_lost = |BufferedRecord { origin, expires, .. }: &mut BufferedRecord| {
            *expires <= now.instant || sessions.get(&origin.broker).is_none_or(|it| it.number != origin.session)
        };
        let lost: Vec<_> = std::iter::from_fn(|| self.buffered.pop_front_if(is_lost)).collect();
        lost.iter().for_each(|it| self.abandon(DeliveredRecord::of(it)));
        Ok(())
    }

    /// Notes a poll without records, and returns the next error.
    pub(super) fn go_hungry(&mut self) -> Result<()> {
        self.is_hungry = !self.is_stopping;
        self.empty_polls += 1;
        self.errors.pop_front().map_or(Ok(()), Err)
    }

    /// Notes the decision about a record of the last poll. The next poll or commit sends it, and until then another
    /// decision replaces it.
    ///
    /// # Errors
    /// The mode is implicit, or the record's acknowledgement has been sent already.
    pub fn acknowledge(&mut self, record: &ShareRecord, decision: Acknowledgement) -> Result<()> {
        if self.implied().is_some() {
            return Err(ClientError::State { reason: "acknowledging a record needs the explicit mode" });
        }
        self.handed_mut(record)?.decision = Some(decision);
        Ok(())
    }

    pub(super) fn handed_mut(&mut self, record: &ShareRecord) -> Result<&mut DeliveredRecord> {
        let is_same = |handed: &&mut DeliveredRecord| {
            (&handed.partition.topic, handed.partition.partition, handed.offset)
                == (&record.topic, record.partition, record.offset)
        };
        let handed = self.handed.get_mut(&record.ticket).filter(is_same);
        handed.ok_or(ClientError::State { reason: "the record does not wait for an acknowledgement" })
    }

    /// Sends the acknowledgements now. [`ShareEvent::Committed`] has the outcome of all since the previous commit,
    /// including those that polls have sent.
    pub fn commit(&mut self) -> CallId {
        self.queue_decisions(self.implied());
        self.outcomes.commit()
    }

    /// Ends the subscription, and commits the explicit acknowledgements. The end of the sessions releases all other
    /// records: also in the implicit mode, since the application may be stopping because it has failed to process them.
    /// [`ShareEvent::Left`] follows the commit's event.
    pub fn leave(&mut self, now: Now) -> CallId {
        self.queue_decisions(None);
        self.handed.clear();
        self.jobs.clear();
        self.is_stopping = false;
        self.buffered.clear();
        self.member.unsubscribe(now.instant);
        self.is_leaving = true;
        self.is_hungry = false;
        self.changed = true;
        self.outcomes.commit()
    }

    /// Closes the connections. Acknowledgements without an outcome fail.
    pub fn close(&mut self, now: Now) {
        self.leave(now);
        self.cluster.stop(now.instant);
    }

    /// The decision about records that the application has not acknowledged.
    fn implied(&self) -> Option<Acknowledgement> {
        (self.config.acknowledgement_mode == AcknowledgementMode::Implicit).then_some(Acknowledgement::Accept)
    }

    fn queue_decisions(&mut self, implied: Option<Acknowledgement>) {
        let decided = self.handed.extract_if(.., |_, handed| handed.decision.or(implied).is_some());
        let decided: Vec<_> =
            decided.filter_map(|(_, it)| it.decision.or(implied).map(|decision| (it, decision))).collect();
        self.queue(decided);
    }

    /// Queues each decision at the session that has acquired the record.
    ///
    /// The decision fails if that session has ended. The broker has released the record then, and in another session
    /// the decision could apply to a later delivery.
    pub(super) fn queue(&mut self, decided: impl IntoIterator<Item = (DeliveredRecord, Acknowledgement)>) {
        let mut orphans = Vec::new();
        for (handed, decision) in decided {
            let origin = handed.origin;
            let ack = handed.ack(decision, Some(self.outcomes.expect()));
            match self.sessions.get_mut(&origin.broker).filter(|session| session.number == origin.session) {
                Some(session) => session.queued.push(ack),
                None => orphans.push(ack),
            }
        }
        self.settle(orphans, |_| Err(Session::ended()));
    }

    /// Whether the consumer or the last poll has records for which no acknowledgement is queued.
    pub(super) fn holds_records(&self) -> bool {
        !self.buffered.is_empty() || !self.handed.is_empty()
    }

    /// Queues an error for the next poll, unless the same one waits already.
    pub(super) fn report(&mut self, error: ClientError) {
        let error = error.on_group(&self.config.group_id);
        if self.errors.len() < ERRORS_MAX && !self.errors.contains(&error) {
            self.errors.push_back(error);
            self.changed = true;
        }
    }
}

impl Machine for ShareCore {
    type Event = ShareEvent;

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn advance(&mut self, now: Now) {
        let now = now.instant;
        self.cluster.take_refusals().into_values().for_each(|error| self.report(error));
        self.cluster.advance(now);
        loop {
            while let Some(answer) = self.cluster.poll_answer() {
                if self.member.in_flight.is_some_and(|(id, _)| id == answer.id) {
                    self.heartbeat_answered(now, answer.result);
                } else {
                    self.session_answered(now, answer.id, answer.result);
                }
            }
            self.send_heartbeat(now);
            self.send_requests(now);
            self.cluster.advance(now);
            if !self.cluster.has_answers() {
                break;
            }
        }
        while let Some((id, results)) = self.outcomes.poll() {
            self.events.push_back(ShareEvent::Committed(id, results));
        }
        if self.is_leaving && self.sessions.is_empty() && self.member.is_out() {
            self.is_leaving = false;
            self.events.push_back(ShareEvent::Left);
        }
        if std::mem::take(&mut self.changed) {
            self.events.push_back(ShareEvent::Changed);
        }
    }

    fn deadline(&self, now: Now) -> Instant {
        let pauses = self.pauses.values().map(|pause| pause.until);
        let own = pauses
            .chain(self.member.deadlines())
            .chain(self.sessions.values().map(|session| session.renew_at))
            .filter(|at| *at > now.instant);
        own.fold(self.cluster.deadline(now.instant), Instant::min)
    }

    fn poll_event(&mut self) -> Option<ShareEvent> {
        self.events.pop_front()
    }
}
