//! The wire format of messages about operations, as specified in `docs/peer_protocol.md`.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_replica::SpaceReport;
use millrace_types::field::{Field, FieldError, Format, Reader, Writer};
use millrace_types::{BrokerId, TopicPartition, layout};

use crate::directory::Progress;
use crate::sessions::{Subsystem, SubsystemMessage};

/// The most entries in one message.
pub(super) const MAX_ENTRIES: usize = 4_096;
/// The maximum length of the `waits_for` text in a progress report, in bytes.
const MAX_TEXT: usize = 1_024;
/// The version of the layout. A receiver drops a message of another version or of an unknown kind.
const VERSION: u8 = 1;
/// Stands for an unknown duration.
const UNKNOWN: u64 = u64::MAX;

/// The size and the offset range of one replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) partition: TopicPartition,
    pub(super) bytes: u64,
    /// The part of `bytes` that a new replica does not copy, since the remote store has it (rule B8).
    pub(super) skipped: u64,
    /// The first offset on the disk.
    pub(super) start: u64,
    /// The offset of the next record.
    pub(super) end: u64,
}

impl Size {
    /// The bytes that a new replica copies.
    pub(super) const fn tail(&self) -> u64 {
        self.bytes.saturating_sub(self.skipped)
    }
}

/// A message between the executors of two brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    /// Asks for the sizes of the receiver's replicas of these partitions.
    Ask { token: u64, partitions: Vec<TopicPartition> },
    /// Answers an `Ask` with the same token. Partitions without a replica are left out. `space` is the sender's disk
    /// space, which earlier releases neither send nor read.
    Sizes { token: u64, sizes: Vec<Size>, space: Option<SpaceReport> },
    /// Reports the progress of an operation that the sender executes.
    Progress { operation: u64, progress: Progress },
    /// Lists the brokers that the sender cannot reach, and for how long.
    Unreachable(Vec<(BrokerId, Duration)>),
}

impl Message {
    const ASK: u8 = 1;
    const SIZES: u8 = 2;
    const PROGRESS: u8 = 3;
    const UNREACHABLE: u8 = 4;

    pub(super) fn encode(&self) -> SubsystemMessage {
        let mut body = BytesMut::from(&[VERSION][..]);
        let out = &mut Writer::<OperationsFormat>(&mut body);
        match self {
            Self::Ask { token, partitions } => out.put(&Self::ASK).put(token).put(partitions),
            Self::Sizes { token, sizes, space } => {
                let capacity = space.as_ref().map(|space| &space.capacity).filter(|bytes| **bytes > 0);
                let has_skipped = capacity.is_some() || (space.is_some() && sizes.iter().any(|size| size.skipped > 0));
                let skipped = sizes.iter().filter(|_| has_skipped).map(|size| &size.skipped);
                out.put(&Self::SIZES).put(token).put(sizes).all(space).all(skipped).all(capacity)
            }
            Self::Progress { operation, progress } => out.put(&Self::PROGRESS).put(operation).put(progress),
            Self::Unreachable(brokers) => out.put(&Self::UNREACHABLE).put(brokers),
        };
        SubsystemMessage { subsystem: Subsystem::Operations, body: body.freeze() }
    }

    /// Decodes a message. Bytes after its last field are ignored, so that a later release can add fields.
    pub(super) fn decode(body: Bytes) -> Result<Self, FieldError> {
        let from = &mut Reader::<OperationsFormat>::new(&body);
        match from.get("the version of a message about operations")? {
            VERSION => {}
            kind => return Err(FieldError::Kind("the version of a message about operations", kind)),
        }
        Ok(match from.get("the kind of a message about operations")? {
            Self::ASK => Self::Ask { token: from.get("token")?, partitions: from.get("partitions")? },
            Self::SIZES => {
                let token = from.get("token")?;
                let mut sizes = from.get::<Vec<Size>>("sizes")?;
                let space: Option<SpaceReport> = from.get("space").ok();
                sizes.iter_mut().for_each(|size| size.skipped = from.get("skipped").unwrap_or(0));
                let capacity = from.get("capacity").unwrap_or(0);
                Self::Sizes { token, sizes, space: space.map(|space| SpaceReport { capacity, ..space }) }
            }
            Self::PROGRESS => Self::Progress { operation: from.get("operation")?, progress: from.get("progress")? },
            Self::UNREACHABLE => Self::Unreachable(from.get("brokers")?),
            kind => return Err(FieldError::Kind("a message about operations", kind)),
        })
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(UNKNOWN)
}

struct OperationsFormat;

impl Format for OperationsFormat {
    type Out = BytesMut;
    const NEGATIVES: bool = false;
    const MAX_ITEMS: usize = MAX_ENTRIES;
}

layout!(
    OperationsFormat,
    SpaceReport,
    |space, out| out.put(&space.room).put(&space.reserve).put(&space.waiting).put(&space.named),
    |from, name| {
        let (room, reserve) = from.get(name)?;
        Ok(Self { room, reserve, waiting: from.get(name)?, named: from.get(name)?, capacity: 0 })
    }
);
layout!(OperationsFormat, Duration, |time, out| out.put(&millis(*time)), |from, name| {
    from.get(name).map(Self::from_millis)
});
layout!(
    OperationsFormat,
    Size,
    |size, out| out.put(&size.partition).put(&size.bytes).put(&size.start).put(&size.end),
    |from, name| {
        let (partition, bytes) = from.get(name)?;
        Ok(Self { partition, bytes, skipped: 0, start: from.get(name)?, end: from.get(name)? })
    }
);

impl Field<OperationsFormat> for Progress {
    fn put(&self, out: &mut Writer<'_, OperationsFormat>) {
        let text = self.waits_for.as_deref().unwrap_or_default().as_bytes();
        out.put(&self.executor).put(&self.partitions_left).put(&self.bytes_left);
        out.put(&self.time_left.map_or(UNKNOWN, millis)).bytes(text.get(..MAX_TEXT).unwrap_or(text));
    }

    fn get(from: &mut Reader<'_, OperationsFormat>, name: &'static str) -> Result<Self, FieldError> {
        let executor = from.get("executor")?;
        let partitions_left = from.get(name)?;
        let bytes_left = from.get(name)?;
        let time_left = Some(from.get::<u64>("time")?).filter(|time| *time != UNKNOWN).map(Duration::from_millis);
        let text: Vec<u8> = from.get("text")?;
        let waits_for = (!text.is_empty()).then(|| String::from_utf8_lossy(&text).into_owned());
        Ok(Self { executor, partitions_left, bytes_left, time_left, waits_for })
    }
}
