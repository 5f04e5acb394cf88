//! The HTTP form of the errors of adoption.

use millrace_mirror::error::Error;
use millrace_services::error::{ServiceError, StatusCode};
use millrace_types::ErrorCode;

pub(super) fn refusal(error: Error) -> ServiceError {
    match error {
        Error::Source(_) => ServiceError::new(StatusCode::BAD_GATEWAY, "SOURCE_FAILED", error.to_string()),
        Error::Forbidden(..) => {
            ServiceError::new(StatusCode::BAD_GATEWAY, "SOURCE_AUTHORIZATION_FAILED", error.to_string())
        }
        Error::Invalid(_) => ServiceError::bad(&error),
        Error::NoLink => ServiceError::new(StatusCode::CONFLICT, "NO_LINK", error.to_string()),
        Error::UnderWay => ServiceError::new(StatusCode::CONFLICT, "UNDER_WAY", error.to_string()),
        Error::Refused(conditions) => {
            ServiceError::new(StatusCode::CONFLICT, "ADOPTION_REFUSED", conditions.join("\n"))
        }
        Error::Here(error) if error.code == ErrorCode::UnknownTopicOrPartition => {
            ServiceError::missing(error.code, error.message)
        }
        Error::Here(error) => ServiceError::of_membership(error),
    }
}
