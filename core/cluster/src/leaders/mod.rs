//! The leader table: brokers exchange hints about partition leaders, to direct clients to the right broker.
//!
//! The table has one entry per partition and leader, and only that leader announces it. A broker sends all its entries
//! to a peer when a session begins, and then each change. Of two entries for one partition, the greater epoch wins.
//! Hints are not durable, and safety does not depend on them: a wrong hint costs a client one `NOT_LEADER_OR_FOLLOWER`.
//! The messages are in `docs/peer_protocol.md`, "Leader hints".
//!
//! [`Leaders`] is the core. It publishes [`Hints`] in the directory, where connections read them directly. It also
//! forwards requests for a preferred leader election to the current leader, and asks for leadership where this broker
//! is the preferred leader.
//!
//! Requests for a partition that has just lost its leader wait in [`LeaderlessPartitions`].
//!
//! # The host's duties
//!
//! 1. Send [`LeadersEvent::View`] after each change of the leader or the in-sync replicas in a replica's view
//!    ([`PartitionView::changes`](millrace_replica::PartitionView::changes)). Send [`LeadersEvent::Unhosted`] when the
//!    view is withdrawn.
//! 2. Forward the effects of the sessions in order, as [`LeadersEvent::Reachable`], [`LeadersEvent::Unreachable`] and
//!    [`LeadersEvent::Subsystem`].
//! 3. Deliver a connection's call for an election as [`LeadersEvent::Elect`]. [`LeadersEffect::Elected`] answers it.
//! 4. Call [`LeaderlessPartitions::begin`] when the metadata core announces new partitions. Whenever a view changes
//!    (item 1), call [`Directory::update_leaderless`](crate::Directory::update_leaderless) before delivering the
//!    answers from that step of the replica. Answer the requests that it returns.
//! 5. Pass [`LeadersEffect::Send`] to the sessions. Pass [`LeadersEffect::Hint`] and [`LeadersEffect::Transfer`] to the
//!    replica, if it is still hosted.

mod balance;
mod codec;
mod core;
mod elections;
mod event;
mod owned;
mod sender;
#[cfg(test)]
mod tests;

pub use self::core::Leaders;
pub use codec::{Entry, LeadersMessage, MAX_ENTRIES, MAX_IN_SYNC};
pub use elections::MAX_ELECTIONS;
pub use event::{LeadersEffect, LeadersEvent};

pub use crate::directory::{ELECTION_WAIT, Hint, Hints, LeaderQuery, LeaderlessPartitions};
