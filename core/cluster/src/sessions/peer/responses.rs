//! Suppresses duplicate fetch responses, by tracking which responses with records are in flight on a connection.
//!
//! A leader sends a reminder to a follower that has not fetched for a while (rule R17), and the follower repeats its
//! fetch. On a slow network the first response may still be in flight. A duplicate would delay the next response and
//! cause another reminder, so the same records would be sent over and over. Dropping the duplicate is safe: either the
//! first response arrives, or its loss is reported (rule N7) and the follower fetches again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_raft::{Message, Position};
use millrace_types::{DirectoryId, Incarnation, Instant, LeaderEpoch, TopicPartition};

use crate::sessions::codec::PeerMessage;

/// The number of bytes that a host may write to a connection before it must report
/// [`crate::sessions::PeerEvent::Written`].
pub const UNREPORTED_BYTES: usize = 128 << 10;

type Follower = (TopicPartition, DirectoryId);

/// The fields by which a repeated fetch is recognized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FetchKey {
    epoch: LeaderEpoch,
    position: Position,
    incarnation: Incarnation,
}

/// For a fetch response with records, returns the receiving follower and the key of the fetch that is answered. Returns
/// `None` for any other message. The leader never answers a repeated fetch of a stream (rule R25).
pub(crate) fn fetch_key(message: &PeerMessage) -> Option<(Follower, FetchKey)> {
    match &message.message {
        Message::FetchResponse(response) if !message.records.is_empty() && response.stream == 0 => {
            let epoch = response.epoch;
            let position = response.position;
            let incarnation = response.incarnation;
            Some(((message.partition, message.to), FetchKey { epoch, position, incarnation }))
        }
        _ => None,
    }
}

/// Whether a repeated fetch could make a leader send `message` twice.
pub(crate) fn is_repeatable(message: &PeerMessage) -> bool {
    fetch_key(message).is_some()
}

/// The fetch responses in flight on one connection. A response counts as in flight from when it is queued until one
/// short time (400 ms) after it was written to the socket.
#[derive(Debug, Default)]
pub(crate) struct Responses {
    /// The latest response to each follower: its message number, and the fetch that it answers.
    last: BTreeMap<Follower, (u64, FetchKey)>,
    /// Responses not yet written, in order.
    waiting: VecDeque<(u64, Follower)>,
    /// Written responses, in order, each with the time of the write.
    sent: VecDeque<(Instant, u64, Follower)>,
    /// For each unwritten frame: its end position in the byte stream, and the number of the last message in or before
    /// that frame.
    frames: VecDeque<(u64, u64)>,
    number: u64,
    written: u64,
}

impl Responses {
    /// Whether a response to the same fetch is in flight.
    #[mutation(AnswerTwice => false)]
    pub(crate) fn is_in_flight(&self, follower: &Follower, fetch_key: FetchKey) -> bool {
        self.last.get(follower).is_some_and(|(_, last)| *last == fetch_key)
    }

    /// Counts a queued message, and tracks it if it is a response with records.
    pub(crate) fn queued(&mut self, response: Option<(Follower, FetchKey)>) {
        self.number += 1;
        if let Some((follower, fetch_key)) = response {
            self.last.insert(follower, (self.number, fetch_key));
            self.waiting.push_back((self.number, follower));
        }
    }

    /// Records that a frame of length `bytes` was passed to the socket. `left` is the number of messages still queued.
    pub(crate) fn wrote(&mut self, bytes: usize, left: usize) {
        self.written += bytes as u64;
        self.frames.push_back((self.written, self.number.saturating_sub(left as u64)));
    }

    /// Stops tracking responses that were written to the socket at least `timeout` ago, so that a repeated fetch is
    /// answered again. `unwritten` is the number of bytes that the host has not yet reported as written.
    pub(crate) fn settle(&mut self, now: Instant, unwritten: usize, timeout: Duration) {
        let left = self.written.saturating_sub(unwritten as u64) + UNREPORTED_BYTES as u64;
        while let Some((_, number)) = self.frames.pop_front_if(|(end, _)| *end <= left) {
            while let Some((response, follower)) = self.waiting.pop_front_if(|(response, _)| *response <= number) {
                self.sent.push_back((now, response, follower));
            }
        }
        while let Some((_, response, follower)) = self.sent.pop_front_if(|(at, ..)| at.after(timeout) <= now) {
            if self.last.get(&follower).is_some_and(|(last, _)| *last == response) {
                self.last.remove(&follower);
            }
        }
    }
}
