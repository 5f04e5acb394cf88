//! Error responses: a status and `{"error", "message"}`.

use std::fmt;

use futures_util::future::LocalBoxFuture;
use millrace_metadata::ItemError;
use millrace_protocol::conditional::{Condition, Unmet};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{ErrorCode, Principal};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use crate::record_result::RecordResult;

/// The future result of a service.
pub type Reply<'a, T> = LocalBoxFuture<'a, Result<T, ServiceError>>;

/// The class of an error, by its number in HTTP. Brokers and the command line exchange these numbers too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StatusCode(pub u16);

#[allow(missing_docs, reason = "RFC 9110 defines them")]
impl StatusCode {
    pub const BAD_REQUEST: Self = Self(400);
    pub const UNAUTHORIZED: Self = Self(401);
    pub const FORBIDDEN: Self = Self(403);
    pub const NOT_FOUND: Self = Self(404);
    pub const CONFLICT: Self = Self(409);
    pub const GONE: Self = Self(410);
    pub const PRECONDITION_FAILED: Self = Self(412);
    pub const PAYLOAD_TOO_LARGE: Self = Self(413);
    pub const UNSUPPORTED_MEDIA_TYPE: Self = Self(415);
    pub const UNPROCESSABLE_ENTITY: Self = Self(422);
    pub const TOO_MANY_REQUESTS: Self = Self(429);
    pub const INTERNAL_SERVER_ERROR: Self = Self(500);
    pub const BAD_GATEWAY: Self = Self(502);
    pub const SERVICE_UNAVAILABLE: Self = Self(503);
    pub const GATEWAY_TIMEOUT: Self = Self(504);
}

/// The failure of a service.
#[derive(Debug, Clone)]
pub struct ServiceError {
    status: StatusCode,
    body: ErrorBody,
}

/// The body of an error.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ErrorBody {
    /// Name of the error, such as `UNKNOWN_TOPIC_OR_PARTITION`; Kafka's name where there is one.
    pub error: String,
    /// A description for people.
    message: String,
    /// With status 412, the first condition that does not hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    condition: Option<Box<FailedCondition>>,
    /// For a produce request of which no record is written, the outcome of each record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    results: Option<Box<[RecordResult]>>,
}

/// A condition of a write that does not hold.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct FailedCondition {
    /// `offset`, `revision` or `fence`.
    kind: String,
    /// The index of its record in the request.
    record: i32,
    /// The offset, revision or token that the request names.
    expected: i64,
    /// The one that the leader has found; -1 for an absent key or a free lock.
    found: i64,
}

impl ServiceError {
    /// Creates an error with the name `error`.
    pub fn new(status: StatusCode, error: &str, message: String) -> Self {
        Self { status, body: ErrorBody { error: error.to_owned(), message, condition: None, results: None } }
    }

    /// The class of the error.
    pub const fn status(&self) -> StatusCode {
        self.status
    }

    /// The JSON for the user.
    pub const fn body(&self) -> &ErrorBody {
        &self.body
    }

    /// The ACLs do not allow an operation.
    pub fn denied(principal: &Principal, operation: Operation, kind: ResourceType, name: &str) -> Self {
        let resource = match kind {
            ResourceType::Cluster => "the cluster".to_owned(),
            _ => format!("{} {name}", kind.name().to_ascii_lowercase()),
        };
        let message = format!("{principal} has no permission for {operation} on {resource}");
        Self::new(StatusCode::FORBIDDEN, &format!("{kind}_AUTHORIZATION_FAILED"), message)
    }

    /// The description for people.
    pub fn message(&self) -> &str {
        &self.body.message
    }

    /// Adds a line to the description.
    pub fn with_line(mut self, line: &str) -> Self {
        self.body.message = format!("{}\n  {line}", self.body.message);
        self
    }

    /// Adds the outcomes of the records of a produce request.
    pub(crate) fn with_results(mut self, results: Vec<RecordResult>) -> Self {
        self.body.results = Some(results.into());
        self
    }

    /// The error for a result of the metadata core that does not belong to the command.
    pub fn unexpected_result() -> Self {
        Self::internal("the metadata core has answered with the result of another command".to_owned())
    }

    /// The error for an invalid request.
    pub fn bad(error: &dyn fmt::Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_REQUEST", error.to_string())
    }

    /// The error for a fault of the broker.
    pub fn internal(message: String) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN_SERVER_ERROR", message)
    }

    /// The error for a missing resource.
    pub fn missing(code: ErrorCode, message: String) -> Self {
        Self::new(StatusCode::NOT_FOUND, &code.name(), message)
    }

    /// The error for a failed change of membership. Most refusals become 409 Conflict, since the request is well-formed
    /// and only the cluster's state forbids it.
    pub fn of_membership(ItemError { code, message }: ItemError) -> Self {
        let status = match code {
            ErrorCode::BrokerIdNotRegistered | ErrorCode::ResourceNotFound => StatusCode::NOT_FOUND,
            ErrorCode::RequestTimedOut => StatusCode::GATEWAY_TIMEOUT,
            ErrorCode::BrokerNotAvailable | ErrorCode::ThrottlingQuotaExceeded => StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::KafkaStorageError | ErrorCode::UnknownServerError => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::CONFLICT,
        };
        Self::new(status, &code.name(), message)
    }

    /// Converts a Kafka error code to an HTTP error response. Returns `Ok` for code 0 (no error).
    pub fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        let code = ErrorCode::from_code(code);
        if code == ErrorCode::None {
            return Ok(());
        }
        let message = message.filter(|message| !message.is_empty()).unwrap_or_else(|| code.message());
        Err(Self::new(status(code), &code.name(), message.to_owned()))
    }
}

/// Returns the HTTP status for a Kafka error.
pub(crate) fn status(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::GroupIdNotFound
        | ErrorCode::ResourceNotFound => StatusCode::NOT_FOUND,
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => StatusCode::FORBIDDEN,
        ErrorCode::TopicAlreadyExists
        | ErrorCode::NonEmptyGroup
        | ErrorCode::RebalanceInProgress
        | ErrorCode::SecurityDisabled
        | ErrorCode::UnsupportedVersion => StatusCode::CONFLICT,
        ErrorCode::ThrottlingQuotaExceeded => StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::InvalidTopicException
        | ErrorCode::InvalidPartitions
        | ErrorCode::InvalidReplicationFactor
        | ErrorCode::InvalidReplicaAssignment
        | ErrorCode::InvalidConfig
        | ErrorCode::InvalidRequest
        | ErrorCode::InvalidGroupId
        | ErrorCode::PolicyViolation
        | ErrorCode::UnacceptableCredential
        | ErrorCode::TopicDeletionDisabled => StatusCode::BAD_REQUEST,
        ErrorCode::RequestTimedOut => StatusCode::GATEWAY_TIMEOUT,
        ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator
        | ErrorCode::LeaderNotAvailable
        | ErrorCode::NotLeaderOrFollower => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl fmt::Display for ServiceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.body.error, self.body.message)
    }
}

/// An error travels between brokers as its status and its body.
impl Serialize for ServiceError {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.status.0, &self.body).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ServiceError {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (status, body) = <(u16, ErrorBody)>::deserialize(deserializer)?;
        Ok(Self { status: StatusCode(status), body })
    }
}

impl From<Unmet> for ServiceError {
    fn from(unmet: Unmet) -> Self {
        let Unmet { record, condition, expected, found } = unmet;
        let kind = match condition {
            Condition::Offset => "offset",
            Condition::KeyOffset => "revision",
            Condition::Fence => "fence",
        };
        let mut error = Self::new(StatusCode::PRECONDITION_FAILED, "CONDITION_FAILED", unmet.to_string());
        error.body.condition = Some(Box::new(FailedCondition { kind: kind.to_owned(), record, expected, found }));
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_spelled_as_kafka_spells_them() {
        assert_eq!(ErrorCode::UnknownTopicOrPartition.name(), "UNKNOWN_TOPIC_OR_PARTITION");
        assert_eq!(ErrorCode::InvalidConfig.name(), "INVALID_CONFIG");
        assert!(ServiceError::check(0, None).is_ok());
        let error = ServiceError::check(36, Some("")).expect_err("TOPIC_ALREADY_EXISTS");
        assert_eq!(error.status, StatusCode::CONFLICT);
        assert_eq!(error.body.message, ErrorCode::TopicAlreadyExists.message());
    }
}
