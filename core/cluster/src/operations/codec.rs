//! The wire format of messages about operations, as specified in `docs/internals/operations.md`.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use millrace_replica::SpaceReport;
use millrace_types::{BrokerId, TopicId, TopicPartition};

use crate::directory::Progress;
use crate::sessions::{Fields, PeerWireError, Plane, PlaneMessage};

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

    pub(super) fn encode(&self) -> PlaneMessage {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        match self {
            Self::Ask { token, partitions } => {
                out.put_u8(Self::ASK);
                out.put_u64(*token);
                put_list(&mut out, partitions, put_partition);
            }
            Self::Sizes { token, sizes, space } => {
                out.put_u8(Self::SIZES);
                out.put_u64(*token);
                put_list(&mut out, sizes, |out, size| {
                    put_partition(out, &size.partition);
                    [size.bytes, size.start, size.end].into_iter().for_each(|figure| out.put_u64(figure));
                });
                space.iter().for_each(|space| put_space(&mut out, space));
                if space.is_some() && sizes.iter().any(|size| size.skipped > 0) {
                    sizes.iter().for_each(|size| out.put_u64(size.skipped));
                }
            }
            Self::Progress { operation, progress } => {
                out.put_u8(Self::PROGRESS);
                out.put_u64(*operation);
                out.put_i32(progress.executor.0);
                out.put_u64(progress.partitions_left);
                out.put_u64(progress.bytes_left);
                out.put_u64(progress.time_left.map_or(UNKNOWN, millis));
                let text = progress.waits_for.as_deref().unwrap_or_default().as_bytes();
                put_list(&mut out, text.get(..MAX_TEXT).unwrap_or(text), |out, byte| out.put_u8(*byte));
            }
            Self::Unreachable(brokers) => {
                out.put_u8(Self::UNREACHABLE);
                put_list(&mut out, brokers, |out, (broker, time)| {
                    out.put_i32(broker.0);
                    out.put_u64(millis(*time));
                });
            }
        }
        PlaneMessage { plane: Plane::Operations, body: out.freeze() }
    }

    /// Decodes a message. Bytes after its last field are ignored, so that a later release can add fields.
    pub(super) fn decode(body: Bytes) -> Result<Self, PeerWireError> {
        let fields = &mut Fields::new(body);
        match fields.u8("the version of a message about operations")? {
            VERSION => {}
            kind => return Err(PeerWireError::Kind { what: "the version of a message about operations", kind }),
        }
        Ok(match fields.u8("the kind of a message about operations")? {
            Self::ASK => Self::Ask { token: fields.u64("token")?, partitions: read_list(fields, read_partition)? },
            Self::SIZES => {
                let (token, mut sizes) = (fields.u64("token")?, read_list(fields, read_size)?);
                let space = read_space(fields).ok();
                sizes.iter_mut().for_each(|size| size.skipped = fields.u64("skipped").unwrap_or(0));
                Self::Sizes { token, sizes, space }
            }
            Self::PROGRESS => Self::Progress { operation: fields.u64("operation")?, progress: read_progress(fields)? },
            Self::UNREACHABLE => Self::Unreachable(read_list(fields, |fields| {
                Ok((BrokerId(fields.i32("broker")?), Duration::from_millis(fields.u64("duration")?)))
            })?),
            kind => return Err(PeerWireError::Kind { what: "a message about operations", kind }),
        })
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(UNKNOWN)
}

fn put_list<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    let items = items.get(..MAX_ENTRIES).unwrap_or(items);
    out.put_u32(u32::try_from(items.len()).unwrap_or(0));
    items.iter().for_each(|item| put(out, item));
}

fn read_list<T>(
    fields: &mut Fields,
    read: impl Fn(&mut Fields) -> Result<T, PeerWireError>,
) -> Result<Vec<T>, PeerWireError> {
    match fields.count(1, "entries")? {
        count @ ..=MAX_ENTRIES => (0..count).map(|_| read(fields)).collect(),
        _ => Err(PeerWireError::Impossible("entries")),
    }
}

fn put_partition(out: &mut BytesMut, partition: &TopicPartition) {
    out.put_slice(partition.topic.0.as_bytes());
    out.put_i32(partition.partition);
}

fn read_partition(fields: &mut Fields) -> Result<TopicPartition, PeerWireError> {
    Ok(TopicPartition::new(TopicId(fields.uuid("topic")?), fields.i32("partition")?))
}

fn read_size(fields: &mut Fields) -> Result<Size, PeerWireError> {
    let partition = read_partition(fields)?;
    Ok(Size {
        partition,
        bytes: fields.u64("bytes")?,
        skipped: 0,
        start: fields.u64("start")?,
        end: fields.u64("end")?,
    })
}

fn put_space(out: &mut BytesMut, space: &SpaceReport) {
    [space.room, space.reserve, space.waiting].into_iter().for_each(|figure| out.put_u64(figure));
    put_list(out, &space.named, |out, (partition, bytes)| {
        put_partition(out, partition);
        out.put_u64(*bytes);
    });
}

fn read_space(fields: &mut Fields) -> Result<SpaceReport, PeerWireError> {
    let (room, reserve, waiting) = (fields.u64("room")?, fields.u64("reserve")?, fields.u64("copies")?);
    let named = read_list(fields, |fields| Ok((read_partition(fields)?, fields.u64("bytes")?)))?;
    Ok(SpaceReport { room, reserve, waiting, named })
}

fn read_progress(fields: &mut Fields) -> Result<Progress, PeerWireError> {
    let executor = BrokerId(fields.i32("executor")?);
    let (partitions_left, bytes_left) = (fields.u64("partitions")?, fields.u64("bytes")?);
    let time_left = Some(fields.u64("time")?).filter(|time| *time != UNKNOWN).map(Duration::from_millis);
    let text = read_list(fields, |fields| fields.u8("text"))?;
    let waits_for = (!text.is_empty()).then(|| String::from_utf8_lossy(&text).into_owned());
    Ok(Progress { executor, partitions_left, bytes_left, time_left, waits_for })
}
