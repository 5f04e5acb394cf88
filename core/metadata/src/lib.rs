//! The cluster's metadata as a replicated state machine: brokers, topics, their placement and their configuration, and
//! users, ACLs and quotas.
//!
//! 1. A [`Command`] asks for a change.
//! 2. [`plan`] checks the command by Kafka's rules against an [`Image`], the current state of the metadata. It returns
//!    the [`Entry`] to log, and the [`CommandResult`] to answer once that entry is durable.
//! 3. [`apply`] is the only way to change an image: `S_e = apply(S_{e-1}, entry_e)`. It does not depend on a clock,
//!    randomness or hash map order, so brokers that apply the same entries hold the same image. Brokers verify this by
//!    comparing the hash chain `H_e = h(H_{e-1}, entry_e)`.
//!
//! [`log::Log`] is the protocol by which the brokers agree on the entries. The crate does no I/O: its caller, the
//! *host*, writes the journal and carries the messages.

#![forbid(unsafe_code)]

mod acceptor_choice;
pub mod acl_flaws;
pub mod adoption;
pub mod application;
mod apply;
mod ballot;
mod broker;
mod chain;
mod command;
pub mod config;
mod deleted;
mod entry;
mod feature;
mod force;
pub mod gossip;
mod identity;
mod image;
mod initial_topics;
mod item_error;
mod late_witness;
mod leader_racks;
pub mod log;
pub mod membership;
pub mod moves;
pub mod mutation;
mod name;
mod named;
mod new_topic;
mod outcome;
mod placement;
mod plan;
mod reassignment;
mod record;
mod redundancy;
mod replication_factor;
pub mod security;
mod shards;
pub mod tiering;
mod topic;
mod topic_ids;

pub use acceptor_choice::acceptor_count;
pub use apply::{ApplyError, apply, apply_encoded};
pub use ballot::{AcceptorState, Ballot, Value};
pub use broker::{Broker, BrokerRole, Endpoint, PeerAddress};
pub use chain::ChainHash;
pub use command::{
    AlterReassignments, Command, ConfigOperation, ConfigOperationKind, ConfigResource, CreatePartitions, CreateTopics,
    DeleteTopics, FinishReassignment, NewPartitions, NewTopic, ReassignPartition, ResourceChange, RestoreTopic,
    SetConfigs, TopicRef,
};
pub use entry::{Change, Entry, EntryError, NewAssignments, TopicRecord};
pub use force::{ComparedLog, ForceOrder, ForceRefusal, ForceResult, LogEnd};
pub use identity::{Acceptor, Proposal, Proposer};
pub use image::{ClientMetrics, GroupConfigs, Image, LocalState};
pub use initial_topics::initial_topics;
pub use late_witness::awaits_witness;
pub use leader_racks::LeaderRacks;
pub use name::apps::SCHEMAS;
pub use name::{CONSUMER_OFFSETS, TRANSACTION_STATE, check_topic_name, is_internal, is_reserved};
pub use outcome::{CommandResult, CreatedTopic, DeletedTopic, ItemError, Outcome};
pub use placement::{Placement, fatal_rack, place};
pub use plan::{
    CommandPlan, CopiedSettings, OmittedSetting, SettingsCopier, check_end, check_link, kinds, outdated_brokers, plan,
    preview_settings, stakes,
};
pub use reassignment::{PartitionTarget, Reassignment, TargetReached, TopicTargets};
pub use record::{LostTopic, RecreatedTopic, Traces};
pub use record::{Replay, ReplayError, Restored, apply_remains, entry_record, snapshot_records};
pub use record::{hold_deletions, recall_tiering, skip_epochs, skip_own_numbers};
pub use redundancy::{ShortTopic, short_topics};
pub use replication_factor::with_replication_factor;
pub use topic::{Assignment, Topic, TopicPolicy};
pub use topic_ids::TopicIds;
