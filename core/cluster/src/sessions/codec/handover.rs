//! Frames as the sessions and their host pass them to each other.
//!
//! A checksum reads every byte of a frame, and the core runs on one thread. So the host seals and decodes the frames,
//! on the threads that write and read them (`docs/adr/0124-no-work-per-byte-on-a-single-thread.md`).

use bytes::Bytes;

use super::batch::Batch;
use super::frame::{PeerFrame, PeerWireError, decode};
use super::message::PeerMessage;
use crate::frame::Frame;

/// A frame for the host to write.
#[derive(Debug, Clone)]
pub struct OutgoingFrame(Content);

#[derive(Debug, Clone)]
enum Content {
    Sealed(Bytes),
    Unsealed(Batch),
}

impl OutgoingFrame {
    /// The bytes of the sealed frame, with its length prefix.
    #[must_use]
    pub fn size(&self) -> usize {
        match &self.0 {
            Content::Sealed(bytes) => bytes.len(),
            Content::Unsealed(batch) => batch.size(),
        }
    }

    /// The number of its messages between replicas, and the bytes of their records.
    #[must_use]
    pub const fn load(&self) -> (usize, usize) {
        match &self.0 {
            Content::Sealed(_) => (0, 0),
            Content::Unsealed(batch) => (batch.count(), batch.records_len()),
        }
    }

    /// Adds the checksum. This reads the records, and so may wait for the disk.
    #[must_use]
    pub fn seal(self) -> Frame {
        match self.0 {
            Content::Sealed(bytes) => bytes.into(),
            Content::Unsealed(batch) => batch.finish(),
        }
    }

    pub(crate) const fn of_batch(batch: Batch) -> Self {
        Self(Content::Unsealed(batch))
    }
}

/// Takes a frame that has its length prefix and its checksum.
impl From<Bytes> for OutgoingFrame {
    fn from(sealed: Bytes) -> Self {
        Self(Content::Sealed(sealed))
    }
}

/// A frame that the host has read.
#[derive(Debug, Clone)]
pub struct IncomingFrame {
    size: usize,
    pub(crate) decoded: Result<PeerFrame, PeerWireError>,
}

impl IncomingFrame {
    /// The bytes on the wire, without the length prefix.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Whether the frame has messages between replicas.
    #[must_use]
    pub const fn has_messages(&self) -> bool {
        matches!(self.decoded, Ok(PeerFrame::Messages(_)))
    }

    /// The memory that the frame holds. Small messages take several times their size on the wire.
    #[must_use]
    pub fn memory(&self) -> usize {
        match &self.decoded {
            Ok(PeerFrame::Messages(messages)) => self.size + messages.capacity() * size_of::<PeerMessage>(),
            _ => self.size,
        }
    }
}

/// Verifies and decodes a frame without its length prefix.
impl From<Bytes> for IncomingFrame {
    fn from(frame: Bytes) -> Self {
        Self { size: frame.len(), decoded: decode(frame) }
    }
}
