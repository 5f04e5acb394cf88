//! Consumer groups as a deterministic state machine: a request in, records and responses out.
//!
//! One [`GroupShard`] holds the groups of one partition of `__consumer_offsets`. It has no clock, thread, socket or
//! random source; its caller, the *host*, does all I/O. A request yields an [`Outcome`]: records to append, and
//! replies. After a start or a failed append, [`GroupShard::replay`] rebuilds the same state from the partition's
//! records.
//!
//! # The host's duties, in order
//!
//! 1. Pass every record of the partition's log to `replay`, then call [`GroupShard::loaded`] once.
//! 2. After each `handle` and `on_timer`, append the records of the outcome in their order. Send the outcome's replies
//!    only when these records and those of all earlier outcomes are committed. A reply sent sooner could show a client
//!    a change that is then lost.
//! 3. When an append fails, drop the shard, answer the waiting requests with an error, and begin again at 1.
//! 4. Call `on_timer` at [`GroupShard::next_deadline`]. Earlier calls are harmless.
//! 5. Append each [`TransactionalWrite`] of an outcome after its records, and report the result to
//!    [`GroupShard::on_written`].

#![forbid(unsafe_code)]

mod catalog;
mod config;
mod connections;
mod consumer;
mod current;
mod deliveries;
mod group;
mod import;
mod incremental;
mod member_id;
mod memory;
pub mod mutation;
mod outcome;
mod pattern;
mod re2;
pub mod record;
mod request;
mod response;
mod shard;
mod share;
mod state;
pub mod streams;
mod streams_group;
mod timers;
pub mod transaction;
mod work;

pub use catalog::{AdoptedTopic, Catalog};
pub use config::{Assignor, ConsumerConfig, ConsumerTiming, GroupConfig, Migration, ShareSettings, StreamsSettings};
pub use deliveries::{CarriedStates, Deliveries};
pub use import::{HeldImports, Import, ImportResult};
pub use memory::GroupPools;
pub use outcome::{Outcome, Record, TransactionalWrite, WriteResult};
pub use pattern::Pattern;
pub use request::share::BacklogQuery;
pub use request::share::{
    AckType, Acknowledgement, Job, LeaseCall, LeaseStep, MAX_SHARE_MEMBER_ID, Offer, PartitionExchange, QueueOffer,
    ShareCall, ShareHeartbeat, ShareOrigin, ShareRequest, StartOffsets,
};
pub use request::{
    CommitInTransaction, CommitOffset, CommitOffsets, CommitTopic, ConsumerHeartbeat, DeleteOffsets, FetchOffsets,
    GroupRequest, Heartbeat, JoinGroup, JoinProtocol, LeaveGroup, LeavingMember, SyncGroup, TopicPartitions,
};
pub use response::share::Backlog;
pub use response::share::{
    DescribedShareGroup, DescribedShareMember, JobCounts, LeaseAnswer, PartitionExchanged, ReadPlan, ShareAnswer,
    ShareOffset, ShareResponse, ShareTopic,
};
pub use response::{
    AssignedTopic, CommittedTopic, ConsumerHeartbeatResult, DescribedConsumer, DescribedConsumerGroup, DescribedGroup,
    DescribedMember, FetchedOffset, FetchedOffsets, FetchedTopic, GroupResponse, JoinedGroup, JoinedMember, LeftGroup,
    LeftMember, ListedGroup, Refusal, SyncedGroup,
};
pub use shard::{CheckpointCursor, GroupShard, ReplayError};
pub use share::{Cause, DeadJob, DeadLetterCall, DeadLetters, QueueStats};
pub use state::{ConsumerState, DelayCapacity, GroupState, GroupType, SharePosition};
