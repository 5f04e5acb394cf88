//! The members of one consumer group, and a record of which member owns which partition.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millrace_client::{ClientError, Consumer, ConsumerConfig, RebalanceListener, TopicPartition};
use millrace_driver::clock::now_ns;
use millrace_driver::error::BenchError;
use millrace_driver::security::secure;
use millrace_driver::stage::Stage;
use tokio::task::JoinHandle;

use super::Rebalance;

/// The partitions that the living members of a group believe to own.
#[derive(Debug, Default)]
pub(super) struct Owners {
    by_member: BTreeMap<u32, BTreeSet<i32>>,
    /// The number of times that a member has got or given up partitions.
    pub(super) changes: u64,
    /// The time of the last change.
    pub(super) changed_at: u64,
    /// The number of times that a member got a partition that another member still owned.
    pub(super) overlaps: u64,
    /// The first error that a member's poll has returned.
    pub(super) error: Option<ClientError>,
}

impl Owners {
    /// Whether each of the `partitions` has an owner, and all members have equal shares.
    pub(super) fn is_settled(&self, partitions: usize) -> bool {
        let shares = || self.by_member.values().map(BTreeSet::len);
        shares().sum::<usize>() == partitions
            && shares().max() <= shares().min().map(|least| least + 1)
            && shares().all(|share| share > 0)
    }

    fn change(&mut self, member: u32, partitions: &[TopicPartition], is_assigned: bool) {
        for partition in partitions.iter().map(|partition| partition.partition) {
            let is_owned = self.by_member.values().any(|owned| owned.contains(&partition));
            let Some(owned) = self.by_member.get_mut(&member) else { return };
            if is_assigned {
                owned.insert(partition);
                self.overlaps += u64::from(is_owned);
            } else {
                owned.remove(&partition);
            }
        }
        self.changes += 1;
        self.changed_at = now_ns();
    }
}

fn lock(owners: &Mutex<Owners>) -> MutexGuard<'_, Owners> {
    owners.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reports the changes of one member's assignment.
struct Listener {
    member: u32,
    owners: Arc<Mutex<Owners>>,
}

type Callback<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

impl RebalanceListener for Listener {
    fn assigned<'a>(&'a self, _: &'a Consumer, partitions: &'a [TopicPartition]) -> Callback<'a> {
        Box::pin(async move { lock(&self.owners).change(self.member, partitions, true) })
    }

    fn revoked<'a>(&'a self, _: &'a Consumer, partitions: &'a [TopicPartition]) -> Callback<'a> {
        Box::pin(async move { lock(&self.owners).change(self.member, partitions, false) })
    }

    fn lost<'a>(&'a self, consumer: &'a Consumer, partitions: &'a [TopicPartition]) -> Callback<'a> {
        self.revoked(consumer, partitions)
    }
}

/// A group whose members take part in rebalances, but fetch nothing.
pub(super) struct Group {
    id: String,
    owners: Arc<Mutex<Owners>>,
    /// The living members, oldest first, each with the task that polls it.
    members: VecDeque<(u32, Consumer, JoinHandle<()>)>,
}

impl Group {
    pub(super) fn new(id: String) -> Self {
        Self { id, owners: Arc::default(), members: VecDeque::new() }
    }

    pub(super) fn owners(&self) -> MutexGuard<'_, Owners> {
        lock(&self.owners)
    }

    /// Starts another member. Must be called inside a tokio runtime.
    pub(super) fn add_member(&mut self, options: &Rebalance, stage: &Stage) -> Result<(), BenchError> {
        let mut config = ConsumerConfig::new(&stage.bootstrap);
        config.group_id = Some(self.id.clone());
        config.auto_commit = false;
        config.session_timeout = options.session_timeout;
        config.heartbeat_interval = options.heartbeat;
        let consumer = secure(config).connect_lazy_with(options.protocol.into())?;
        let partitions: Vec<_> = (0..stage.partitions).map(|at| TopicPartition::new(&*stage.topic, at)).collect();
        consumer.hold(&partitions);
        let member = self.members.back().map_or(0, |(last, ..)| last + 1);
        self.owners().by_member.insert(member, BTreeSet::new());
        consumer.subscribe_with(&[&stage.topic], Arc::new(Listener { member, owners: Arc::clone(&self.owners) }))?;
        let polled = consumer.clone();
        let owners = Arc::clone(&self.owners);
        let task = tokio::spawn(async move {
            loop {
                if let Err(error) = polled.poll(Duration::from_secs(10)).await {
                    lock(&owners).error.get_or_insert(error);
                    return;
                }
            }
        });
        self.members.push_back((member, consumer, task));
        Ok(())
    }

    /// Ends the oldest member as a crash would: its connections close, and it does not leave the group.
    pub(super) fn kill_member(&mut self) {
        if let Some((member, _, task)) = self.members.pop_front() {
            task.abort();
            self.owners().by_member.remove(&member);
        }
    }

    /// Lets all members leave the group.
    pub(super) async fn close(self) {
        let mut closing = tokio::task::JoinSet::new();
        for (_, consumer, task) in self.members {
            task.abort();
            closing.spawn(consumer.close());
        }
        closing.join_all().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_settled_with_equal_shares_and_a_second_owner_is_counted() {
        let mut owners =
            Owners { by_member: [0, 1].map(|member| (member, BTreeSet::new())).into(), ..Owners::default() };
        let all = [0, 1, 2, 3].map(|partition| TopicPartition::new("t", partition));
        owners.change(0, &all, true);
        assert!(!owners.is_settled(4));
        owners.change(1, &all[2..], true);
        owners.change(0, &all[2..], false);
        assert!(owners.is_settled(4));
        assert_eq!(owners.overlaps, 2);
    }
}
