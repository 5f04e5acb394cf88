//! Sends requests, and turns their error codes into errors that name the cause.

use std::sync::Arc;

use millrace_client::ClientError;
use millrace_host::Failure;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use crate::error::{Error, Result};

/// The most groups or configurations in one request.
pub(crate) const ITEMS_PER_REQUEST: usize = 200;

/// Sends a request of the API `$api`, and waits for its response.
macro_rules! ask {
    ($brokers:expr, $to:expr, $api:ident, $request:expr) => {
        match $brokers.ask($to, kafka_protocol::messages::RequestKind::$api($request)).await {
            Ok(kafka_protocol::messages::ResponseKind::$api(response)) => Ok(response),
            Ok(_) => Err($crate::error::Error::malformed(stringify!($api), "the response belongs to another API")),
            Err(error) => Err($crate::error::Error::Source(error)),
        }
    };
}
pub(crate) use ask;

/// Checks the error code for the topic or group `name`, on which the request needs `operation`.
pub(crate) fn check(api: &'static str, code: i16, operation: Operation, name: &str) -> Result<()> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(explain(ClientError::Broker { api, code, message: Some(about(name, code)) }, operation, name)),
    }
}

/// Like [`check`], for a read of a partition of the topic `name`.
pub(crate) fn failed_read(failure: Failure, operation: Operation, name: &str) -> Error {
    let mut error = failure.into_cause();
    if let ClientError::Broker { code, message, .. } = &mut error {
        message.get_or_insert_with(|| about(name, *code));
    }
    explain(error, operation, name)
}

/// A message replaces the text of its code, so a name alone would not tell the cause.
fn about(name: &str, code: ErrorCode) -> Arc<str> {
    format!("{name}: {}", code.message()).into()
}

/// Names the missing permission, if that is the cause of `error`.
pub(crate) fn explain(error: ClientError, operation: Operation, name: &str) -> Error {
    match error.code() {
        Some(ErrorCode::TopicAuthorizationFailed) => Error::Forbidden(operation, format!("topic {name}")),
        Some(ErrorCode::GroupAuthorizationFailed) => Error::Forbidden(operation, format!("group {name}")),
        Some(ErrorCode::ClusterAuthorizationFailed) => Error::Forbidden(operation, "the cluster".to_owned()),
        _ => Error::Source(error),
    }
}

/// Returns `None` if the cluster lacks the API, or has no authorizer.
pub(super) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Source(
            ClientError::UnsupportedVersion { .. }
            | ClientError::Broker { code: ErrorCode::UnsupportedVersion | ErrorCode::SecurityDisabled, .. },
        )) => Ok(None),
        result => result.map(Some),
    }
}
