//! Calls between the cores (state machines) of a broker, and their answers.

use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::transaction::{TransactionRequest, TransactionResponse};
use millrace_coordinator::{GroupRequest, GroupResponse, HeldImports, JobCounts, ShareResponse};
use millrace_metadata::{Command, CommandResult};
use millrace_replica::{PartitionAnswer, PartitionOp};
use millrace_tier::point::{PausedCoordinator, PointAnswer};
use millrace_types::field::{BigEndian, Writer};
use millrace_types::{BrokerId, ErrorCode, Instant, MarkerSpan, TopicPartition, TransactionOutcome};

/// A call of one core to another.
#[derive(Debug)]
pub enum Call {
    /// A call to the replica of a partition on this broker.
    Partition(TopicPartition, PartitionOp),
    /// A call to a group coordinator. The number is the coordinator's partition of `__consumer_offsets`.
    Group(i32, GroupRequest),
    /// A call to a transaction coordinator. The number is the coordinator's partition of `__transaction_state`.
    Transaction(i32, TransactionRequest),
    /// A call to the metadata core.
    Metadata(Command),
    /// A call to the current leader of a partition, on this broker or another. Read its answer with [`Answer::routed`].
    Routed(RoutedCall),
    /// Asks for a partition's leadership to be transferred to broker `to`. The current leader may be on any broker.
    Elect {
        /// The partition.
        partition: TopicPartition,
        /// The broker that should lead.
        to: BrokerId,
        /// When to give up with `REQUEST_TIMED_OUT`.
        deadline: Instant,
    },
}

/// The answer to a [`Call`].
#[derive(Debug)]
pub enum Answer {
    /// The answer from a partition's replica.
    Partition(PartitionAnswer),
    /// The answer from a group coordinator.
    Group(GroupResponse),
    /// The answer from a transaction coordinator.
    Transaction(TransactionResponse),
    /// The answer from the metadata core.
    Metadata(CommandResult),
    /// The outcome of an election. After `Call::Elect`, `ErrorCode::None` means that the requested broker now leads.
    /// After a mere wait for an election, it means that the partition has a leader.
    Elected(ErrorCode),
    /// The answer to a routed call that went to another broker, or that could not be sent.
    Routed(RoutedAnswer),
    /// The callee is not hosted here, has stopped, or has a full queue; the code states which.
    Gone(ErrorCode),
}

impl Answer {
    /// Reads the answer to a [`Call::Routed`]. A replica or a coordinator of this broker answers such a call directly,
    /// in its own terms.
    #[must_use]
    pub fn routed(self) -> RoutedAnswer {
        match self {
            Self::Routed(answer) => answer,
            Self::Group(GroupResponse::Share(ShareResponse::Call(answer))) => RoutedAnswer::Data(answer.encode()),
            Self::Group(GroupResponse::Share(ShareResponse::Backlog(found))) => RoutedAnswer::Data(found.encode()),
            Self::Group(GroupResponse::Share(ShareResponse::Lease(times))) => RoutedAnswer::Data(times.encode()),
            Self::Group(GroupResponse::Share(ShareResponse::Jobs(all))) => RoutedAnswer::Data(JobCounts::encode(&all)),
            Self::Group(GroupResponse::Import(imported)) => RoutedAnswer::Data(imported.encode()),
            Self::Group(GroupResponse::ListImports(held)) => RoutedAnswer::Data(HeldImports::encode(&held)),
            Self::Group(GroupResponse::Fenced) => RoutedAnswer::Data(bytes::Bytes::new()),
            Self::Partition(PartitionAnswer::Point(answer)) => RoutedAnswer::Data(answer.encode()),
            Self::Transaction(TransactionResponse::Paused { epoch, stamp, missing }) => {
                RoutedAnswer::Data(PointAnswer::Paused(PausedCoordinator { epoch, stamp, missing }).encode())
            }
            Self::Partition(PartitionAnswer::MarkerCommitted { span, .. }) => marker_answer(&span),
            Self::Group(GroupResponse::MarkerWritten(Some(span))) => marker_answer(&span),
            Self::Transaction(TransactionResponse::Imported(results)) => {
                RoutedAnswer::Data(results.into_iter().map(|result| result as u8).collect())
            }
            Self::Transaction(TransactionResponse::Ended(outcome)) => {
                RoutedAnswer::Data(vec![u8::from(outcome == TransactionOutcome::Commit)].into())
            }
            Self::Partition(PartitionAnswer::Produced { .. }) | Self::Metadata(CommandResult::DeletedTopics(_)) => {
                RoutedAnswer::Done
            }
            Self::Transaction(TransactionResponse::Done) | Self::Group(GroupResponse::MarkerWritten(None)) => {
                RoutedAnswer::Done
            }
            Self::Partition(PartitionAnswer::Refused { error, .. }) => RoutedAnswer::Failed(error.error_code()),
            Self::Metadata(CommandResult::Failed(error)) => RoutedAnswer::Failed(error.code),
            Self::Partition(PartitionAnswer::Failed(error))
            | Self::Group(GroupResponse::Failed(error))
            | Self::Transaction(TransactionResponse::Failed(error))
            | Self::Gone(error) => RoutedAnswer::Failed(error),
            _ => RoutedAnswer::Failed(ErrorCode::UnknownServerError),
        }
    }
}

fn marker_answer(span: &MarkerSpan) -> RoutedAnswer {
    let mut body = Vec::new();
    Writer::<BigEndian>(&mut body).put(span);
    RoutedAnswer::Data(body.into())
}
