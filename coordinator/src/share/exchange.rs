//! Answers the calls of partition leaders: applies acknowledgements, acquires records, and waits for released ones.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{BrokerId, ErrorCode, TopicPartition};

use super::delivery::Lock;
use super::{Due, Env, ShareGroup, ShareGroups, Wait, Work};
use crate::request::share::{PartitionExchange, ShareCall};
use crate::response::GroupResponse;
use crate::response::share::{PartitionExchanged, ShareAnswer, ShareResponse};
use crate::state::SharePosition;

/// The longest time for which a call waits. It is below the timeout of calls between brokers.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The most calls that wait in one group.
const MAX_WAITS: usize = 10_000;

/// The limit of a partition's records in flight while the shard's records are at their size limit.
const LOCKS_WITHOUT_ROOM: i64 = 100;

impl ShareGroups {
    /// Handles a leader's call. The reply to a wait may be part of a later outcome.
    pub(crate) fn call(&mut self, token: u64, id: &str, call: ShareCall, env: &mut Env<'_>) {
        let handled = self.with_group(id, env, |group, work| match call {
            ShareCall::Exchange { member, max_records, closes, partitions } => {
                let lock = Lock { owner: member, until: work.env.now.instant.after(work.settings.lock_duration) };
                let mut wanted = i64::from(max_records);
                let results = partitions.iter().map(|one| group.exchange(one, (&lock, closes), &mut wanted, work));
                let answer = ShareAnswer(results.collect());
                work.env.out.reply(token, GroupResponse::Share(ShareResponse::Call(answer)));
            }
            ShareCall::Wait { member, broker, timeout, seen } => {
                group.wait((member, broker), Wait { token, seen }, timeout, work);
            }
        });
        if handled.is_none() {
            env.out.reply(token, GroupResponse::Failed(ErrorCode::GroupIdNotFound));
        }
    }

    /// Handles the deadlines that have passed.
    pub(crate) fn on_timer(&mut self, env: &mut Env<'_>) {
        let now = env.now.instant;
        while let Some((id, due)) = self.timers.pop(now) {
            self.with_group(&id, env, |group, work| match due {
                Due::Session(member) => group.expire_member(&member, work),
                Due::Locks(partition) => {
                    group.release(partition, work, |lock| lock.until <= now);
                    group.set_lock_timer(partition, work);
                }
                Due::Wait(member, broker) => group.end_wait((member, broker), work),
            });
        }
    }
}

impl Work<'_, '_> {
    /// The most records of one partition that may be in flight.
    fn max_locks(&self) -> i64 {
        let has_room = self.usage.bytes < self.env.config.max_live_bytes;
        if has_room { self.settings.max_locks } else { self.settings.max_locks.min(LOCKS_WITHOUT_ROOM) }
    }
}

impl ShareGroup {
    /// Applies the acknowledgements of one partition, then releases or acquires records for the owner of `lock`.
    ///
    /// Only members acquire records. An empty group therefore stays at the offsets that an administrator gives it.
    fn exchange(
        &mut self,
        request: &PartitionExchange,
        (lock, closes): (&Lock, bool),
        wanted: &mut i64,
        work: &mut Work<'_, '_>,
    ) -> PartitionExchanged {
        let (partition, is_member) = (request.partition, self.members.contains_key(&lock.owner));
        let has_verdicts = !request.acknowledgements.is_empty();
        let mut result = PartitionExchanged {
            acknowledged: if has_verdicts { ErrorCode::InvalidRecordState } else { ErrorCode::None },
            acquired: Vec::new(),
            position: SharePosition::Blocked,
        };
        if is_member && !self.partitions.contains_key(&partition) {
            match request.initial {
                None => result.position = SharePosition::Unset,
                Some(initial) if work.env.catalog.topic_name(partition.topic).is_some() => {
                    self.begin_partition(partition, initial, work);
                }
                Some(_) => {}
            }
        }
        let Some(delivery) = self.partitions.get_mut(&partition) else { return result };
        let (limit, max_locks) = (work.settings.delivery_limit, work.max_locks());
        if has_verdicts {
            result.acknowledged = delivery.acknowledge(&lock.owner, &request.acknowledgements, limit);
        }
        delivery.follow(request.leader_epoch, request.log_start);
        if closes {
            delivery.release(limit, |held| held.owner == lock.owner);
        } else if is_member {
            if let Some(offer) = &request.offer {
                result.acquired = delivery.acquire(offer, lock, wanted, max_locks);
            }
            result.position = delivery.position(max_locks);
        }
        self.store(partition, work);
        result
    }

    /// Releases the records of `partition` whose lock `is_over`.
    pub(super) fn release(
        &mut self,
        partition: TopicPartition,
        work: &mut Work<'_, '_>,
        is_over: impl Fn(&Lock) -> bool,
    ) {
        if let Some(delivery) = self.partitions.get_mut(&partition) {
            delivery.release(work.settings.delivery_limit, is_over);
            self.store(partition, work);
        }
    }

    fn position(&self, partition: &TopicPartition, work: &Work<'_, '_>) -> SharePosition {
        self.partitions.get(partition).map_or(SharePosition::Unset, |delivery| delivery.position(work.max_locks()))
    }

    fn wait(&mut self, key: (Arc<str>, BrokerId), wait: Wait, timeout: Duration, work: &mut Work<'_, '_>) {
        // The member may fetch on two connections. A leader pauses after a failed wait, but repeats a successful one at
        // once. With a success, the two fetches would end each other's waits in a busy loop.
        self.answer_wait(key.clone(), GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable), work);
        if self.waits.len() >= MAX_WAITS {
            return work.env.out.reply(wait.token, GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable));
        }
        let is_over = self.members.contains_key(&key.0)
            && wait.seen.iter().any(|(partition, seen)| has_news(*seen, self.position(partition, work)));
        self.waits.insert(key.clone(), wait);
        if is_over {
            return self.end_wait(key, work);
        }
        let until = work.env.now.instant.after(timeout.min(MAX_WAIT));
        work.timers.set((self.id.clone(), Due::Wait(key.0, key.1)), until);
    }

    pub(super) fn end_wait(&mut self, key: (Arc<str>, BrokerId), work: &mut Work<'_, '_>) {
        self.answer_wait(key, GroupResponse::Share(ShareResponse::Call(ShareAnswer::default())), work);
    }

    fn answer_wait(&mut self, key: (Arc<str>, BrokerId), response: GroupResponse, work: &mut Work<'_, '_>) {
        if let Some(wait) = self.waits.remove(&key) {
            work.timers.cancel(&(self.id.clone(), Due::Wait(key.0, key.1)));
            work.env.out.reply(wait.token, response);
        }
    }

    /// Ends the waits of the members that can now get records from `partition`.
    pub(super) fn wake(&mut self, partition: TopicPartition, work: &mut Work<'_, '_>) {
        let position = self.position(&partition, work);
        let is_over = |((member, _), wait): &(&(Arc<str>, BrokerId), &Wait)| {
            wait.seen.get(&partition).is_some_and(|seen| has_news(*seen, position)) && self.members.contains_key(member)
        };
        for key in self.waits.iter().filter(is_over).map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.end_wait(key, work);
        }
    }
}

/// Whether a leader that has `seen` one position must hear of the `current` one. A higher offset is no news, because
/// the leader watches the end of its log itself.
fn has_news(seen: SharePosition, current: SharePosition) -> bool {
    match (seen, current) {
        (SharePosition::At(seen), SharePosition::At(current)) => current < seen,
        (_, current) => matches!(current, SharePosition::At(_)),
    }
}
