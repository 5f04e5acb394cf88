//! The groups of a run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::try_join_all;
use millrace_client::{Consumer, ConsumerConfig, ConsumerRecord, OffsetReset, TopicPartition};
use millrace_driver::clock::{now_ns, since};
use millrace_driver::error::BenchError;
use millrace_driver::security::secure;
use millrace_driver::stage::Protocol;

use super::file::WorkloadFile;
use super::ledger::{FOREIGN, Group};
use super::shared::{Shared, buffer_bytes};

const POLL: Duration = Duration::from_millis(50);
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// A consumer in a group.
pub(super) struct Member {
    consumer: Consumer,
    group: Group,
    index: usize,
}

/// Connects all members, and waits until each has its share. So the measurement includes no first rebalance.
pub(super) async fn join(
    file: &WorkloadFile,
    protocol: Protocol,
    bootstrap: &str,
    topics: &[String],
) -> Result<Vec<Member>, BenchError> {
    let mut members = Vec::new();
    for index in 0..file.consumers() {
        let number = index / file.members_per_group;
        let group = Group { topic: number / file.groups_per_topic, index: number % file.groups_per_topic };
        let mut config = ConsumerConfig::new(bootstrap);
        config.group_id = Some(format!("{}-group-{}", topics[group.topic], group.index));
        config.offset_reset = OffsetReset::Earliest;
        config.allow_auto_create_topics = false;
        config.prefetch_max_bytes = buffer_bytes(config.prefetch_max_bytes, file.consumers(), file.record_size);
        let consumer = secure(config).connect_with(protocol.into()).await?;
        members.push(Member { consumer, group, index });
    }
    for member in &members {
        member.consumer.subscribe(&[topics[member.group.topic].as_str()])?;
    }
    let is_settled = |group: &[Member]| {
        let shares: Vec<_> = group.iter().map(|member| member.consumer.assignment()).collect();
        is_balanced(&shares, file.partitions_per_topic as usize)
    };
    let begun = now_ns();
    while !members.chunks(file.members_per_group.max(1)).all(is_settled) {
        if since(begun) > JOIN_TIMEOUT {
            let what = "not every member of the groups has its share of the partitions".to_owned();
            return Err(BenchError::Timeout { what, seconds: JOIN_TIMEOUT.as_secs() });
        }
        // The topics are still empty, so these polls take no record.
        try_join_all(members.iter().map(|member| member.consumer.poll(POLL))).await?;
    }
    Ok(members)
}

/// Whether each partition has one owner, and the shares differ by at most one.
pub(super) fn is_balanced(shares: &[Vec<TopicPartition>], partitions: usize) -> bool {
    let fair = partitions / shares.len()..=partitions.div_ceil(shares.len());
    let mut owned = BTreeSet::new();
    shares.iter().all(|share| fair.contains(&share.len()))
        && shares.iter().flatten().all(|partition| owned.insert(partition))
        && owned.len() == partitions
}

impl Member {
    /// Reads until the run is over.
    pub(super) async fn run(self, shared: Arc<Shared>) {
        let mut is_paused = false;
        while !shared.is_over.load(Ordering::Relaxed) {
            // A paused member still polls, to stay in its group. After a race with a rebalance, the next turn retries.
            if shared.is_filling.load(Ordering::Relaxed) {
                is_paused = true;
                let _ignored = self.consumer.pause(&self.consumer.assignment());
            } else if is_paused {
                is_paused = self.consumer.resume(&self.consumer.assignment()).is_err();
            }
            match self.consumer.poll(POLL).await {
                Ok(records) => self.enter(&records, &shared),
                Err(error) => {
                    shared.outcome(self.index).fault(&error.to_string(), 1);
                    if error.is_fatal() {
                        shared.end_at(now_ns());
                        return;
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        // The last commit may fail while the other members leave, and nobody reads from it.
        let _ignored = self.consumer.close_within(shared.plan.timeout).await;
    }

    fn enter(&self, records: &[ConsumerRecord], shared: &Shared) {
        let now = now_ns();
        for record in records {
            let stamp = shared.records.verify(record.key.as_ref(), record.value.as_deref().unwrap_or_default());
            let read = |stamp| shared.ledger.read(self.group, record.partition, record.offset, stamp).map(|()| stamp);
            match stamp.ok_or(FOREIGN).and_then(read) {
                Ok(stamp) => shared.latency(self.index, "end to end", stamp.due, now),
                Err(fault) => shared.outcome(self.index).fault(fault, 1),
            }
        }
    }
}
