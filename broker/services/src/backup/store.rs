//! Calls this broker's store from a task.

use millrace_tier::{Call, Failure, Lane, Request, Response};
use tokio::sync::oneshot;

use super::format::Backup;
use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};
use crate::host::Pool;

/// Returns `None` if a get finds no object.
pub(super) async fn call(caller: &Caller, request: Request) -> Result<Option<Response>, ServiceError> {
    let (reply, outcome) = oneshot::channel();
    let is_get = matches!(request, Request::Get(..));
    caller.host.store(Call::new(Lane::Control, request, |outcome| drop(reply.send(outcome))));
    let (status, cause) = match outcome.await {
        Ok(Ok(response)) => return Ok(Some(response)),
        Ok(Err(error)) if is_get && error.failure == Failure::NotFound => return Ok(None),
        Ok(Err(error)) if error.failure == Failure::Refused => (StatusCode::CONFLICT, error.cause),
        Ok(Err(error)) => (StatusCode::SERVICE_UNAVAILABLE, error.cause),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "it is stopping".to_owned()),
    };
    Err(ServiceError::new(status, "KAFKA_STORAGE_ERROR", format!("the broker cannot use its store: {cause}")))
}

/// Reads the backup `path`. Returns `None` if it is missing or corrupt.
pub(super) async fn read(caller: &Caller, path: &str) -> Result<Option<Backup>, ServiceError> {
    let Some(Response::Bytes(bytes)) = call(caller, Request::Get(path.to_owned(), None)).await? else {
        return Ok(None);
    };
    Ok(caller.host.work(Pool::Blocking, move || Backup::decode(&bytes).ok()).await.ok().flatten())
}
