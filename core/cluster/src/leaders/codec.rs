//! The wire format of messages about leaders, as specified in `docs/peer_protocol.md`.

use bytes::{BufMut, Bytes, BytesMut};
use millrace_types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};

use crate::sessions::{Fields, PeerWireError, Plane, PlaneMessage};

/// The maximum number of entries of one message.
pub const MAX_ENTRIES: usize = 1_024;
/// The maximum number of in-sync replicas of an entry.
pub const MAX_IN_SYNC: usize = 255;

/// The encoded size of the shortest entry: partition, flags and epoch.
const MIN_ENTRY_LEN: usize = 16 + 4 + 1 + 4;
const LEADS: u8 = 1;
const COMPLETE: u8 = 1;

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
    const UPDATE: u8 = 1;
    const ACK: u8 = 2;
    const TRANSFER: u8 = 3;

    /// Encodes the message for sending over a session.
    #[must_use]
    pub fn encode(&self) -> PlaneMessage {
        let mut out = BytesMut::new();
        match self {
            Self::Update { stream, number, complete, entries } => {
                out.put_u8(Self::UPDATE);
                out.put_u64(*stream);
                out.put_u64(*number);
                out.put_u8(if *complete { COMPLETE } else { 0 });
                let entries = entries.get(..MAX_ENTRIES).unwrap_or(entries);
                out.put_u32(u32::try_from(entries.len()).unwrap_or(0));
                entries.iter().for_each(|(partition, entry)| put_entry(&mut out, *partition, entry));
            }
            Self::Ack { stream, number } => {
                out.put_u8(Self::ACK);
                out.put_u64(*stream);
                out.put_u64(*number);
            }
            Self::Transfer { partition, to } => {
                out.put_u8(Self::TRANSFER);
                put_partition(&mut out, *partition);
                out.put_i32(to.0);
            }
        }
        PlaneMessage { plane: Plane::Leaders, body: out.freeze() }
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// The bytes are not a valid message.
    pub fn decode(body: Bytes) -> Result<Self, PeerWireError> {
        let mut fields = Fields::new(body);
        let message = match fields.u8("the kind of a message about leaders")? {
            Self::UPDATE => read_update(&mut fields)?,
            Self::ACK => Self::Ack { stream: fields.u64("stream")?, number: fields.u64("update")? },
            Self::TRANSFER => {
                Self::Transfer { partition: read_partition(&mut fields)?, to: BrokerId(fields.i32("successor")?) }
            }
            kind => return Err(PeerWireError::Kind { what: "a message about leaders", kind }),
        };
        match fields.rest().len() {
            0 => Ok(message),
            trailing => Err(PeerWireError::Trailing(trailing)),
        }
    }
}

fn read_update(fields: &mut Fields) -> Result<LeadersMessage, PeerWireError> {
    let (stream, number) = (fields.u64("stream")?, fields.u64("update")?);
    let complete = fields.flags(COMPLETE, "an update's flags")? == COMPLETE;
    let count = fields.count(MIN_ENTRY_LEN, "entries")?;
    if count > MAX_ENTRIES {
        return Err(PeerWireError::Impossible("entries"));
    }
    let entries = (0..count).map(|_| read_entry(fields)).collect::<Result<_, _>>()?;
    Ok(LeadersMessage::Update { stream, number, complete, entries })
}

fn put_partition(out: &mut BytesMut, partition: TopicPartition) {
    out.put_slice(partition.topic.0.as_bytes());
    out.put_i32(partition.partition);
}

fn read_partition(fields: &mut Fields) -> Result<TopicPartition, PeerWireError> {
    let topic = TopicId(fields.uuid("topic id")?);
    Ok(TopicPartition::new(topic, fields.i32("partition")?))
}

fn put_entry(out: &mut BytesMut, partition: TopicPartition, entry: &Entry) {
    put_partition(out, partition);
    match entry {
        Entry::Leads { epoch, in_sync } => {
            let in_sync = in_sync.get(..MAX_IN_SYNC).unwrap_or(in_sync);
            out.put_u8(LEADS);
            out.put_i32(*epoch);
            out.put_u8(u8::try_from(in_sync.len()).unwrap_or(0));
            in_sync.iter().for_each(|broker| out.put_i32(broker.0));
        }
        Entry::Left { epoch } => {
            out.put_u8(0);
            out.put_i32(*epoch);
        }
    }
}

fn read_entry(fields: &mut Fields) -> Result<(TopicPartition, Entry), PeerWireError> {
    let partition = read_partition(fields)?;
    let leads = fields.flags(LEADS, "an entry's flags")? == LEADS;
    let epoch = fields.epoch("an entry's epoch")?;
    if !leads {
        return Ok((partition, Entry::Left { epoch }));
    }
    let count = usize::from(fields.u8("in-sync replicas")?);
    let in_sync = (0..count).map(|_| fields.i32("in-sync replica").map(BrokerId)).collect::<Result<_, _>>()?;
    Ok((partition, Entry::Leads { epoch, in_sync }))
}

#[cfg(test)]
mod tests {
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
        entries.iter().for_each(|(partition, entry)| put_entry(&mut out, *partition, entry));
        assert_eq!(LeadersMessage::decode(out.freeze()), Err(PeerWireError::Impossible("entries")));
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
}
