//! A simulated broker. It runs the real cores and storage code, driven by the event queue instead of actors and
//! threads.

mod boot;
mod clock;
mod connections;
mod cores;
mod disk_work;
mod echo;
mod host;
mod port;
mod process;
mod tap;

use std::sync::Arc;

pub use boot::{Cluster, Entry, LISTENER, Start, host, start};
use bytes::Bytes;
pub use clock::Clock;
pub use echo::NOBODY;
use millrace_cluster::sessions::SocketEffect;
use millrace_metadata::CommandResult;
use millrace_raft::{Configuration, Status};
use millrace_replica::{PartitionView, ReplicaKind, ReplyTo};
use millrace_types::{BrokerId, TopicPartition};
pub use port::{Dial, DiscoveryEvent, DiscoverySender, Event, Happening, Net, Port, Recovery, Wire};
pub use process::Process;

use crate::observed::{Guarded, Violation};

/// The output of a process to the network.
#[derive(Debug)]
pub enum Sent {
    /// A frame for the client on this connection, without its length prefix.
    Frame(u64, Bytes),
    /// The broker has closed this client connection.
    Closed(u64),
    /// An operation on the sockets to other brokers.
    Peer(SocketEffect),
    /// A gossip datagram to send to the given broker.
    Datagram(BrokerId, Bytes),
    /// A call to the store.
    Store(millrace_tier::Call),
    /// The answer to [`Process::call`], with its token.
    Answer(u64, Box<millrace_node::Answer>),
}

/// An event that a broker process reports to the invariant checkers.
#[derive(Debug, Clone)]
pub enum Notice {
    /// A log was opened.
    Opened {
        /// The partition.
        partition: TopicPartition,
        /// Its log end offset.
        end: i64,
        /// Whether recovery reports that acknowledged records may be missing.
        suffix_lost: bool,
        /// Whether recovery has found corruption.
        damaged: bool,
    },
    /// A log could not be opened.
    Offline {
        /// The partition.
        partition: TopicPartition,
        /// Whether the broker tries again by itself.
        is_passing: bool,
    },
    /// A replica or witness has stopped at a violated invariant.
    Violated {
        /// The partition, the invariant and its values.
        what: String,
    },
    /// A flush of a log has failed.
    FlushFailed {
        /// The partition.
        partition: TopicPartition,
    },
    /// A replica has stopped; the invariant checkers have not seen its last step yet.
    Stopped {
        /// The partition.
        partition: TopicPartition,
        /// The replica's final Raft status.
        status: Box<Status>,
        /// The replica's published read view.
        view: Arc<PartitionView>,
    },
    /// A replica or a witness (a voter without records) has stopped. Its last step may have changed its Raft
    /// configuration.
    Left {
        /// The partition.
        partition: TopicPartition,
        /// The last configuration known to the replica or witness.
        members: Configuration,
    },
    /// The data of a replica is about to be removed.
    Removed {
        /// The partition.
        partition: TopicPartition,
        /// If the partition was reassigned away from this broker: whether the broker had a data replica or a witness (a
        /// voter without records). `None` if the topic was deleted.
        retired: Option<ReplicaKind>,
    },
    /// A replica has acknowledged a batch.
    Acknowledged {
        /// The partition.
        partition: TopicPartition,
        /// The base offset of the batch.
        offset: i64,
        /// The high watermark when the batch was acknowledged.
        high_watermark: i64,
    },
    /// A session between two brokers has begun.
    Reachable {
        /// The other broker.
        peer: BrokerId,
        /// The reporting broker.
        by: BrokerId,
    },
    /// A replica has received a message from a process without a session, or was started twice.
    Stray {
        /// The description of the violation.
        what: String,
    },
    /// The metadata core has received a command.
    Asked {
        /// The caller, and its token.
        call: ReplyTo,
    },
    /// The metadata core has answered a command.
    Answered {
        /// The caller, and its token.
        call: ReplyTo,
        /// The answer.
        result: Box<CommandResult>,
    },
    /// A step of a secured connection or a message of a core was checked.
    Tapped(Result<Guarded, Violation>),
    /// An orderly stop is complete.
    StoppedCleanly,
}
