//! Derives a partition's Raft settings, and the seed for a replica's random delays.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_raft::{FlushMode, ReplicaInstance, Settings};
use millrace_storage::LogConfig;
use millrace_types::{Random, TopicPartition};

use crate::settings::Replication;

/// Builds a partition's Raft settings from the settings of its topic.
pub(crate) fn settings(log: &LogConfig, replication: Replication, timing: &Settings) -> Settings {
    let flush = flush_mode(log);
    let Replication { min_in_sync, ack_policy, unclean_recovery, lag_max, .. } = replication;
    // A replica gets as much time to go on reading as a consumer does.
    let retention = log.compaction.map_or(0, |config| u64::try_from(config.delete_retention_ms).unwrap_or(0));
    let copy_timeout = timing.copy_timeout.max(Duration::from_millis(retention));
    let marks_losses = timing.marks_losses || marks_losses(log);
    Settings { ack_policy, min_in_sync, flush, unclean_recovery, marks_losses, lag_max, copy_timeout, ..*timing }
}

/// The winner of an unclean election may fail before it has skipped the tokens that are lost (rule C10).
#[mutation(LoseTokensInSecret => false)]
fn marks_losses(log: &LogConfig) -> bool {
    log.is_store()
}

/// With `flush.messages=1`, records are flushed before they are acknowledged. With a higher value they are acknowledged
/// from the page cache.
#[mutation(CommitBeforeFlush => FlushMode::PageCache)]
fn flush_mode(log: &LogConfig) -> FlushMode {
    if log.flush_messages <= 1 { FlushMode::Durable } else { FlushMode::PageCache }
}

/// Derives the seed for a replica's random delays. Every replica of every partition needs an independent sequence,
/// since two candidates with the same delays could split the vote forever.
#[mutation(DrawAlike => u64::from(me.key.broker.0.cast_unsigned()).wrapping_mul(0x9e37_79b9_7f4a_7c15))]
pub(crate) fn seed(partition: TopicPartition, me: ReplicaInstance) -> u64 {
    let (high, low) = partition.topic.0.as_u64_pair();
    let number = u64::from(partition.partition.cast_unsigned());
    let broker = u64::from(me.key.broker.0.cast_unsigned());
    Random::seed(&[high, low, number, broker, me.incarnation])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use millrace_raft::ReplicaKey;
    use millrace_types::{BrokerId, DirectoryId, TopicId};
    use uuid::Uuid;

    use super::*;
    use crate::mutation::{Mutation, assert_noticed};

    /// Draws random numbers with the seeds of several replicas and partitions of one topic. No number may repeat.
    fn no_two_replicas_draw_alike() {
        let draws = |partition: i32, broker: i32| {
            let partition = TopicPartition::new(TopicId(Uuid::from_u128(0x7 << 64 | 0x70)), partition);
            let key = ReplicaKey { broker: BrokerId(broker), directory: DirectoryId::from_u128(1) };
            let mut random = Random::new(seed(partition, ReplicaInstance { key, incarnation: 1 }));
            (0..64).map(|_| random.number()).collect::<Vec<_>>()
        };
        let replicas = (0..3).flat_map(|partition| (1..=9).map(move |broker| (partition, broker)));
        let drawn: BTreeSet<u64> = replicas.flat_map(|(partition, broker)| draws(partition, broker)).collect();
        assert_eq!(drawn.len(), 3 * 9 * 64, "one sequence, begun at different places");
    }

    #[test]
    fn the_delays_of_replicas_have_nothing_in_common() {
        no_two_replicas_draw_alike();
        assert_noticed(
            "the_delays_of_replicas_have_nothing_in_common",
            &[(Mutation::DrawAlike, no_two_replicas_draw_alike)],
        );
    }
}
