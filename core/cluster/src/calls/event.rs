//! The events and effects of routed calls.

use bytes::Bytes;
use millrace_replica::ReplyTo;
use millrace_types::{BrokerId, Instant};

use super::{Destination, RoutedAnswer, RoutedCall};
use crate::sessions::SubsystemMessage;

/// An input of [`Calls`](super::Calls).
#[derive(Debug, Clone)]
pub enum CallsEvent {
    /// A core of this broker makes a call.
    Call {
        /// The receiver of the answer.
        from: ReplyTo,
        /// The call.
        call: Box<RoutedCall>,
    },
    /// The result of a [`CallsEffect::Deliver`] or a [`CallsEffect::RefreshMetadata`].
    Answer {
        /// The token of the effect.
        token: u64,
        /// The result.
        answer: RoutedAnswer,
    },
    /// Another broker has sent a call or an answer.
    Subsystem {
        /// The sender.
        from: BrokerId,
        /// The encoded message.
        body: Bytes,
    },
    /// The session with a broker has ended, so messages from and to it may be lost.
    SessionEnded(BrokerId),
    /// The timer of the latest [`CallsEffect::Timer`] has fired.
    Timer,
}

/// A request of [`Calls`](super::Calls) to its host.
#[derive(Debug, Clone)]
pub enum CallsEffect {
    /// Send a call or an answer to another broker.
    Send {
        /// The receiver.
        to: BrokerId,
        /// The encoded message.
        message: SubsystemMessage,
    },
    /// Pass a call to a replica or a coordinator of this broker.
    Deliver {
        /// Identifies the call in [`CallsEvent::Answer`].
        token: u64,
        /// The partition of the replica or coordinator.
        destination: Destination,
        /// The call.
        call: RoutedCall,
    },
    /// Bring this broker's metadata up to date with a majority of the metadata log's acceptors.
    RefreshMetadata {
        /// Identifies the request in [`CallsEvent::Answer`].
        token: u64,
    },
    /// Answer a call of a core of this broker.
    Answer {
        /// The caller.
        to: ReplyTo,
        /// The answer.
        answer: RoutedAnswer,
    },
    /// Send a `Timer` event at this time. Replaces any previously requested timer.
    Timer(Instant),
}
