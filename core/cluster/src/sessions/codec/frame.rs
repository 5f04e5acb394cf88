//! Encodes and decodes frames: the header (length, checksum, layout version, kind) and the body of each kind.

use bytes::{BufMut, Bytes, BytesMut};
use crc_fast::{CrcAlgorithm, Digest};
use millrace_replica::MAX_BATCH;
use millrace_types::field::{FieldError, Reader, Writer};
use millrace_types::kinds;
use thiserror::Error;

use super::fields::PeerFormat;
use super::message::read_messages;
use super::{Hello, PeerMessage, Refusal};

/// The newest protocol version that this build supports.
pub const PROTOCOL: u16 = 6;
/// The oldest protocol version that this build supports, which is that of the first release.
pub const OLDEST_PROTOCOL: u16 = 2;
/// The size of a frame's length prefix in bytes. The length excludes the prefix itself.
pub const LENGTH_LEN: usize = 4;
/// The maximum size of a frame without its length prefix. The largest record batch fits.
pub const MAX_FRAME: usize = 128 << 20;
const _: () = assert!(MAX_BATCH + (1 << 20) < MAX_FRAME, "a response with the longest batch fits in a frame");
/// The maximum number of messages in a frame. It bounds memory: a decoded message is several times its wire size.
pub const MAX_MESSAGES: usize = 65_536;
/// The maximum size of a connection's first frame. It is small because the sender is still unidentified.
pub const MAX_FIRST_FRAME: usize = 4 << 10;

/// The version of the frame layout. Hello and refusal frames will always use version 1.
const LAYOUT: u8 = 1;
/// The size of the frame header in bytes: checksum, layout version and kind.
const HEADER_LEN: usize = 6;
pub(super) const CRC_END: usize = LENGTH_LEN + 4;

/// A decoded frame between two brokers.
#[derive(Debug, Clone)]
pub enum PeerFrame {
    /// Identifies the sender. It is the first frame in each direction of a connection.
    Hello(Hello),
    /// Rejects a hello. The connection is closed after this frame.
    HelloRefused(Refusal),
    /// Shows that the sender is alive.
    Keepalive {
        /// A counter that grows while the sender runs. The sender chooses its unit.
        tick: u64,
    },
    /// Messages of replicas of many partitions, in the order they were sent.
    Messages(Vec<PeerMessage>),
    /// A message for the metadata core or the leader table.
    Subsystem(SubsystemMessage),
}

/// The subsystem that receives a [`SubsystemMessage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subsystem {
    /// The metadata log.
    Metadata,
    /// The leader table.
    Leaders,
    /// The executor of operations.
    Operations,
    /// Routed calls: requests to the leader of a partition, and their answers.
    Calls,
    /// The WAL heartbeats, by which brokers notice a restored data directory.
    WalHeartbeats,
    /// Routed calls to a named broker, and their answers. It stays off the control connection.
    BrokerCalls,
    /// The measurements by which brokers find a degraded one. Its pings use the connections for records.
    Vitals,
}

kinds!(PeerFormat, Subsystem {
    1 => Metadata, 2 => Leaders, 3 => Operations, 4 => Calls, 5 => WalHeartbeats, 6 => BrokerCalls, 7 => Vitals
});

impl Subsystem {
    /// The first protocol version in which brokers understand messages for this subsystem.
    #[must_use]
    pub const fn first_protocol(self) -> u16 {
        match self {
            Self::Metadata | Self::Leaders => OLDEST_PROTOCOL,
            Self::Operations | Self::Calls => 3,
            Self::WalHeartbeats | Self::BrokerCalls => 4,
            Self::Vitals => 6,
        }
    }
}

/// A message for the metadata core or the leader table rather than a replica. It uses the control connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubsystemMessage {
    /// The receiving subsystem.
    pub subsystem: Subsystem,
    /// The payload, in the format of that subsystem.
    pub body: Bytes,
}

impl SubsystemMessage {
    /// Encodes the message as a frame with its length prefix.
    #[must_use]
    pub fn frame(&self) -> Bytes {
        let mut out = begin(Kind::SUBSYSTEM);
        Writer::<PeerFormat>(&mut out).put(&self.subsystem).raw(&self.body);
        finish(out)
    }
}

/// The reason why a frame is invalid. The connection that delivered the frame must be closed.
#[derive(Debug, Clone, Copy, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerWireError {
    /// The length prefix is out of range.
    #[error("invalid frame length of {length} bytes (the maximum is {max})")]
    Length {
        /// The length received.
        length: u64,
        /// The maximum length of this frame.
        max: usize,
    },
    /// The checksum does not match.
    #[error("frame checksum mismatch: computed {actual:#010x}, expected {expected:#010x}")]
    Crc {
        /// The checksum stored in the frame.
        expected: u32,
        /// The checksum computed from the received bytes.
        actual: u32,
    },
    /// The layout version is unknown.
    #[error("unknown frame layout {0}")]
    Layout(u8),
    /// A kind is unknown, or the fields are malformed.
    #[error(transparent)]
    Field(#[from] FieldError),
}

/// Parses a length prefix and returns the frame's size in bytes. `greeted` is whether the connection has received a
/// hello; until then a smaller limit applies.
///
/// # Errors
/// The length is out of range.
pub fn frame_size(length: [u8; LENGTH_LEN], greeted: bool) -> Result<usize, PeerWireError> {
    let max = if greeted { MAX_FRAME } else { MAX_FIRST_FRAME };
    let length = u32::from_be_bytes(length);
    let size = usize::try_from(length).unwrap_or(usize::MAX);
    if (HEADER_LEN..=max).contains(&size) {
        return Ok(size);
    }
    Err(PeerWireError::Length { length: length.into(), max })
}

/// Decodes a frame without its length prefix.
///
/// # Errors
/// The bytes are not exactly one valid frame.
pub fn decode(frame: Bytes) -> Result<PeerFrame, PeerWireError> {
    if frame.len() > MAX_FRAME {
        return Err(PeerWireError::Length { length: frame.len() as u64, max: MAX_FRAME });
    }
    let from = &mut Reader::<PeerFormat>::sharing(&frame);
    let expected = from.get::<u32>("the checksum")?;
    let actual = checksum([from.rest()]);
    if expected != actual {
        return Err(PeerWireError::Crc { expected, actual });
    }
    let layout = from.get("the layout")?;
    if layout != LAYOUT {
        return Err(PeerWireError::Layout(layout));
    }
    let frame = match from.get("the kind")? {
        Kind::HELLO => PeerFrame::Hello(Hello::read(from)?),
        Kind::REFUSED => PeerFrame::HelloRefused(Refusal::read(from)?),
        Kind::KEEPALIVE => PeerFrame::Keepalive { tick: from.get("tick")? },
        Kind::MESSAGES => PeerFrame::Messages(read_messages(from)?),
        Kind::SUBSYSTEM => {
            PeerFrame::Subsystem(SubsystemMessage { subsystem: from.get("a subsystem")?, body: from.share_rest() })
        }
        kind => return Err(FieldError::Kind("a frame", kind).into()),
    };
    from.finish()?;
    Ok(frame)
}

/// Encodes a hello (the first frame of a connection) with its length prefix.
#[must_use]
pub fn hello_frame(hello: &Hello) -> Bytes {
    let mut out = begin(Kind::HELLO);
    hello.write(&mut Writer(&mut out));
    finish(out)
}

/// Encodes the refusal of a hello as a frame with its length prefix.
#[must_use]
pub fn refused_frame(refusal: Refusal) -> Bytes {
    let mut out = begin(Kind::REFUSED);
    refusal.write(&mut Writer(&mut out));
    finish(out)
}

/// Encodes a keepalive with its length prefix. The host calls this directly; the core does not send keepalives.
#[must_use]
pub fn keepalive_frame(tick: u64) -> Bytes {
    let mut out = begin(Kind::KEEPALIVE);
    out.put_u64(tick);
    finish(out)
}

/// Whether the frame, given without its length prefix, is a valid keepalive.
#[must_use]
pub fn is_keepalive(frame: &Bytes) -> bool {
    frame.len() == HEADER_LEN + size_of::<u64>() && matches!(decode(frame.clone()), Ok(PeerFrame::Keepalive { .. }))
}

/// Encodes one piece of a message of [`Subsystem::BrokerCalls`], with its length prefix.
pub(crate) fn piece_frame(head: &[u8], piece: &[u8]) -> Bytes {
    let mut out = begin(Kind::SUBSYSTEM);
    Writer::<PeerFormat>(&mut out).put(&Subsystem::BrokerCalls).raw(head).raw(piece);
    finish(out)
}

/// Encodes one frame of a discovery request, with its length prefix. A discovery request uses a
/// connection of its own.
pub(crate) fn discovery_frame(body: &[&[u8]]) -> Bytes {
    let mut out = begin(Kind::DISCOVERY);
    body.iter().for_each(|part| out.put_slice(part));
    finish(out)
}

/// Returns the body of a frame, given without its length prefix, if it is a valid frame of a discovery request.
pub(crate) fn discovery_body(frame: Bytes) -> Option<Bytes> {
    body_of(Kind::DISCOVERY, frame)
}

/// Encodes the first frame of a relayed request (a Kafka request on behalf of a user), with its length prefix.
pub(crate) fn relay_frame(body: &[u8]) -> Bytes {
    let mut out = begin(Kind::RELAY);
    out.put_slice(body);
    finish(out)
}

/// Returns the body of a frame, given without its length prefix, if it is a valid first frame of a relayed request.
pub(crate) fn relay_body(frame: Bytes) -> Option<Bytes> {
    body_of(Kind::RELAY, frame)
}

fn body_of(kind: u8, frame: Bytes) -> Option<Bytes> {
    let (sum, rest) = frame.split_first_chunk::<4>()?;
    let is_valid = rest.starts_with(&[LAYOUT, kind]) && u32::from_be_bytes(*sum) == checksum([rest]);
    is_valid.then(|| frame.slice(HEADER_LEN..))
}

/// The wire codes of the frame kinds.
pub(super) struct Kind;

impl Kind {
    const HELLO: u8 = 1;
    const REFUSED: u8 = 2;
    const KEEPALIVE: u8 = 3;
    pub(super) const MESSAGES: u8 = 4;
    const SUBSYSTEM: u8 = 5;
    const DISCOVERY: u8 = 6;
    const RELAY: u8 = 7;
}

/// Starts a frame of the given kind, leaving room for its length and checksum.
pub(super) fn begin(kind: u8) -> BytesMut {
    let mut out = BytesMut::with_capacity(128);
    out.put_bytes(0, CRC_END);
    out.put_u8(LAYOUT);
    out.put_u8(kind);
    out
}

/// Writes the length and the checksum of a frame without records.
pub(super) fn finish(mut out: BytesMut) -> Bytes {
    let sum = checksum([out.get(CRC_END..).unwrap_or_default()]);
    let length = out.len() - LENGTH_LEN;
    seal(&mut out, length, sum);
    out.freeze()
}

/// Writes length and checksum where [`begin`] has left room.
pub(super) fn seal(out: &mut [u8], length: usize, sum: u32) {
    let length = u32::try_from(length).unwrap_or(u32::MAX);
    for (place, byte) in out.iter_mut().zip(length.to_be_bytes().into_iter().chain(sum.to_be_bytes())) {
        *place = byte;
    }
}

/// The CRC-32C of the concatenated parts.
#[allow(clippy::cast_possible_truncation, reason = "the library returns the 32-bit checksum in a u64")]
pub(super) fn checksum<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for part in parts {
        digest.update(part);
    }
    digest.finalize() as u32
}
