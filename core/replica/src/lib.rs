//! One replica of a partition: log, consensus, producer state and the requests that wait for them.
//!
//! ```text
//! Opened --Start--> Running --Stop--> Stopping --drained--> Closing --> Stopped
//!    ^                 |
//!    +---reopening-- Failed: the disk has failed, or an invariant is violated (durable records are still served)
//! ```
//!
//! While it runs, a replica hosts `millrace_raft`, which decides which replica leads and which records are committed.
//! If a partition has only one voter, that voter elects itself and commits each record once it is flushed. Where the
//! topic acknowledges from the page cache, it commits all records that it holds.
//!
//! # What is inside
//!
//! [`ReplicaEvent`] and [`ReplicaEffect`] are the interface. `replica.rs` passes each event to the part that it
//! concerns. In its folder, `calls.rs` and `produce.rs` have the way of a call, and `raft_effects.rs` carries out the
//! effects of the consensus. `start_and_stop.rs` begins and ends the life of a replica, and `settle.rs` gives the order
//! of the work that may be due after any event.
//!
//! | part | holds |
//! | --- | --- |
//! | `requests.rs` | the requests that wait: produces, deletions, watches |
//! | `log.rs`, `flush.rs` | the log and everything that writes to it: appends, flushes, truncations, retention, hard state |
//! | `fetching.rs`, `serving.rs` | a follower's and a leader's side of a fetch |
//! | `leadership.rs`, `eligibility.rs` | publishing the leader; whether another replica should lead |
//! | `members.rs`, `force.rs` | steps to the intended voters; a configuration that an operator forces |
//! | `reservation.rs`, `space.rs` | a replica without a vote copies only while the broker's disk keeps its reserve |
//! | `memory.rs` | the charges for the replica's memory, and the early expiry of producers |
//! | `task.rs`, `tasks/` | the parts that only some topics need, behind one trait; a plain topic has none |
//! | `integrity.rs` | the search for corrupt records, and their repair from other replicas |
//! | `corrupt_range.rs` | the repair of corrupt records at which the start had to stop, before the replica takes part |
//! | `reopening.rs` | when a replica or witness opens again after a passing failure |
//! | `state.rs`, `lifecycle.rs` | the state that these parts share: consensus, log, published view, phase |
//! | `witness/` | the core of a witness |
//!
//! Each component changes its state only through its own methods. A method returns a Raft event or a log failure, which
//! `replica.rs` passes on.

#![forbid(unsafe_code)]

pub mod apps;
mod call;
mod consensus;
mod core;
mod corrupt_range;
mod eligibility;
mod event;
mod fetching;
mod flush;
mod force;
mod hard_state;
mod integrity;
mod job;
mod leadership;
mod lifecycle;
mod log;
mod members;
mod memory;
pub mod mutation;
mod reopening;
mod replica;
mod requests;
mod reservation;
mod send_budget;
mod serving;
mod settings;
mod space;
mod state;
mod task;
mod tasks;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod timer;
mod traffic;
mod view;
mod windows;
mod witness;

pub use self::core::Core;
pub use call::{Acks, Caller, ConnectionId, PartitionAnswer, PartitionOp, ReplicaDescription, ReplyTo, SourceBatches};
pub use event::{FORCE_TIMEOUT, ForceRefusal, ForceResult, ReplicaEffect, ReplicaEvent, StoreTicket, TargetVoters};
pub use hard_state::{HardState, ReplicaKind};
pub use job::{DiskJob, JobResult};
pub use memory::ReplicaMemory;
pub use millrace_raft::{Invariant, InvariantViolation};
pub use millrace_storage::Failure;
pub use replica::{Replica, ReplicaParts};
pub use send_budget::{SEND_BUDGET_BYTES, SendBudget};
pub use settings::{MAX_BATCH, Replication, log_config};
pub use space::{DiskSpace, SpaceReport};
pub use traffic::TrafficCounter;
pub use view::{Generation, Leadership, PartitionView};
pub use witness::Witness;
