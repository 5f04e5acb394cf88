//! The wire format of messages about leaders, as specified in `docs/peer_protocol.md`.

use bytes::{Bytes, BytesMut};
use millrace_types::field::{Field, FieldError, Format, Reader, Writer};
use millrace_types::{BrokerId, LeaderEpoch, TopicPartition, kinds};

use crate::sessions::{Subsystem, SubsystemMessage};

/// The maximum number of entries of one message.
pub const MAX_ENTRIES: usize = 1_024;
/// The maximum number of in-sync replicas of an entry.
pub const MAX_IN_SYNC: usize = 255;

/// States whether the sender leads a partition, and in which epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The sender leads the partition.
    Leads {
        /// The leader epoch.
        epoch: LeaderEpoch,
        /// The in-sync replicas.
        in_sync: Vec<BrokerId>,
    },
    /// The sender no longer leads the partition.
    Left {
        /// The last epoch that the sender led.
        epoch: LeaderEpoch,
    },
}

/// A message between the leader tables of two brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeadersMessage {
    /// Announces the partitions for which the sender's leadership is new or has changed.
    Update {
        /// Identifies the stream of updates. Each session starts a new stream.
        stream: u64,
        /// Number of the message in its stream, from 0.
        number: u64,
        /// Whether this update completes the initial list of all partitions that the sender leads.
        complete: bool,
        /// The sender's leadership of each announced partition.
        entries: Vec<(TopicPartition, Entry)>,
    },
    /// Acknowledges all updates of the stream up to and including `number`.
    Ack {
        /// The stream of updates that is acknowledged.
        stream: u64,
        /// The number of the last update received.
        number: u64,
    },
    /// Asks the partition's leader to hand leadership over.
    Transfer {
        /// The partition.
        partition: TopicPartition,
        /// The broker that should become the leader.
        to: BrokerId,
    },
}

impl LeadersMessage {
    /// Encodes the message for sending over a session.
    #[must_use]
    pub fn encode(&self) -> SubsystemMessage {
        let mut out = BytesMut::new();
        Writer::<LeadersFormat>(&mut out).put(self);
        SubsystemMessage { subsystem: Subsystem::Leaders, body: out.freeze() }
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// The bytes are not a valid message.
    pub fn decode(body: Bytes) -> Result<Self, FieldError> {
        let mut from = Reader::<LeadersFormat>::new(&body);
        let message = from.get("a message about leaders")?;
        from.finish().map(|()| message)
    }
}

struct LeadersFormat;

impl Format for LeadersFormat {
    type Out = BytesMut;
    const NEGATIVES: bool = false;
    const MAX_ITEMS: usize = MAX_ENTRIES;
}

kinds!(LeadersFormat, LeadersMessage {
    1 => Update { stream, number, complete, entries },
    2 => Ack { stream, number },
    3 => Transfer { partition, to },
});

impl Field<LeadersFormat> for Entry {
    fn put(&self, out: &mut Writer<'_, LeadersFormat>) {
        match self {
            Self::Leads { epoch, in_sync } => {
                let in_sync = in_sync.get(..MAX_IN_SYNC).unwrap_or(in_sync);
                out.put(&true).put(epoch).put(&u8::try_from(in_sync.len()).unwrap_or(0)).all(in_sync)
            }
            Self::Left { epoch } => out.put(&false).put(epoch),
        };
    }

    fn get(from: &mut Reader<'_, LeadersFormat>, _: &'static str) -> Result<Self, FieldError> {
        let leads = from.get("an entry's flags")?;
        let epoch = from.get("an entry's epoch")?;
        let Some(count) = from.when::<u8>(leads, "in-sync replicas")? else { return Ok(Self::Left { epoch }) };
        Ok(Self::Leads { epoch, in_sync: from.repeat(count.into(), "in-sync replica")? })
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use millrace_types::TopicId;
    use uuid::Uuid;

    use super::*;

    fn tp(number: i32) -> TopicPartition {
        TopicPartition::new(TopicId(Uuid::from_u128(7)), number)
    }

    #[test]
    fn a_message_is_read_as_it_was_written() {
        let leads = Entry::Leads { epoch: 7, in_sync: vec![BrokerId(1), BrokerId(2)] };
        let entries = vec![(tp(0), leads), (tp(1), Entry::Left { epoch: 3 })];
        for message in [
            LeadersMessage::Update { stream: 1 << 40, number: 5, complete: true, entries },
            LeadersMessage::Update { stream: 0, number: 0, complete: false, entries: Vec::new() },
            LeadersMessage::Ack { stream: 9, number: u64::MAX },
            LeadersMessage::Transfer { partition: tp(2), to: BrokerId(3) },
        ] {
            let body = message.encode().body;
            assert_eq!(LeadersMessage::decode(body.clone()), Ok(message));
            for length in 0..body.len() {
                assert!(LeadersMessage::decode(body.slice(..length)).is_err(), "truncated to {length}");
            }
        }
    }

    #[test]
    fn a_message_is_encoded_as_documented() {
        let entries = vec![(tp(258), Entry::Leads { epoch: 3, in_sync: vec![BrokerId(4)] })];
        let update = LeadersMessage::Update { stream: 2, number: 1, complete: true, entries };
        let hex: String = update.encode().body.iter().map(|byte| format!("{byte:02x}")).collect();
        let entry = "00000000000000000000000000000007000001020100000003010000 0004".replace(' ', "");
        assert_eq!(hex, format!("01{}{}{}{}{entry}", "0000000000000002", "0000000000000001", "01", "00000001"));
    }

    #[test]
    fn more_entries_than_allowed_are_refused() {
        let entries: Vec<_> = (0..=1_024).map(|number| (tp(number), Entry::Left { epoch: 1 })).collect();
        let mut out = BytesMut::new();
        out.put_slice(&[1]);
        out.put_slice(&[0; 8 + 8 + 1]);
        out.put_u32(1_025);
        Writer::<LeadersFormat>(&mut out).all(&entries);
        assert_eq!(LeadersMessage::decode(out.freeze()), Err(FieldError::Invalid("entries")));
    }

    /// Any input that decodes must encode to the same bytes.
    #[test]
    fn arbitrary_bytes_are_refused_or_read() {
        bolero::check!().with_iterations(8_000).with_type::<(u8, Vec<u8>)>().for_each(|(kind, rest)| {
            let body: Bytes = [kind % 5].iter().chain(rest).copied().collect();
            if let Ok(message) = LeadersMessage::decode(body.clone()) {
                assert_eq!(message.encode().body, body, "the encoding is canonical");
            }
        });
    }

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let entries =
            vec![(tp(1), Entry::Leads { epoch: 2, in_sync: vec![BrokerId(3)] }), (tp(4), Entry::Left { epoch: 5 })];
        let update = LeadersMessage::Update { stream: 6, number: 7, complete: true, entries };
        let transfer = LeadersMessage::Transfer { partition: tp(2), to: BrokerId(3) };
        let samples = [update, LeadersMessage::Ack { stream: 1, number: 2 }, transfer].map(|one| one.encode().body);
        let recode = |bytes: &[u8]| Some(LeadersMessage::decode(bytes.to_vec().into()).ok()?.encode().body);
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x8e44_d058_6e99_3772);
    }
}
