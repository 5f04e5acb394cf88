//! The state of a store's client, the methods that the application calls, and the step that drives it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_protocol::conditional::Query;
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now, Offset};
use uuid::Uuid;

use super::call::{Call, Operation, WriteUncertainty};
use super::{CallId, Grant, LockConfig, Reply, StoreConfig, StoreEvent, Write, only_partition};
use crate::core::cluster::{Lane, RefusalScope};
use crate::core::{Cluster, Machine, Random};
use crate::error::{ClientError, Result};
use crate::model::TopicPartition;
use crate::record::ProducerStamp;

/// The most pending calls. Renewals and releases may double this number.
const MAX_CALLS: usize = 1024;
/// The most requests in flight on the data lane.
const MAX_IN_FLIGHT: usize = 64;
/// A topic counts as missing after so many Metadata responses. One broker may learn of a new topic late.
const METADATA_ATTEMPTS: u64 = 3;

/// The state machine of a store's client. Each call ends with one [`StoreEvent`]. Concurrent calls have no order.
#[derive(Debug)]
pub struct StoreCore {
    pub(super) cluster: Cluster,
    /// The partition index is valid once `topic_id` is set.
    pub(crate) store: TopicPartition,
    named_partition: Option<i32>,
    /// The topic's first known id. Revisions and tokens mean nothing in a later topic of the same name.
    pub(crate) topic_id: Option<Uuid>,
    /// Whether calls wait for a topic that has not been seen yet.
    pub(crate) awaits_topic: bool,
    pub(super) calls: BTreeMap<CallId, Call>,
    next_call: u64,
    /// The producer ids that no call uses. A call asks for a new one only if there is none.
    pub(super) stamps: Vec<ProducerStamp>,
    /// All offsets below this one are known to be committed.
    pub(super) committed: Offset,
    events: VecDeque<StoreEvent>,
}

impl StoreCore {
    /// Creates a client. Its first call should be a read: a broker without reads by key would ignore conditions.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: StoreConfig, random: Random) -> Result<Self> {
        config.client.validate()?;
        let store = TopicPartition::new(config.topic, 0);
        let mut cluster = Cluster::new(config.client, random, MAX_IN_FLIGHT, false);
        cluster.metadata.keep_idle = true;
        cluster.metadata.want(Instant::ZERO, &store.topic);
        Ok(Self {
            cluster,
            store,
            named_partition: config.partition,
            topic_id: None,
            awaits_topic: true,
            calls: BTreeMap::new(),
            next_call: 0,
            stamps: Vec::new(),
            committed: 0,
            events: VecDeque::new(),
        })
    }

    /// Begins a linearizable read.
    ///
    /// # Errors
    /// The client is closed, or has 1,024 pending calls.
    pub fn read(&mut self, now: Now, query: Query) -> Result<CallId> {
        self.begin(now.instant, Operation::Read(query))
    }

    /// Begins to write all of `writes`, or none.
    ///
    /// # Errors
    /// The errors of [`Self::read`].
    pub fn write(&mut self, now: Now, writes: &[Write]) -> Result<CallId> {
        self.begin(now.instant, Operation::Write(writes.to_vec()))
    }

    /// Begins to acquire a lock. If it still has a holder after `timeout`, the call ends with a failed condition.
    /// `api_timeout` begins anew with each response of the leader.
    ///
    /// # Errors
    /// The errors of [`Self::read`], or `lock` is invalid.
    pub fn acquire(&mut self, now: Now, lock: LockConfig, timeout: Duration) -> Result<CallId> {
        self.begin(now.instant, Operation::Acquire(lock.checked()?, now.instant.after(timeout)))
    }

    /// Begins to renew a lock. A failed condition means that it is lost.
    ///
    /// # Errors
    /// The client is closed, or has 2,048 pending calls.
    pub fn renew(&mut self, now: Now, grant: &Grant) -> Result<CallId> {
        self.begin(now.instant, Operation::Renew(grant.clone()))
    }

    /// Begins to release a lock. The holder must have stopped its work.
    ///
    /// # Errors
    /// The errors of [`Self::renew`].
    pub fn release(&mut self, now: Now, grant: &Grant) -> Result<CallId> {
        self.begin(now.instant, Operation::Release(grant.clone()))
    }

    /// Ends a call without an event. An attempt in flight may still be written. If it acquires a lock, the client
    /// releases that lock.
    pub fn cancel(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        call.is_cancelled = true;
        if call.attempt.is_none() {
            self.finish(id, Err(ClientError::Closed));
        }
    }

    /// Fails all calls and closes the connections. Locks stay until their leases end.
    pub fn close(&mut self, now: Now) {
        self.cluster.stop(now.instant);
        self.fail_where(&ClientError::Closed, |_| true);
    }

    fn begin(&mut self, now: Instant, operation: Operation) -> Result<CallId> {
        if self.cluster.is_stopped() {
            return Err(ClientError::Closed);
        }
        if self.calls.len() >= if operation.is_urgent() { 2 * MAX_CALLS } else { MAX_CALLS } {
            return Err(ClientError::State { reason: "the store's client has too many pending calls" });
        }
        self.next_call += 1;
        self.calls.insert(CallId(self.next_call), Call::new(operation, now.after(self.cluster.config.api_timeout)));
        Ok(CallId(self.next_call))
    }

    pub(super) fn finish(&mut self, id: CallId, result: Result<Reply>) {
        let Some(mut call) = self.calls.remove(&id) else { return };
        if call.attempt.is_some() {
            call.suspect(WriteUncertainty::UnderWay);
        }
        self.stamps.extend(call.next_stamp(result.is_ok()));
        let result = result.map_err(|error| match error.on_topic(&self.store.topic) {
            error if call.doubt == WriteUncertainty::None || error.fails_for_good(self.committed) => error,
            error => ClientError::NotDelivered { cause: Box::new(error), possibly_written: true },
        });
        if !call.is_cancelled {
            self.events.push_back(StoreEvent { call: id, result });
        }
    }

    pub(super) fn select(&self, is_meant: impl Fn(&Call) -> bool) -> Vec<CallId> {
        self.calls.iter().filter(|(_, call)| is_meant(call)).map(|(id, _)| *id).collect()
    }

    fn fail_where(&mut self, error: &ClientError, is_meant: impl Fn(&Call) -> bool) {
        self.select(is_meant).into_iter().for_each(|id| self.finish(id, Err(error.clone())));
    }

    pub(crate) fn leader(&self) -> Option<(i32, LeaderEpoch)> {
        self.topic_id.and_then(|_| self.cluster.metadata.leader(&self.store.topic, self.store.partition))
    }

    fn topic_error(&self) -> Option<ClientError> {
        let name = &self.store.topic;
        let code = self.cluster.metadata.topics.get(&self.store.topic)?.error;
        (code != ErrorCode::None).then(|| ClientError::about("Metadata", code, "topic", name))
    }

    /// Finds the store in the metadata. Fails if it is pointless to wait for its leader.
    fn locate(&mut self) -> Result<()> {
        let leader = self.leader().map(|(broker, _)| RefusalScope::Broker(broker));
        let mut refusals = self.cluster.take_refusals().into_iter();
        if let Some((_, error)) =
            refusals.find(|(refuser, _)| *refuser == RefusalScope::All || Some(*refuser) == leader)
        {
            return Err(error);
        }
        let Some(topic) = self.cluster.metadata.topic(&self.store.topic) else {
            let gives_up =
                !self.awaits_topic && self.topic_id.is_none() && self.cluster.metadata.version >= METADATA_ATTEMPTS;
            let is_missing = |error: &ClientError| gives_up && error.code() == Some(ErrorCode::UnknownTopicOrPartition);
            return self.topic_error().filter(|error| !error.is_retriable() || is_missing(error)).map_or(Ok(()), Err);
        };
        if self.topic_id.is_none() {
            self.store.partition = only_partition(&self.store.topic, self.named_partition, topic.partitions.len())?;
        }
        if *self.topic_id.get_or_insert(topic.id) == topic.id { Ok(()) } else { Err(ClientError::KV_STORE_REPLACED) }
    }

    /// The time to close the connection of an attempt at a former leader. One that is alive responds before then.
    fn overdue_at(&self, call: &Call, leader: Option<(i32, LeaderEpoch)>) -> Instant {
        let has_other_leader = leader.is_some_and(|(broker, _)| broker != call.leader.0);
        if !has_other_leader {
            return Instant::NEVER;
        }
        call.attempt.map_or(Instant::NEVER, |attempt| attempt.sent.after(self.cluster.config.silence_timeout))
    }

    fn expire(&mut self, now: Instant) {
        let leader = self.leader();
        for id in self.select(|call| call.deadline.min(self.overdue_at(call, leader)) <= now) {
            let Some(call) = self.calls.get(&id) else { continue };
            let is_overdue = self.overdue_at(call, leader) <= now;
            if let Some(attempt) = call.attempt.filter(|attempt| is_overdue || attempt.lane != Lane::Data) {
                self.cluster.hang_up(now, call.leader.0, attempt.lane);
            }
            if call.deadline <= now {
                let cause = self.cluster.problem().or_else(|| self.topic_error());
                let cause = cause.or_else(|| self.cluster.leader_error(&self.store.topic, self.store.partition));
                let error = ClientError::timeout(call.operation.name(), cause.or_else(|| call.last_error.clone()));
                self.finish(id, Err(error));
            }
        }
    }

    fn step(&mut self, now: Now) {
        self.cluster.advance(now.instant);
        while let Some(answer) = self.cluster.poll_answer() {
            self.answered(now.instant, answer);
        }
        self.cluster.metadata.moved.clear();
        let located = self.locate();
        self.expire(now.instant);
        if self.calls.values().all(|call| call.attempt.is_some()) {
            return;
        }
        let leader = self.leader();
        let lacks_leader = leader.is_none_or(|(broker, _)| self.cluster.is_broker_out_of_reach(now.instant, broker));
        if lacks_leader && self.cluster.metadata.asking.is_none() {
            self.cluster.metadata.look_again();
        }
        match (located, leader) {
            (Err(error), _) => self.fail_where(&error, |call| call.attempt.is_none()),
            (Ok(()), Some(leader)) => self.send_due(now, leader),
            (Ok(()), None) => {}
        }
    }
}

impl Machine for StoreCore {
    type Event = StoreEvent;

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn advance(&mut self, now: Now) {
        // A request can fail without an event of the host. Its call then ends, or backs off.
        loop {
            self.step(now);
            self.cluster.advance(now.instant);
            if !self.cluster.has_answers() {
                return;
            }
        }
    }

    fn deadline(&self, now: Now) -> Instant {
        let leader = self.leader();
        let times = self.calls.values().map(|call| {
            // A call whose backoff is over waits for a connection or for metadata, and their arrival causes a step.
            let retry = if call.retry_at > now.instant { call.retry_at } else { Instant::NEVER };
            call.deadline.min(retry).min(self.overdue_at(call, leader))
        });
        times.fold(self.cluster.deadline(now.instant), Instant::min)
    }

    fn poll_event(&mut self) -> Option<StoreEvent> {
        self.events.pop_front()
    }
}
