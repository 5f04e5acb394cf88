//! Messages between the cores of one process.

use millrace_cluster::calls::CallsEvent;
use millrace_cluster::leaders::LeadersEvent;
use millrace_cluster::sessions::SessionsEvent;
use millrace_replica::{Caller, ConnectionId, ForceRefusal, ReplicaEvent, ReplyTo};
use millrace_storage::{DiskError, FlushedLog, StorageJob, WarmJob, wal};
use millrace_types::{ErrorCode, TopicPartition};

use super::apps::AppInput;
use super::{GossipInput, Host, MetadataInput, SupervisorEvent};
use crate::call::{Answer, Call};
use crate::connection::ConnectionEvent;
use crate::coordinator::{CoordinatorEvent, CoordinatorId, CoordinatorRequest};
use crate::metadata_core::MetadataEvent;

/// Identifies a core within the process, as the receiver of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// The metadata core.
    Metadata,
    /// The replica or the witness (a voter without a log) of a partition.
    Replica(TopicPartition),
    /// A coordinator of groups or of transactions.
    Coordinator(CoordinatorId),
    /// A client connection.
    Connection(ConnectionId),
    /// The sessions with other brokers.
    Sessions,
    /// The table of all partitions' leaders. It runs on the same thread as `Sessions`.
    Leaders,
    /// Gossip about the brokers' liveness and load. It runs on the same thread as `Sessions`.
    Gossip,
    /// The calls to and from other brokers. They run on the same thread as `Sessions`.
    Calls,
}

/// An event and its receiver.
#[derive(Debug)]
pub enum Message {
    /// To the metadata core.
    Metadata(MetadataInput),
    /// To the replica or the witness of a partition.
    Replica(TopicPartition, ReplicaEvent),
    /// To the supervisor that starts and stops the partitions on this partition's thread.
    Supervisor(TopicPartition, SupervisorEvent),
    /// To a coordinator of groups or of transactions.
    Coordinator(CoordinatorId, CoordinatorEvent),
    /// To a client connection.
    Connection(ConnectionId, ConnectionEvent),
    /// To the sessions with other brokers.
    Sessions(SessionsEvent),
    /// To the table of leaders.
    Leaders(LeadersEvent),
    /// To gossip.
    Gossip(GossipInput),
    /// To the calls between brokers.
    Calls(CallsEvent),
}

/// The reason why a host cannot deliver a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undeliverable {
    /// The receiver does not run.
    Gone,
    /// The receiver's queue is full. Only calls may be refused for this reason.
    Busy,
    /// The queue to the receiver's thread is full. Only calls may be refused for this reason.
    ThreadBusy,
    /// The receiver is a coordinator, and the internal topic for its state does not exist.
    NoInternalTopic,
}

impl From<MetadataEvent> for Message {
    fn from(event: MetadataEvent) -> Self {
        Self::Metadata(MetadataInput::Core(event))
    }
}

impl Message {
    /// Wraps `call` in a message to the core that handles it. The answer will go to `from`.
    pub(super) fn call(from: ReplyTo, call: Call) -> Self {
        match call {
            Call::Partition(partition, op) => Self::Replica(partition, ReplicaEvent::Call { from, op }),
            Call::Group(number, request) => {
                let request = CoordinatorRequest::Group(request);
                Self::Coordinator(CoordinatorId::Group(number), CoordinatorEvent::Request { from, request })
            }
            Call::Transaction(number, request) => {
                let request = CoordinatorRequest::Transaction(request);
                Self::Coordinator(CoordinatorId::Transaction(number), CoordinatorEvent::Request { from, request })
            }
            Call::Metadata(command) => MetadataEvent::Command { from, command }.into(),
            Call::Routed(call) => Self::Calls(CallsEvent::Call { from, call: Box::new(call) }),
            Call::Elect { partition, to, deadline } => {
                Self::Leaders(LeadersEvent::Elect { from, partition, to, deadline })
            }
        }
    }

    /// The message that carries the result of a flush to its replica.
    #[must_use]
    pub const fn flushed(FlushedLog { tp, upto, epoch }: FlushedLog, result: Result<(), DiskError>) -> Self {
        Self::Replica(tp, ReplicaEvent::Flushed { upto, epoch, result })
    }

    /// The message that carries the result of [`super::DiskIo::read_wal`].
    #[must_use]
    pub fn hard_state_read(partition: TopicPartition, stored: Result<wal::HardState, DiskError>) -> Self {
        Self::Replica(partition, ReplicaEvent::HardStateRead(Box::new(stored)))
    }

    /// Returns the receiver's address. A supervisor message uses the address of the partition's replica, so that
    /// supervisor and replica messages for one partition stay in order.
    #[must_use]
    pub const fn address(&self) -> Address {
        match self {
            Self::Metadata(_) => Address::Metadata,
            Self::Replica(partition, _) | Self::Supervisor(partition, _) => Address::Replica(*partition),
            Self::Coordinator(id, _) => Address::Coordinator(*id),
            Self::Connection(id, _) => Address::Connection(*id),
            Self::Sessions(_) => Address::Sessions,
            Self::Leaders(_) => Address::Leaders,
            Self::Gossip(_) => Address::Gossip,
            Self::Calls(_) => Address::Calls,
        }
    }

    /// Returns the core that waits for an answer, if the message is a call.
    #[must_use]
    pub const fn caller(&self) -> Option<ReplyTo> {
        match self {
            Self::Replica(_, ReplicaEvent::Call { from, .. })
            | Self::Coordinator(_, CoordinatorEvent::Request { from, .. })
            | Self::Metadata(MetadataInput::Core(MetadataEvent::Command { from, .. }))
            | Self::Calls(CallsEvent::Call { from, .. })
            | Self::Leaders(LeadersEvent::Elect { from, .. }) => Some(*from),
            _ => None,
        }
    }

    /// Drops a message that cannot be delivered. A call is answered with an error, so that its caller does not wait.
    pub fn refuse(self, why: Undeliverable, host: &mut impl Host) {
        if let Self::Replica(_, ReplicaEvent::Force { token, .. }) = self {
            return host.forced(token, Err(ForceRefusal::NotHere));
        }
        let Some(caller) = self.caller() else { return };
        let code = match (why, self.address()) {
            (Undeliverable::Busy, Address::Coordinator(_)) => ErrorCode::CoordinatorLoadInProgress,
            (Undeliverable::Busy | Undeliverable::ThreadBusy, _) => ErrorCode::RequestTimedOut,
            (Undeliverable::NoInternalTopic, _) => ErrorCode::CoordinatorNotAvailable,
            (Undeliverable::Gone, Address::Replica(_)) => ErrorCode::NotLeaderOrFollower,
            (Undeliverable::Gone, Address::Coordinator(_)) => ErrorCode::NotCoordinator,
            // A standalone broker does not run the table of leaders, which handles elections. It also has no other
            // broker to move the leadership to.
            (Undeliverable::Gone, Address::Leaders) => ErrorCode::PreferredLeaderNotAvailable,
            (Undeliverable::Gone, _) => ErrorCode::BrokerNotAvailable,
        };
        reply(caller, Answer::Gone(code), host);
    }
}

/// Sends the answer to a call.
pub(super) fn reply(to: ReplyTo, answer: Answer, host: &mut impl Host) {
    if let Some(message) = answer_message(to, answer) {
        host.send(message);
    }
}

/// Returns the message with the answer to a call.
pub(super) fn answer_message(to: ReplyTo, answer: Answer) -> Option<Message> {
    let ReplyTo { caller, token } = to;
    let to_coordinator = |id, answer| Message::Coordinator(id, CoordinatorEvent::Answer { token, answer });
    Some(match caller {
        Caller::Connection(id) => Message::Connection(id, ConnectionEvent::Answer { token, answer }),
        Caller::GroupCoordinator(number) => to_coordinator(CoordinatorId::Group(number), answer),
        Caller::TransactionCoordinator(number) => to_coordinator(CoordinatorId::Transaction(number), answer),
        Caller::Calls => Message::Calls(CallsEvent::Answer { token, answer: answer.routed() }),
        Caller::Queues => Message::Metadata(MetadataInput::App(AppInput::QueueAnswered(token, answer.routed()))),
        Caller::Hanging => Message::Metadata(MetadataInput::Hanging(answer.routed())),
        // The metadata core makes no calls.
        Caller::Metadata => return None,
    })
}

/// Loads a file range into the page cache on a storage thread, then sends `done`.
pub(super) fn warm(job: WarmJob, done: Message, host: &mut impl Host) {
    let complete = host.completer();
    let ahead = job.read_ahead();
    host.run(StorageJob::new("warm", move || {
        job.run();
        complete(done);
    }));
    if let Some(ahead) = ahead {
        host.run(ahead);
    }
}
