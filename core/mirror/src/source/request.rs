//! Sends requests, and turns their error codes into errors that name the cause.

use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use millrace_client::ClientError;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use crate::error::{Error, Result};

/// The most groups or configurations in one request.
pub(crate) const BATCH: usize = 200;

/// The most requests or calls that one step has in flight.
const IN_FLIGHT: usize = 24;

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

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Checks the error code for the topic or group `name`, on which the request needs `operation`.
pub(crate) fn check(api: &'static str, code: i16, operation: Operation, name: &str) -> Result<()> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(explain(ClientError::Broker { api, code, message: Some(name.into()) }, operation, name)),
    }
}

/// Names the missing permission, if that is the cause of `error`.
pub(super) fn explain(error: ClientError, operation: Operation, name: &str) -> Error {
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

/// Runs a bounded number of `futures` at a time, and returns their outputs in order.
pub(crate) async fn together<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut futures = futures.into_iter().peekable();
    let mut outputs = Vec::new();
    while futures.peek().is_some() {
        outputs.extend(join_all(futures.by_ref().take(IN_FLIGHT)).await);
    }
    outputs
}
