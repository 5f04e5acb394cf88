//! The three outcomes of a request: done, refused and unknown.
//!
//! - *Done*: the leader has reported success.
//! - *Refused*: no attempt has taken effect. The request is repeated if the cause may pass.
//! - *Unknown*: an attempt was lost, its answer was unusable, or its error can follow a write. The request is repeated
//!   if the cause may pass and the request is idempotent.
//!
//! Reads, routed calls and batches with a producer id are idempotent. If one attempt has an unknown outcome and a later
//! one is refused, the answer stays unknown, since the first may have taken effect. `NOT_LEADER_OR_FOLLOWER` is unknown
//! for a produce, since the next leader may commit the batch.

use millrace_client::ClientError;
use millrace_types::ErrorCode;

/// The outcome of a request. It is `Ok` only if the receiver has said so in an answer that could be read.
pub type Answer<T, E = ClientError> = Result<T, Failure<E>>;

/// The outcome of a request that is not known to be done, with the cause of its last attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure<E = ClientError> {
    /// No attempt has taken effect.
    Refused(E),
    /// An attempt may have taken effect, or may still do so.
    Unknown(E),
}

/// The error of one attempt.
pub trait Cause {
    /// Whether a later attempt may succeed.
    fn may_pass(&self) -> bool;
}

impl Cause for ClientError {
    fn may_pass(&self) -> bool {
        self.is_retriable()
    }
}

impl<E> Failure<E> {
    /// The error of the last attempt.
    pub const fn cause(&self) -> &E {
        let (Self::Refused(cause) | Self::Unknown(cause)) = self;
        cause
    }

    /// Drops the difference between refused and unknown, which does not matter for a read.
    pub fn into_cause(self) -> E {
        let (Self::Refused(cause) | Self::Unknown(cause)) = self;
        cause
    }

    /// Converts the cause.
    pub fn map<F>(self, convert: impl FnOnce(E) -> F) -> Failure<F> {
        match self {
            Self::Refused(cause) => Failure::Refused(convert(cause)),
            Self::Unknown(cause) => Failure::Unknown(convert(cause)),
        }
    }

    /// Whether the request may have taken effect.
    pub const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }

    /// A refusal says nothing about an earlier attempt, so that one's doubt remains.
    pub(crate) fn after(self, was_unknown: bool) -> Self {
        if was_unknown { Self::Unknown(self.into_cause()) } else { self }
    }
}

impl<E: Cause> Failure<E> {
    pub(crate) fn allows_retry(&self, is_idempotent: bool) -> bool {
        self.cause().may_pass() && (is_idempotent || !self.is_unknown())
    }
}

impl Failure {
    /// The Kafka error code that describes the cause best.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self.cause() {
            ClientError::NoLeader { .. } => ErrorCode::LeaderNotAvailable,
            cause => cause.code().unwrap_or(ErrorCode::BrokerNotAvailable),
        }
    }

    /// The cause in words, for a message that names the partition itself.
    #[must_use]
    pub fn reason(&self) -> String {
        match self.cause() {
            ClientError::NoLeader { .. } => "the partition has no leader".to_owned(),
            ClientError::Broker { code, message, .. } => {
                message.as_deref().filter(|text| !text.is_empty()).unwrap_or_else(|| code.message()).to_owned()
            }
            cause => cause.to_string(),
        }
    }

    pub(crate) fn missing(api: &'static str) -> Self {
        let message = Some("the leader's answer lacks the partition".into());
        Self::Unknown(ClientError::Broker { api, code: ErrorCode::BrokerNotAvailable, message })
    }

    /// Only the codes that a leader gives before it appends are refusals. `NOT_LEADER_OR_FOLLOWER` is not among them:
    /// a deposed leader also gives it for a batch that its successor may commit.
    pub(crate) fn of_append(code: ErrorCode, message: Option<&str>) -> Self {
        let cause = ClientError::Broker { api: "Produce", code, message: message.map(Into::into) };
        match code {
            ErrorCode::CorruptMessage
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp
            | ErrorCode::InvalidTopicException
            | ErrorCode::MessageTooLarge
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::OffsetOutOfRange
            | ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::PolicyViolation
            | ErrorCode::RecordListTooLarge
            | ErrorCode::TopicAuthorizationFailed
            | ErrorCode::UnknownProducerId
            | ErrorCode::UnsupportedCompressionType => Self::Refused(cause),
            _ => Self::Unknown(cause),
        }
    }
}
