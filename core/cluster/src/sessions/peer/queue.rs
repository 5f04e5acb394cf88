//! The send queue of a connection.
//!
//! The control connection sends metadata messages and leader hints first, then votes, fetches and acknowledgements. The
//! other connections send fetch and repair responses with their records.
//!
//! So two messages of a partition can be reordered only if at least one is a response. Replicas tolerate this, because
//! a fetch response names the position and epoch that it continues (rule R5), and a repair response repeats the token
//! of its request.

use std::collections::VecDeque;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::Message;

use crate::sessions::codec::{Batch, Encoded, MAX_FRAME};
use crate::sessions::settings::PeerSettings;

/// The memory overhead of a queued message: its queue slot and its allocation, rounded up.
const ENTRY_OVERHEAD: usize = 256;
/// The bytes that a frame needs in addition to its messages.
const FRAME_OVERHEAD: usize = 64;

/// The messages waiting to be sent on one connection. Invariant: `bytes` is the sum of their lengths.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// Complete frames of the metadata core and the leader table. They are sent before `messages`.
    subsystems: VecDeque<Bytes>,
    messages: VecDeque<Encoded>,
    bytes: usize,
}

/// The queue is full. The caller must drop all queued messages and report the loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Overflow;

/// Whether the message is a fetch or repair response. These never use the control connection.
pub(crate) const fn is_response(message: &Message) -> bool {
    matches!(message, Message::FetchResponse(_) | Message::RepairResponse(_))
}

impl Queue {
    pub(crate) fn push(&mut self, message: Encoded, settings: &PeerSettings) -> Result<(), Overflow> {
        self.reserve(message.len(), settings)?;
        self.messages.push_back(message);
        Ok(())
    }

    pub(crate) fn push_subsystem_message(&mut self, frame: Bytes, settings: &PeerSettings) -> Result<(), Overflow> {
        self.reserve(frame.len(), settings)?;
        self.subsystems.push_back(frame);
        Ok(())
    }

    pub(crate) fn pop_subsystem_message(&mut self) -> Option<Bytes> {
        let frame = self.subsystems.pop_front()?;
        self.bytes -= frame.len();
        Some(frame)
    }

    /// Adds `length` to the queued bytes. Fails if the queue is full, or if the message is too large for any frame.
    fn reserve(&mut self, length: usize, settings: &PeerSettings) -> Result<(), Overflow> {
        if self.is_full_for(length, settings) || length > MAX_FRAME - FRAME_OVERHEAD {
            return Err(Overflow);
        }
        self.bytes += length;
        Ok(())
    }

    /// Whether `length` more bytes would exceed the queue's memory limit. An empty queue is never full.
    ///
    /// The message count is not limited. Every partition sends a message when a session begins. With many partitions,
    /// those would exceed a count limit, and the overflow would end each new session at once.
    #[mutation(QueueWithoutBound => false)]
    #[mutation(BoundByNumber => self.len() >= 65_536)]
    fn is_full_for(&self, length: usize, settings: &PeerSettings) -> bool {
        let takes = self.memory().saturating_add(ENTRY_OVERHEAD).saturating_add(length);
        !self.is_empty() && takes > settings.queue_bytes
    }

    /// Moves queued messages into a batch until the frame's size or count limit is reached. The first message is taken
    /// even if it is too large. Returns `None` if no message is queued.
    pub(crate) fn fill(&mut self, settings: &PeerSettings) -> Option<Batch> {
        self.messages.front()?;
        let mut batch = Batch::new();
        let mut count = 0;
        let mut bytes = 0;
        while let Some(message) = self.messages.front() {
            let length = message.len();
            if count > 0 && (count >= settings.frame_messages || bytes + length > settings.frame_bytes) {
                break;
            }
            let Some(message) = self.messages.pop_front() else { break };
            count += 1;
            bytes += length;
            batch.push(message);
        }
        self.bytes -= bytes;
        Some(batch)
    }

    /// Drops all messages, and returns their number.
    pub(crate) fn clear(&mut self) -> usize {
        let count = self.len();
        *self = Self::default();
        count
    }

    pub(crate) fn len(&self) -> usize {
        self.subsystems.len() + self.messages.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory of the queued messages, including overhead.
    fn memory(&self) -> usize {
        self.bytes + self.len() * ENTRY_OVERHEAD
    }
}
