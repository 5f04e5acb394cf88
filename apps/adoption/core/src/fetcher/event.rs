//! The events and effects of the mirror fetcher.

use std::time::Duration;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_metadata::Command;
use millrace_replica::{PartitionAnswer, PartitionOp};
use millrace_storage::WarmJob;
use millrace_types::{ErrorCode, TopicPartition};

/// The interval of [`Event::Tick`].
pub const TICK: Duration = Duration::from_millis(100);

/// An input of the mirror fetcher. The host answers each token exactly once.
#[derive(Debug)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// The source has answered [`Effect::Ask`], or the request has failed.
    Answered(u64, Box<Result<ResponseKind, ClientError>>),
    /// The replica has answered [`Effect::Copy`]. `ErrorCode::None` means that the batches are committed.
    Copied(u64, ErrorCode),
}

/// A request of the mirror fetcher to its host.
#[derive(Debug)]
pub enum Effect {
    /// Send a request to the source, once.
    Ask(u64, Target, Box<RequestKind>),
    /// Call a replica of this broker. The calls to one replica must stay in order.
    Copy(u64, TopicPartition, PartitionOp),
    /// Propose a change of the metadata. The mirror fetcher repeats it until the image has it.
    Propose(Command),
    /// Load pages of a log on a thread that may block. The mirror fetcher reads them again later.
    Warm(WarmJob),
}

/// Turns a replica's answer into the code of [`Event::Copied`].
#[must_use]
pub fn outcome(answer: &PartitionAnswer) -> ErrorCode {
    match answer {
        PartitionAnswer::Produced { .. } => ErrorCode::None,
        PartitionAnswer::Refused { error, .. } => error.error_code(),
        PartitionAnswer::Failed(code) => *code,
        _ => ErrorCode::UnknownServerError,
    }
}
