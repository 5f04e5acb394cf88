//! The share consumer (KIP-932) as a state machine. Its inputs are polls and acknowledgements, its outputs records and
//! the outcomes of acknowledgements.
//!
//! ```text
//! response --> buffered --poll--> handed out --next poll, commit, leave--> queued at its session --> sent --> outcome
//! ```
//!
//! A record's lock runs from the moment at which the broker sends it, and each delivery counts towards the group's
//! limit. So the consumer fetches only while a poll waits and it has no records to return.

mod acquired;
mod jobs;
mod lending;
mod machine;
mod member;
mod outcomes;
mod renewal;
mod requests;
mod responses;
mod session;
#[cfg(test)]
mod tests;

use millrace_types::Offset;
use uuid::Uuid;

pub use self::machine::ShareCore;
use super::call::CallId;
use crate::error::Result;
use crate::model::TopicPartition;
use crate::model::share::{Acknowledgement, AcknowledgementResults};

/// A partition as the requests of share groups name it: by the topic's id.
type Key = (Uuid, i32);

/// An event for the owner of the share consumer.
#[derive(Debug)]
#[non_exhaustive]
pub enum ShareEvent {
    /// A poll that waits must call [`ShareCore::poll`] again.
    Changed,
    /// The acknowledgements of these offsets have an outcome.
    Acknowledged(TopicPartition, Vec<(Offset, Acknowledgement)>, Result<()>),
    /// All acknowledgements before a commit have an outcome.
    Committed(CallId, AcknowledgementResults),
    /// The consumer has closed its sessions and left its group.
    Left,
}
