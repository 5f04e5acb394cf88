//! The consensus of one partition: which replica leads, which records are committed, and how far consumers may read. It
//! is Raft, replicated by fetches and by the streams that they open.
//!
//! [`Raft`] is a deterministic state machine with one input, [`Raft::step`]: an event comes in, effects go out. It has
//! no clock, thread, file, socket or random source, and it never sees records. It only knows where the log begins and
//! ends, how much of it is flushed, and where its epochs begin. The rules R1 to R29, with the failure that each
//! prevents, are in `docs/design/replication.md`.
//!
//! # The host's duties
//!
//! The host owns the log, the write-ahead log, the sessions and the clock. It calls `step` with one event at a time and
//! carries out the effects **in the order in which they were pushed**, before the next event.
//!
//! 1. *Start.* Open the log, build [`Restored`] from its recovery and the write-ahead log, and deliver
//!    [`Event::Start`]. Flush the records that recovery found beyond [`Restored::flushed`], and report that flush. Make
//!    the process's incarnation (its start count) durable before sending anything.
//! 2. *Write.* [`Effect::Write`] goes to the write-ahead log after all earlier writes of the partition. Writes become
//!    durable in their order, and [`Event::WriteDone`] reports it. A failed write or flush is [`Event::Poisoned`] and
//!    is never retried. The core itself holds back messages that depend on a write, so the host can send each message
//!    at once.
//! 3. *Append, as leader.* Ask [`Raft::admission`], append at the end of the log with the epoch that it returns, and
//!    deliver [`Event::Appended`]. Flush as the topic's settings say, many appends at a time, and report
//!    [`Event::Flushed`].
//! 4. *Append, as follower.* Before a fetch response is delivered, fill in the offset ranges and epochs of its records.
//!    [`Effect::Append`] asks for the records to be appended at once, with [`Event::Appended`] or
//!    [`Event::AppendRefused`] as the next event. After a refusal deliver [`Event::Refetch`] when the disk has room.
//!    Then flush, as in 3. Append a record only when the start of its epoch, and all earlier writes, are durable in the
//!    write-ahead log (rule R8).
//! 5. *Truncate.* [`Effect::Truncate`] and [`Effect::Reset`] come when the write-ahead log has a record of them. Carry
//!    them out durably, with the truncated part zeroed; then write durably that this is done; then deliver
//!    [`Event::TruncationDone`]. The core asks for no append in between. A flush that began before the truncation is
//!    stale. Do not report it afterwards, and do not write its offset to the WAL after the truncation's record.
//! 6. *Send.* [`Effect::Send`] is a complete message. [`Effect::Serve`] needs records: read them from the response's
//!    position up to its `upto`, as many as fit, and if there are fewer call [`FetchResponse::limit`] with their end.
//!    If the response names a stream, deliver [`Event::Served`] once it is sent. A later response to the same follower
//!    replaces one that still waits. Frames carry the sender's key and incarnation and the receiver's key. The messages
//!    of one session arrive in order or not at all.
//! 7. *Sessions.* Deliver [`Event::SessionUp`] when frames of a broker arrive, with its incarnation, for each broker
//!    that has a replica. Deliver [`Event::SessionDown`] when none arrived for `session_timeout`, or at once when its
//!    process is known to have ended. Sessions are between brokers, not between partitions. [`Event::Refetch`] sends a
//!    fetch again whose answer was lost with its session.
//! 8. *Timer.* Deliver [`Event::Timer`] at [`Raft::deadline`], and ask for the deadline after each step. It is
//!    [`millrace_types::Instant::NEVER`] for every replica of a partition that is healthy and idle. An early timer does
//!    no harm.
//! 9. *Delete.* Raise the log start offset at most to the high watermark, and deliver [`Event::LogStart`].
//!    [`Effect::RaiseLogStart`] asks a follower to do so, and it fetches again when that is done. Before deleting,
//!    write to the write-ahead log where the epoch of the last deleted record begins: the deleted records may be the
//!    only other place that shows this.
//! 10. *Serve clients.* [`Effect::HighWatermark`] releases the requests that wait for it. Answer ListOffsets for the
//!     latest offset, load coordinators and delete records only when [`Raft::latest`] returns an offset. Refuse
//!     `acks=all` when [`Raft::admission`] says that too few replicas are in sync.
//! 11. *Compact.* Compact only committed records, and remove tombstones and transaction markers only below
//!     [`Raft::removal_limit`]. Deliver [`Event::Compacted`] before the first fetch and after each change. Send no
//!     records below [`Compacted::purged`] if the count of removals has changed since the response was built. A
//!     follower stores the offsets of [`FetchResponse::compacted`] durably before it appends the records. It delivers
//!     [`Event::Prefix`] before the [`Event::Appended`] that changes it.
//! 12. *Tier.* Deliver [`Event::Tiers`] before records leave the disk. Send [`FetchBody::Tail`] with the producer
//!     snapshot at its offset. For [`Effect::Skip`], store that snapshot first, then epochs and local start at once.
//!
//! A host may lose or delay any message, deliver it twice, and crash at any point: safety does not depend on time.
//!
//! # What is inside
//!
//! [`Event`] and [`Effect`] are the interface, [`Message`] is what replicas exchange. `raft.rs` dispatches each event
//! to one of these modules:
//!
//! | part | holds |
//! | --- | --- |
//! | `receive.rs`, `liveness.rs` | checks that every message passes; sessions that begin and end |
//! | `campaign.rs`, `voting.rs` | an election, as the candidate and as a voter |
//! | `resignation.rs` | the end of a leadership, and the successor's election |
//! | `follow.rs` | a follower's handling of fetch responses |
//! | `membership.rs` | adoption of new configurations |
//! | `transitions.rs` | the other changes of role |
//! | `role/` | the state of each role; a leader's part is the largest |
//! | `state/` | the state that all roles share |
//!
//! Each state type is modified only in the file that defines it. [`Raft::check`] lists the invariants that hold after
//! every step; debug builds call it. Every build checks each [`Invariant`], and the host asks [`Raft::violation`] after
//! each step.

#![forbid(unsafe_code)]

mod campaign;
mod compacted;
mod conditions;
mod configuration;
mod counters;
mod effect;
mod event;
mod follow;
mod identity;
mod invariants;
mod liveness;
mod membership;
mod message;
pub mod mutation;
mod position;
mod quorum;
mod raft;
mod receive;
mod resignation;
mod role;
mod settings;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod tiers;
mod transitions;
mod violation;
mod voting;

pub use compacted::{Compacted, Prefix};
pub use conditions::{BrokerSpeed, Conditions};
pub use configuration::{Change, Configuration, ConfigurationId, Voter, VoterRole};
pub use counters::{Counters, ElectionReason, ResignReason};
pub use effect::{Effect, Record};
pub use event::Event;
pub use identity::{ReplicaInstance, ReplicaKey};
pub use invariants::Violation;
pub use message::{
    Ack, BeginEpoch, Denial, EndEpoch, Envelope, Fenced, FetchBody, FetchRequest, FetchResponse, MemoryReport, Message,
    Probe, RepairRequest, RepairResponse, VoteRequest, VoteResponse,
};
pub use position::{Acknowledged, EpochStart, Position, Span};
pub use raft::Raft;
pub use role::{ChangeBlocked, RoleKind};
pub use settings::{AckPolicy, FlushMode, Settings, UncleanRecovery};
pub use state::Restored;
pub use status::{Refusal, Status};
pub use tiers::Tiers;
pub use violation::{Invariant, InvariantViolation, LogState};
