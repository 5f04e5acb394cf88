//! The share consumer's state, the methods that the application calls, and the `advance` step that drives it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use millrace_types::{CollectSmall, Instant, Now, SortSmall};

use super::member::Member;
use super::outcomes::Outcomes;
use super::session::{Origin, Pause, Session, Verdict};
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
    /// The sessions by broker.
    pub(super) sessions: BTreeMap<i32, Session>,
    /// The partitions whose last fetch has failed.
    pub(super) pauses: BTreeMap<Key, Pause>,
    /// The acquired records that no poll has returned yet. Each broker has contributed one response at most.
    pub(super) buffered: VecDeque<(Origin, ShareRecord)>,
    /// The records of the last poll whose acknowledgements are not queued yet, by ticket.
    handed: BTreeMap<u64, Handed>,
    pub(super) outcomes: Outcomes,
    /// The last number that was given to a session or to a delivery.
    pub(super) last_number: u64,
    /// The number of polls that have found no records. Each allows one fetch from each broker, so that the consumer
    /// stops acquiring records when the application stops polling.
    pub(super) empty_polls: u64,
    /// Whether the last poll has found no records.
    pub(super) is_hungry: bool,
    pub(super) is_leaving: bool,
    errors: VecDeque<ClientError>,
    pub(super) changed: bool,
    pub(super) events: VecDeque<ShareEvent>,
}

/// A record that the application has.
#[derive(Debug)]
struct Handed {
    origin: Origin,
    partition: TopicPartition,
    offset: i64,
    decision: Option<Acknowledgement>,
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
            sessions: BTreeMap::new(),
            pauses: BTreeMap::new(),
            buffered: VecDeque::new(),
            handed: BTreeMap::new(),
            outcomes: Outcomes::default(),
            last_number: 0,
            empty_polls: 0,
            is_hungry: false,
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
        if self.is_leaving {
            return Err(ClientError::State { reason: "the consumer is still leaving its group" });
        }
        self.member.subscribe(now.instant, topics.iter().map(|topic| Arc::from(*topic)).collect_small());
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
        partitions.sort_small();
        partitions
    }

    /// Sends the acknowledgements of the previous poll, and returns up to `max_poll_records` records. If there are
    /// none, the consumer fetches, and [`ShareEvent::Changed`] says when to poll again.
    ///
    /// # Errors
    /// The consumer is not subscribed, a record of the previous poll lacks its explicit acknowledgement, or a request
    /// has failed. The application can keep polling unless the error is fatal.
    pub fn poll(&mut self, now: Now) -> Result<Vec<ShareRecord>> {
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
        self.member.polls_until = now.instant.after(self.config.max_poll_interval);
        // Records come before errors, because their locks are running.
        let count = self.buffered.len().min(self.config.max_poll_records);
        self.is_hungry = count == 0;
        if self.is_hungry {
            self.empty_polls += 1;
            return self.errors.pop_front().map_or_else(|| Ok(Vec::new()), Err);
        }
        let hand_out = |(origin, record): (Origin, ShareRecord)| {
            let partition = TopicPartition::new(Arc::clone(&record.topic), record.partition);
            self.handed.insert(record.ticket, Handed { origin, partition, offset: record.offset, decision: None });
            record
        };
        Ok(self.buffered.drain(..count).map(hand_out).collect())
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
        let is_same = |handed: &&mut Handed| {
            (&handed.partition.topic, handed.partition.partition, handed.offset)
                == (&record.topic, record.partition, record.offset)
        };
        let handed = self.handed.get_mut(&record.ticket).filter(is_same);
        handed.ok_or(ClientError::State { reason: "the record does not wait for an acknowledgement" })?.decision =
            Some(decision);
        Ok(())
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
        self.buffered.clear();
        self.member.unsubscribe(now.instant);
        (self.is_leaving, self.is_hungry, self.changed) = (true, false, true);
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

    /// Queues each decision at the session that has acquired the record.
    ///
    /// The decision fails if that session has ended. The broker has released the record then, and in another session
    /// the decision could apply to a later delivery.
    fn queue_decisions(&mut self, implied: Option<Acknowledgement>) {
        let mut orphans = Vec::new();
        for (ticket, handed) in std::mem::take(&mut self.handed) {
            let Some(decision) = handed.decision.or(implied) else {
                self.handed.insert(ticket, handed);
                continue;
            };
            let Handed { origin, partition, offset, .. } = handed;
            let verdict = Verdict::decided(origin.topic_id, partition, offset, decision, self.outcomes.expect());
            match self.sessions.get_mut(&origin.broker).filter(|session| session.number == origin.session) {
                Some(session) => session.queued.push(verdict),
                None => orphans.push(verdict),
            }
        }
        self.settle(orphans, |_| Err(Session::ended()));
    }

    /// Whether the consumer or the application has records for which no acknowledgement is queued.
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
        let own = pauses.chain(self.member.deadlines()).filter(|at| *at > now.instant);
        own.fold(self.cluster.deadline(now.instant), Instant::min)
    }

    fn poll_event(&mut self) -> Option<ShareEvent> {
        self.events.pop_front()
    }
}
