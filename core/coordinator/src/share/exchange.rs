//! Answers the calls of partition leaders: applies acknowledgements, acquires records, and waits for released ones.
//!
//! A fetch has these steps:
//!
//! 1. The leader reads from the group's last known position, and lists the batches with records for the group: the
//!    *offer*. It leaves out markers, compacted offsets and, under `read_committed`, aborted batches. Kafka's client
//!    would stall on a response that had only such offsets. At a corrupt batch the leader answers
//!    `KAFKA_STORAGE_ERROR`, until a repair or until the group's offset is moved.
//! 2. One routed call carries the member's acknowledgements and the offers of all partitions to the group's
//!    coordinator.
//! 3. The coordinator applies the acknowledgements, and locks the lowest free offered records. It stops at the end of
//!    the batch in which it reaches `max_records`, or exactly at `max_records` in the mode `record_limit` (KIP-1206).
//! 4. The leader sends the batches with the locked records. If other members have meanwhile taken the offered records,
//!    it repeats step 1 from the group's new position. That is rare, since an offer has four times `max_records`.
//! 5. If there are no records to deliver, the leader waits for a high watermark to move. It also leaves a call waiting
//!    at the coordinator, which answers when records become free again.

use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, ErrorCode, TopicPartition};

use super::acquire::FetchLimit;
use super::delivery::{Delivery, Lock, Response};
use super::leader::Leader;
use super::locks::Custody;
use super::queue::Rules;
use super::{Env, GroupDeadline, ShareContext, ShareGroup, ShareGroups, Wait};
use crate::request::share::{PartitionExchange, ShareCall, ShareOrigin};
use crate::response::GroupResponse;
use crate::response::share::{PartitionExchanged, ShareAnswer, ShareResponse};
use crate::state::SharePosition;

/// The longest time for which a call waits. It is below the timeout of calls between brokers.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The most calls that wait in one group.
const MAX_WAITS: usize = 10_000;

impl ShareGroups {
    /// Handles a leader's call. The reply to a wait may be part of a later outcome.
    pub(crate) fn call(&mut self, token: u64, id: &str, call: ShareCall, env: &mut Env<'_>) {
        if let ShareCall::HoldDeadLetters(topic) = &call
            && !self.dead_letter_writer.hold(*topic, env.now.instant)
        {
            return env.out.reply(token, GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable));
        }
        let handled = self.with_group(id, env, |group, work| match call {
            ShareCall::Exchange { member, origin, max_records, is_exact, closes, partitions } => {
                let until = work.env.now.instant.after(work.settings.lock_duration);
                let response = origin.map(|origin| Response { connection: origin.connection, number: origin.response });
                let demand = FetchLimit {
                    lock: Lock { owner: member, until, response, custody: Custody::new(work.env.now.instant) },
                    wanted: i64::from(max_records),
                    is_exact,
                    has_records: false,
                    holds_suspects: false,
                    delivery_limit: work.settings.delivery_limit,
                    granted: 0,
                    turn: None,
                    wait_exponent: 0,
                };
                let answer = group.exchange(&partitions, origin, closes, demand, work);
                work.env.out.reply(token, GroupResponse::Share(ShareResponse::Call(answer)));
            }
            ShareCall::Wait { member, broker, timeout, seen } => {
                group.wait((member, broker), Wait { token, seen }, timeout, work);
            }
            ShareCall::CountJobs | ShareCall::HoldDeadLetters(_) => group.count_jobs(token, work),
            ShareCall::Purge { ends, epochs } => group.purge(token, &ends, &epochs, work),
            ShareCall::Lease(call) => group.lease(token, &call, work),
            ShareCall::RetryNow => group.retry_now(token, work),
        });
        if handled.is_none() {
            env.out.reply(token, GroupResponse::Failed(ErrorCode::GroupIdNotFound));
        }
    }

    /// Handles the deadlines that have passed.
    pub(crate) fn on_timer(&mut self, env: &mut Env<'_>) {
        let now = env.now.instant;
        while let Some((id, due)) = self.timers.pop(now) {
            if let GroupDeadline::DeadLetters(partition) = due {
                self.dead_letter_writer.resume((id, partition));
                continue;
            }
            self.with_group(&id, env, |group, work| match due {
                GroupDeadline::Session(member) => group.expire_member(&member, work),
                GroupDeadline::DeadLetters(_) => {}
                GroupDeadline::Records(partition) => {
                    group.reclaim_buffers(partition, work);
                    if work.settings.is_queue
                        && let Some(delivery) = group.partitions.get_mut(&partition)
                    {
                        delivery.prolong(&work.rules(), |member| group.members.get(member)?.last_beat);
                    }
                    group.release(partition, work, |lock, _| lock.until <= now);
                    group.set_timer(partition, work);
                }
                GroupDeadline::Wait(member, broker) => group.end_wait((member, broker), work),
            });
        }
    }
}

/// Whether the `held` records never reached their member, because the answer of an earlier call was lost (share groups
/// D11). They would stay locked for nothing, and lose one of their deliveries.
#[mutation(CountLostDelivery => false)]
fn was_never_sent(held: &Lock, caller: &Lock) -> bool {
    held.owner == caller.owner && held.response.is_some() && held.response == caller.response
}

/// Whether the `held` records are released when the session of `caller` ends (share groups D12). A broker can notice
/// the end of a connection long after the member has opened another one, and has acquired records over it.
#[mutation(CloseReleasesAllLocks => held.owner == caller.owner)]
fn ends_with_session(held: &Lock, caller: &Lock) -> bool {
    let both = held.response.zip(caller.response);
    held.owner == caller.owner && both.is_none_or(|(held, closed)| held.connection == closed.connection)
}

impl Delivery {
    /// Acquires records for a member, and notes them and the next position in `result`.
    fn serve(
        &mut self,
        request: &PartitionExchange,
        demand: &mut FetchLimit,
        result: &mut PartitionExchanged,
        rules: &Rules,
    ) {
        self.advance(rules);
        let yields = demand.turn.is_some_and(|turn| turn != request.partition);
        if let Some(offer) = &request.offer {
            let reserved = if yields { std::mem::take(&mut demand.wanted) } else { 0 };
            result.acquired = self.acquire(offer, request.log_start, demand, rules);
            demand.wanted += reserved;
        }
        // The leader would offer the free jobs again at once.
        let is_refused =
            demand.wait_exponent > 0 && (yields || demand.granted == 0) && self.first_available().is_some();
        let withholds = is_refused || self.withholds(demand);
        result.position = if withholds { SharePosition::Withheld } else { self.position(rules) };
    }
}

impl ShareGroup {
    /// Applies the acknowledgements of all partitions, then releases or acquires records.
    ///
    /// Only workers acquire records. An unused group therefore stays at the offsets that an administrator gives it.
    fn exchange(
        &mut self,
        requests: &[PartitionExchange],
        origin: Option<ShareOrigin>,
        closes: bool,
        mut demand: FetchLimit,
        work: &mut ShareContext<'_, '_>,
    ) -> ShareAnswer {
        let lock = demand.lock.clone();
        let limit = demand.delivery_limit;
        let is_member = self.is_worker(&lock.owner, work.settings.is_queue);
        let is_queue = work.settings.is_queue;
        let now = work.env.now.instant;
        let is_paced = is_queue && demand.wanted > 0;
        let is_cut = origin.is_some_and(|origin| origin.is_cut);
        if is_queue {
            self.measure(&lock.owner, requests, &work.rules());
        }
        if is_queue && closes {
            self.note_end(|held| ends_with_session(held, &lock));
        }
        let settle = |request| self.settle(request, &demand, origin, closes && !is_cut, work);
        let settled: Vec<_> = requests.iter().map(settle).collect();
        if is_paced {
            self.ration(&mut demand, &work.rules());
        }
        // A caller without an origin does not know the position `Withheld`.
        let mut named = requests.iter().filter_map(|request| self.partitions.get(&request.partition));
        demand.holds_suspects = origin.is_some()
            && (is_queue || named.any(|delivery| delivery.has_last_delivery(limit)))
            && self.partitions.values().any(|delivery| delivery.has_given_suspects(&lock.owner, limit));
        let mut results = Vec::with_capacity(requests.len());
        for (request, (acknowledged, stop)) in requests.iter().zip(settled) {
            let position = stop.unwrap_or(SharePosition::Blocked);
            let mut result = PartitionExchanged { acknowledged, acquired: Vec::new(), position, plan: None };
            match self.partitions.get_mut(&request.partition) {
                Some(delivery) if closes && stop != Some(SharePosition::Fenced) => {
                    let rules = delivery.configure(work.rules());
                    let ends = |held: &Lock| ends_with_session(held, &lock);
                    match is_cut {
                        true if rules.awaits_lost_workers() => {}
                        true if is_queue && is_member => delivery.note_cut(&rules, ends),
                        _ => delivery.release(&rules, ends),
                    }
                }
                Some(delivery) if is_member && stop.is_none() => {
                    let rules = delivery.configure(work.rules());
                    if demand.granted > 0 {
                        delivery.queue.portion = demand.granted.max(self.members.len() as i64);
                    }
                    delivery.serve(request, &mut demand, &mut result, &rules);
                    let has_plan = is_queue
                        || delivery.queue.parked.first().is_some()
                        || rules.settings.is_ordered
                        || !rules.settings.backoff.is_zero()
                        || delivery.queue.delayed.len() > 0
                        || work.env.catalog.is_scheduled(request.partition.topic);
                    result.plan = has_plan.then(|| delivery.plan(&lock.owner, demand.wait_exponent, &rules));
                }
                _ => {}
            }
            self.store(request.partition, work);
            results.push(result);
        }
        if is_paced {
            self.take_turns(&demand, requests, &results, now);
        }
        ShareAnswer(results)
    }

    /// Applies the acknowledgements of one partition, and follows its leader. Returns their result, and the position if
    /// the caller may deliver nothing. A member that `quits` ends its session itself.
    fn settle(
        &mut self,
        request: &PartitionExchange,
        demand: &FetchLimit,
        origin: Option<ShareOrigin>,
        quits: bool,
        work: &mut ShareContext<'_, '_>,
    ) -> (ErrorCode, Option<SharePosition>) {
        let lock = &demand.lock;
        let partition = request.partition;
        let has_acks = !request.acknowledgements.is_empty();
        if request.is_relayed() {
            let error = self.partitions.get_mut(&partition).zip(origin).map(|(delivery, origin)| {
                let rules = delivery.configure(work.rules());
                delivery.relay(request, lock, origin, &rules)
            });
            return (error.unwrap_or(ErrorCode::NotLeaderOrFollower), Some(SharePosition::Fenced));
        }
        let mut position = SharePosition::Blocked;
        let mut error = ErrorCode::None;
        if self.is_worker(&lock.owner, work.settings.is_queue) && !self.partitions.contains_key(&partition) {
            let catalog = work.env.catalog;
            let may_begin = catalog.topic_name(partition.topic).is_some_and(|name| !catalog.awaits_offsets(&name));
            match if self.was_added(partition) { Some(request.log_start.max(0)) } else { request.initial } {
                None => position = SharePosition::Unset,
                Some(initial) if may_begin => {
                    self.begin_partition(partition, initial, Leader::default(), work);
                }
                Some(_) => {}
            }
        }
        let Some(delivery) = self.partitions.get_mut(&partition) else {
            return (if has_acks { ErrorCode::InvalidRecordState } else { error }, Some(position));
        };
        let rules = delivery.configure(work.rules());
        let is_outdated = origin.is_some() && delivery.leader.has_replaced(request.leader_epoch);
        let holder = if is_outdated { None } else { Some(lock) };
        // Each process numbers its connections anew.
        let is_same_process = origin.map(|origin| origin.process) == delivery.leader.process;
        let sender = if is_same_process { holder } else { None };
        delivery.take_back(|held| sender.is_some_and(|caller| was_never_sent(held, caller)), |_| None);
        if quits && rules.settings.is_queue && sender.is_some() {
            delivery.spare(lock, &request.acknowledgements, &rules);
        }
        if request.renews() && !work.settings.may_renew {
            error = ErrorCode::InvalidRecordState;
        } else if has_acks {
            let is_repeat = origin.is_some_and(|origin| origin.is_repeat);
            error = delivery.acknowledge(holder, is_repeat, &request.acknowledgements, &rules);
        }
        if holder.is_none() && error != ErrorCode::None {
            error = ErrorCode::NotLeaderOrFollower;
        }
        let stop = delivery.follow(request, origin.map(|origin| origin.process), &rules).err();
        if rules.settings.is_queue && demand.wanted > 0 && stop.is_none() {
            delivery.note_fetch(lock, &rules);
        }
        (error, stop)
    }

    /// Releases the records of `partition` whose lock `is_over`.
    pub(super) fn release(
        &mut self,
        partition: TopicPartition,
        work: &mut ShareContext<'_, '_>,
        is_over: impl Fn(&Lock, &Rules) -> bool,
    ) {
        if let Some(delivery) = self.partitions.get_mut(&partition) {
            let rules = delivery.configure(work.rules());
            delivery.release(&rules, |lock| is_over(lock, &rules));
            self.store(partition, work);
        }
    }

    fn position(&self, partition: &TopicPartition, work: &ShareContext<'_, '_>) -> SharePosition {
        self.partitions.get(partition).map_or(SharePosition::Unset, |delivery| delivery.position(&work.rules()))
    }

    fn wait(&mut self, key: (Arc<str>, BrokerId), wait: Wait, timeout: Duration, work: &mut ShareContext<'_, '_>) {
        // The member may fetch on two connections. A leader pauses after a failed wait, but repeats a successful one at
        // once. With a success, the two fetches would end each other's waits in a busy loop.
        self.answer_wait(key.clone(), GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable), work);
        if self.waits.len() >= MAX_WAITS {
            return work.env.out.reply(wait.token, GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable));
        }
        let is_over = self.is_worker(&key.0, work.settings.is_queue)
            && wait.seen.iter().any(|(partition, seen)| has_changes(*seen, self.position(partition, work)));
        self.waits.insert(key.clone(), wait);
        if is_over {
            return self.end_wait(key, work);
        }
        let until = work.env.now.instant.after(timeout.min(MAX_WAIT));
        work.timers.set((self.id.clone(), GroupDeadline::Wait(key.0, key.1)), until);
    }

    pub(super) fn end_wait(&mut self, key: (Arc<str>, BrokerId), work: &mut ShareContext<'_, '_>) {
        self.answer_wait(key, GroupResponse::Share(ShareResponse::Call(ShareAnswer::default())), work);
    }

    fn answer_wait(&mut self, key: (Arc<str>, BrokerId), response: GroupResponse, work: &mut ShareContext<'_, '_>) {
        if let Some(wait) = self.waits.remove(&key) {
            work.timers.cancel(&(self.id.clone(), GroupDeadline::Wait(key.0, key.1)));
            work.env.out.reply(wait.token, response);
        }
    }

    /// Ends the waits of the members that can now get records from `partition`.
    pub(super) fn wake(&mut self, partition: TopicPartition, work: &mut ShareContext<'_, '_>) {
        let position = self.position(&partition, work);
        let is_over = |((member, _), wait): &(&(Arc<str>, BrokerId), &Wait)| {
            wait.seen.get(&partition).is_some_and(|seen| has_changes(*seen, position))
                && self.is_worker(member, work.settings.is_queue)
        };
        for key in self.waits.iter().filter(is_over).map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.end_wait(key, work);
        }
    }
}

/// Whether a leader that has `seen` one position must hear of the `current` one. A higher offset is no news, because
/// the leader watches the end of its log itself.
fn has_changes(seen: SharePosition, current: SharePosition) -> bool {
    match (seen, current) {
        (SharePosition::At(seen), SharePosition::At(current)) => current < seen,
        (_, current) => matches!(current, SharePosition::At(_)),
    }
}
