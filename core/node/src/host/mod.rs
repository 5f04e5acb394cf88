//! Carries out the effects of all cores. The broker and the simulator both run this code, and differ only in how they
//! implement the traits of `traits.rs`: disk, network, timers, threads.
//!
//! | file | content |
//! | --- | --- |
//! | `connection.rs`, `coordinator.rs`, `metadata.rs`, `partition.rs`, `sessions.rs` | a core, and one `match` over its effects |
//! | `gossip.rs`, `load_meter.rs` | gossip between brokers, and the load figures that it spreads |
//! | `calls.rs` | sends each call to its receiver, which may run on another broker |
//! | `hanging.rs` | the search for transactions that no coordinator will end |
//! | `keeper.rs` | the check of the remote store, and the purges in it |
//! | `apps/` | the calls that applications make between leaders and coordinators |
//! | `message.rs` | an event with its receiver; the answer to a call that cannot be delivered |
//! | `supervisor.rs` | starts and stops the partitions and coordinators of one thread |
//! | `wal_write.rs`, `journal.rs` | writes to the write-ahead log and to the metadata journal, and their completion |
//! | `opened_log.rs`, `remembered.rs`, `membership.rs` | the state and the first events of a replica that starts |
//! | `unopened.rs` | further attempts to open a log that could not be opened |
//! | `seeding.rs` | the first log of a replica that begins with the records of the remote store |
//! | `announcer.rs` | the notifications that follow from a change of leader |
//!
//! A core is a state machine without I/O, and its host is the code that runs it. The host calls `step` for each event
//! of a core. After one event or several, it calls `end_turn`, which does the work that is batched across events.

mod announcer;
mod apps;
mod calls;
mod connection;
mod coordinator;
mod gossip;
mod hanging;
mod journal;
mod keeper;
mod load_meter;
mod membership;
mod message;
mod metadata;
mod opened_log;
mod operations;
mod partition;
mod remembered;
mod seeding;
mod sessions;
mod supervisor;
#[cfg(test)]
mod tests;
mod traits;
mod unopened;
mod wal_write;

pub use apps::AppInput;
pub use calls::send_call;
pub use connection::HostedConnection;
pub use coordinator::HostedCoordinator;
pub use gossip::GossipInput;
pub use journal::{JournalWrite, write_journal};
pub use keeper::{executor, is_executor};
pub use message::{Address, Message, Undeliverable};
pub use metadata::{HostedMetadata, MetadataInput};
pub use opened_log::{LogToOpen, OpenResult};
pub use partition::HostedPartition;
pub use remembered::StoredHardState;
pub use seeding::SeedEvent;
pub use sessions::HostedSessions;
pub use supervisor::{Stage, Supervisor, SupervisorEvent};
pub use traits::{ClientSocket, Completer, Context, DiskIo, Host, Network, Observer, Pool, Threads, Timers};
pub use wal_write::WalWrite;
