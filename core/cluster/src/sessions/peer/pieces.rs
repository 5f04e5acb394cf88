//! Carries the messages of calls to a broker in pieces, on the first channel of records (N11).
//!
//! Such a message can hold megabytes of records, so it stays off the control connection. Its pieces take turns with
//! those of other messages and with the frames of replicas. So a long message delays none of them for long.

use std::collections::{BTreeMap, VecDeque};

use bytes::{BufMut, Bytes, BytesMut};
use millrace_types::field::{FieldError, Reader, Writer};

use crate::sessions::codec::{MAX_FRAME, PeerFormat, piece_frame};

/// The channel that carries the pieces. Every session has it.
pub(super) const PIECE_CHANNEL: u8 = 1;

/// The most bytes of a message in one frame.
const MAX_PIECE_BYTES: usize = 256 << 10;

/// The most bytes of unfinished messages in each direction.
const MAX_BYTES: usize = 256 << 20;

/// The most unfinished messages in each direction.
const MAX_MESSAGES: usize = 8_192;

/// The unfinished messages to and from one peer. They are lost with their connection.
#[derive(Debug, Default)]
pub(crate) struct Fragments {
    /// The number, the length and the unsent rest of each message, in the order of their next pieces.
    sending: VecDeque<(u64, usize, Bytes)>,
    /// The sum of the lengths in `sending`.
    sending_bytes: usize,
    /// The length and the received beginning of each message, by its number.
    receiving: BTreeMap<u64, (usize, BytesMut)>,
    /// The sum of the lengths in `receiving`.
    receiving_bytes: usize,
    last_number: u64,
    /// Whether a message was sent or received since the last [`Self::clear`].
    is_used: bool,
}

impl Fragments {
    /// Queues a message. Returns `false` if there is no room for it.
    pub(super) fn push(&mut self, message: Bytes) -> bool {
        let has_capacity = fits(message.len(), self.sending.len(), self.sending_bytes);
        if has_capacity {
            self.last_number += 1;
            self.is_used = true;
            self.sending_bytes += message.len();
            self.sending.push_back((self.last_number, message.len(), message));
        }
        has_capacity
    }

    /// Returns the next piece as a frame.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let (number, length, mut rest) = self.sending.pop_front()?;
        let mut head = BytesMut::with_capacity(12);
        Writer::<PeerFormat>(&mut head).put(&number).count(length);
        let frame = piece_frame(&head, &rest.split_to(rest.len().min(MAX_PIECE_BYTES)));
        if rest.is_empty() {
            self.sending_bytes -= length;
        } else {
            self.sending.push_back((number, length, rest));
        }
        Some(frame)
    }

    /// Adds a received piece. Returns its message if that is now complete.
    pub(super) fn receive(&mut self, piece: Bytes) -> Result<Option<Bytes>, FieldError> {
        const LENGTH: &str = "the length of a message in pieces";
        let from = &mut Reader::<PeerFormat>::sharing(&piece);
        let number: u64 = from.get("the number of a message in pieces")?;
        let length = usize::try_from(from.get::<u32>(LENGTH)?).unwrap_or(usize::MAX);
        self.is_used = true;
        let mut message = match self.receiving.remove(&number) {
            Some((known, message)) if known == length => {
                self.receiving_bytes -= length;
                message
            }
            None if from.rest().len() == length => return Ok(Some(from.share_rest())),
            None if fits(length, self.receiving.len(), self.receiving_bytes) => BytesMut::with_capacity(length),
            _ => return Err(FieldError::Invalid(LENGTH)),
        };
        if from.rest().len() > length - message.len() {
            return Err(FieldError::Invalid(LENGTH));
        }
        message.put_slice(from.rest());
        if message.len() == length {
            return Ok(Some(message.freeze()));
        }
        self.receiving_bytes += length;
        self.receiving.insert(number, (length, message));
        Ok(None)
    }

    /// Drops all messages. Returns whether a call may have been in progress.
    pub(super) fn clear(&mut self) -> bool {
        std::mem::take(self).is_used
    }
}

/// Whether a message of `length` bytes may join `count` unfinished ones of `bytes` in all.
const fn fits(length: usize, count: usize, bytes: usize) -> bool {
    length <= MAX_FRAME && count < MAX_MESSAGES && bytes + length <= MAX_BYTES
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::sessions::codec::{LENGTH_LEN, PeerFrame, decode};

    fn piece(number: u64, length: u32, bytes: &[u8]) -> Bytes {
        [&number.to_be_bytes()[..], &length.to_be_bytes(), bytes].concat().into()
    }

    #[test]
    fn a_short_message_overtakes_a_long_one_and_both_arrive_whole() {
        let long: Bytes = (0..3 * MAX_PIECE_BYTES + 1).map(|at| u8::try_from(at % 251).unwrap()).collect();
        let mut sender = Fragments::default();
        let mut receiver = Fragments::default();
        let mut arrived = Vec::new();
        assert!(sender.push(long.clone()) && sender.push(Bytes::from_static(b"short")));
        while let Some(frame) = sender.pop() {
            assert!(frame.len() < MAX_PIECE_BYTES + 32);
            let Ok(PeerFrame::Subsystem(message)) = decode(frame.slice(LENGTH_LEN..)) else {
                panic!("no message of a subsystem")
            };
            arrived.push(receiver.receive(message.body).unwrap());
        }
        assert!(arrived == [None, Some(Bytes::from_static(b"short")), None, None, Some(long)]);
        assert_eq!((sender.sending_bytes, receiver.receiving_bytes), (0, 0));
    }

    #[test]
    fn unfinished_messages_are_bounded() {
        let mut pieces = Fragments::default();
        let longest = u32::try_from(MAX_FRAME).unwrap();
        assert!(pieces.receive(piece(1, longest + 1, b"x")).is_err());
        assert!(pieces.receive(piece(2, 1, b"xy")).is_err());
        assert_eq!([3, 4, 5].map(|number| pieces.receive(piece(number, longest, b"x")).is_ok()), [true, true, false]);
        assert!((0..MAX_MESSAGES).all(|_| pieces.push(Bytes::new())) && !pieces.push(Bytes::new()));
        assert!(pieces.clear() && !pieces.clear());
    }

    proptest! {
        #[test]
        fn no_pieces_cause_a_panic(pieces in prop::collection::vec((0..3_u64, 0..9_u32, 0..6_usize), 0..20)) {
            let mut receiver = Fragments::default();
            for (number, length, bytes) in pieces {
                if let Ok(Some(message)) = receiver.receive(piece(number, length, &vec![7; bytes])) {
                    prop_assert_eq!(message.len(), length as usize);
                }
            }
        }
    }
}
