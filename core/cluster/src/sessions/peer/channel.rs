//! Maps partitions to the connections of a session.

use millrace_mutation::mutation;
use millrace_raft::Message;
use millrace_types::TopicPartition;

use super::queue::is_response;
use crate::sessions::codec::PeerMessage;

/// The maximum number of channels (connections to one peer) that carry the records of partitions.
pub const MAX_CHANNELS: u8 = 64;
/// The number of the control connection. The session is up while this connection is open. It carries no records, so
/// votes never wait behind them.
pub(crate) const CONTROL: u8 = 0;

/// Returns the number of the channel that carries a partition's records: `1 + hash % channels`.
///
/// The hash is 64-bit FNV-1a over the topic id and the big-endian partition number. It must be the same on both
/// brokers, in every release.
#[must_use]
pub fn channel_of(partition: TopicPartition, channels: u8) -> u8 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    let number = partition.partition.to_be_bytes();
    let bytes = partition.topic.0.as_bytes().iter().chain(&number);
    let hash = bytes.fold(BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME));
    u8::try_from(1 + hash % u64::from(channels.max(1))).unwrap_or(MAX_CHANNELS)
}

/// Returns the channel for `message` in a session with `channels` channels of records. `catch_up` marks a response to a
/// follower that is far behind.
pub(crate) fn channel_for(message: &PeerMessage, catch_up: bool, channels: u8) -> u8 {
    if uses_control(&message.message) {
        return CONTROL;
    }
    // Repair responses use the rate-limited catch-up connection, because they are not urgent and may be large.
    if catch_up || matches!(message.message, Message::RepairResponse(_)) {
        return channels + 1;
    }
    channel_of(message.partition, channels)
}

/// Whether the message goes on the control connection. All but fetch and repair responses do, so that votes, fetches
/// and acknowledgements never wait behind records.
#[mutation(ShareControl => false)]
fn uses_control(message: &Message) -> bool {
    !is_response(message)
}

/// A channel that has lost messages, in either direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MessageLoss {
    pub(super) channel: u8,
    /// The number of partition channels, which excludes the control and catch-up channels.
    pub(super) channels: u8,
}

impl MessageLoss {
    /// Whether this channel carries messages of `partition`. The catch-up channel carries messages of every partition.
    #[must_use]
    pub(super) fn covers(self, partition: TopicPartition) -> bool {
        self.channel > self.channels || channel_of(partition, self.channels) == self.channel
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;
    use uuid::Uuid;

    use super::*;

    fn tp(partition: i32) -> TopicPartition {
        TopicPartition::new(TopicId(Uuid::from_u128(0x70)), partition)
    }

    #[test]
    fn the_hash_is_the_documented_one() {
        let channels: Vec<u8> = (0..12).map(|partition| channel_of(tp(partition), 5)).collect();
        assert_eq!(channels, [2, 1, 5, 4, 3, 2, 1, 5, 5, 4, 3, 2]);
    }

    #[test]
    fn partitions_spread_evenly() {
        let mut load = [0; 4];
        (0..1_000).for_each(|partition| load[usize::from(channel_of(tp(partition), 4)) - 1] += 1);
        assert!(load.iter().all(|count| (200..300).contains(count)), "{load:?}");
    }

    #[test]
    fn a_loss_on_the_catch_up_channel_covers_every_partition() {
        let channels = 3;
        assert!((0..50).all(|partition| MessageLoss { channel: 4, channels }.covers(tp(partition))));
        assert!(
            (0..50)
                .all(|partition| MessageLoss { channel: channel_of(tp(partition), 3), channels }.covers(tp(partition)))
        );
        assert!(!MessageLoss { channel: channel_of(tp(1), 3) % 3 + 1, channels }.covers(tp(1)));
    }
}
