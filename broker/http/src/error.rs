//! Error responses: a status and `{"error", "message"}`.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::{HttpResponse, ResponseError};
use millrace_cluster::calls::CallRefusal;
use millrace_metadata::ItemError;
use millrace_protocol::conditional::{Condition, Unmet};
pub(crate) use millrace_server::metrics::traffic::error_name as name;
use millrace_server::own_client::error::RemoteError;
use millrace_server::own_client::local::LocalError;
use millrace_types::ErrorCode;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

/// An error response.
#[derive(Debug)]
pub(crate) struct ApiError {
    status: StatusCode,
    body: ErrorBody,
}

/// The body of an error.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct ErrorBody {
    /// Name of the error, such as `UNKNOWN_TOPIC_OR_PARTITION`; Kafka's name where there is one.
    error: String,
    /// A description for people.
    message: String,
    /// With status 412, the first condition that does not hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    condition: Option<Box<FailedCondition>>,
}

/// A condition of a write that does not hold.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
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

impl ApiError {
    pub(super) fn new(status: StatusCode, error: &str, message: String) -> Self {
        Self { status, body: ErrorBody { error: error.to_owned(), message, condition: None } }
    }

    /// The description for people.
    pub(super) fn message(&self) -> &str {
        &self.body.message
    }

    /// The error for an invalid request.
    pub(crate) fn bad(error: &dyn fmt::Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_REQUEST", error.to_string())
    }

    /// The error for a fault of the broker.
    pub(crate) fn internal(message: String) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN_SERVER_ERROR", message)
    }

    /// The error for a missing resource.
    pub(crate) fn missing(code: ErrorCode, message: String) -> Self {
        Self::new(StatusCode::NOT_FOUND, &name(code), message)
    }

    /// The error for a failed change of membership. Most refusals become 409 Conflict, since the request is well-formed
    /// and only the cluster's state forbids it.
    pub(super) fn of_membership(ItemError { code, message }: ItemError) -> Self {
        let status = match code {
            ErrorCode::BrokerIdNotRegistered | ErrorCode::ResourceNotFound => StatusCode::NOT_FOUND,
            ErrorCode::RequestTimedOut => StatusCode::GATEWAY_TIMEOUT,
            ErrorCode::BrokerNotAvailable | ErrorCode::ThrottlingQuotaExceeded => StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::KafkaStorageError | ErrorCode::UnknownServerError => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::CONFLICT,
        };
        Self::new(status, &name(code), message)
    }

    /// Converts a Kafka error code to an HTTP error response. Returns `Ok` for code 0 (no error).
    pub(crate) fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        let code = ErrorCode::from_code(code);
        if code == ErrorCode::None {
            return Ok(());
        }
        let message = message.filter(|message| !message.is_empty()).unwrap_or_else(|| code.message());
        Err(Self::new(status(code), &name(code), message.to_owned()))
    }
}

/// Returns the HTTP status for a Kafka error.
fn status(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::GroupIdNotFound
        | ErrorCode::ResourceNotFound => StatusCode::NOT_FOUND,
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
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

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.body.error, self.body.message)
    }
}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        self.status
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status);
        // Clients that try again and again must not keep the connections that others need.
        if self.status == StatusCode::TOO_MANY_REQUESTS {
            response.force_close();
        }
        response.json(&self.body)
    }
}

/// An error travels between brokers as its status and its body.
impl Serialize for ApiError {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.status.as_u16(), &self.body).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ApiError {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (status, body) = <(u16, ErrorBody)>::deserialize(deserializer)?;
        Ok(Self { status: StatusCode::from_u16(status).map_err(serde::de::Error::custom)?, body })
    }
}

impl From<Unmet> for ApiError {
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

impl From<LocalError> for ApiError {
    fn from(error: LocalError) -> Self {
        let (status, name) = match error {
            LocalError::Timeout(_) => (StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT"),
            LocalError::Refused | LocalError::Codec(_) => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN_SERVER_ERROR"),
        };
        Self::new(status, name, error.to_string())
    }
}

impl From<RemoteError> for ApiError {
    fn from(error: RemoteError) -> Self {
        let (status, name) = match error {
            RemoteError::Timeout(..) => (StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT"),
            RemoteError::Unreachable(..) | RemoteError::Refused(_, CallRefusal::Busy) => {
                (StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE")
            }
            RemoteError::Refused(_, CallRefusal::NotAuthenticated) => (StatusCode::FORBIDDEN, "PEER_NOT_AUTHENTICATED"),
            RemoteError::Refused(_, CallRefusal::Unsupported) => (StatusCode::CONFLICT, "UNSUPPORTED_VERSION"),
            RemoteError::Refused(_, CallRefusal::TooLarge) => (StatusCode::PAYLOAD_TOO_LARGE, "MESSAGE_TOO_LARGE"),
            RemoteError::Codec(..) => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN_SERVER_ERROR"),
        };
        Self::new(status, name, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_spelled_as_kafka_spells_them() {
        assert_eq!(name(ErrorCode::UnknownTopicOrPartition), "UNKNOWN_TOPIC_OR_PARTITION");
        assert_eq!(name(ErrorCode::InvalidConfig), "INVALID_CONFIG");
        assert!(ApiError::check(0, None).is_ok());
        let error = ApiError::check(36, Some("")).expect_err("TOPIC_ALREADY_EXISTS");
        assert_eq!(error.status, StatusCode::CONFLICT);
        assert_eq!(error.body.message, ErrorCode::TopicAlreadyExists.message());
    }
}
