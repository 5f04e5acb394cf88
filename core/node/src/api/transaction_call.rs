//! Common code of the APIs that a transaction coordinator serves: finds the coordinators, and collects their answers.

use millrace_cluster::calls::coordinator_partition;
use millrace_coordinator::transaction::{TransactionRequest, TransactionResponse};
use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, TRANSACTION_STATE, Topic};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::Resource;
use super::{Context, Step, gather};
use crate::call::{Answer, Call};
use crate::wire::{Frame, WireError};

/// The reason for closing the connection of a delayed request.
pub(super) const SUPERSEDED: &str = "its producer has continued the transaction on a newer connection";

/// The answer of a coordinator, or the error code of the request.
pub(super) type Answered = Result<TransactionResponse, ErrorCode>;

/// A request with the coordinator's partition of `__transaction_state`, or the error code if it cannot be sent.
pub(super) type RoutedRequest = Result<(i32, TransactionRequest), ErrorCode>;

/// Returns `__transaction_state`, if coordinators may use it.
///
/// Release 0.1.0 let clients create an ordinary topic of that name. It is not used until `FindCoordinator` has given it
/// the settings of an internal topic.
pub(super) fn state_topic(image: &Image) -> Option<&Topic> {
    if !image.membership().supports(Feature::Transactions) {
        return None;
    }
    image.topic(TRANSACTION_STATE).filter(|topic| topic.settings.compact).map(|topic| &**topic)
}

/// Like [`address`], for a client that needs the permission for `operation` on the transactional id.
pub(super) fn address_for(
    cx: &mut Context<'_>,
    operation: Operation,
    id: &str,
    request: TransactionRequest,
) -> RoutedRequest {
    cx.require(operation, Resource::TransactionalId(id))?;
    address(&cx.image(), id, request)
}

/// Addresses `request` to the coordinator of the transactional id `id`.
///
/// Fails with `NOT_COORDINATOR` if `__transaction_state` does not exist. The client then sends `FindCoordinator`, which
/// creates the topic.
pub(super) fn address(image: &Image, id: &str, request: TransactionRequest) -> RoutedRequest {
    if !image.membership().supports(Feature::Transactions) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let partition = state_topic(image).and_then(|topic| coordinator_partition(id, topic.partition_count()));
    Ok((partition.ok_or(ErrorCode::NotCoordinator)?, request))
}

/// Sends one request. `finish` gets the API version and the answer, and builds the response.
pub(super) fn ask<F>(cx: &mut Context<'_>, request: RoutedRequest, finish: F) -> Result<Step, WireError>
where
    F: FnOnce(i16, Answered) -> Result<Frame, WireError> + Send + 'static,
{
    ask_all(cx, vec![request], move |version, mut answers| {
        finish(version, answers.pop().unwrap_or(Err(ErrorCode::UnknownServerError)))
    })
}

/// Sends the requests. `finish` gets the API version and one answer for each request, and builds the response.
pub(super) fn ask_all<F>(cx: &mut Context<'_>, requests: Vec<RoutedRequest>, finish: F) -> Result<Step, WireError>
where
    F: FnOnce(i16, Vec<Answered>) -> Result<Frame, WireError> + Send + 'static,
{
    let refusals: Vec<Option<ErrorCode>> = requests.iter().map(|request| request.as_ref().err().copied()).collect();
    let calls = requests.into_iter().flatten().map(|(partition, request)| Call::Transaction(partition, request));
    gather::all(cx, calls, move |version, answers| {
        if answers.iter().any(|answer| matches!(answer, Answer::Transaction(TransactionResponse::Superseded))) {
            return Ok(Step::Close(SUPERSEDED));
        }
        let mut answers = answers.into_iter().map(read);
        let answers = refusals.into_iter().filter_map(|refusal| refusal.map(Err).or_else(|| answers.next()));
        finish(version, answers.collect()).map(Step::Reply)
    })
}

/// Reads the answer of a transaction coordinator.
pub(super) fn read(answer: Answer) -> Answered {
    match answer {
        // The queue to the coordinator's thread is full. Not all clients repeat a request that has timed out.
        Answer::Gone(ErrorCode::RequestTimedOut) => Err(ErrorCode::CoordinatorLoadInProgress),
        Answer::Transaction(TransactionResponse::Failed(error)) | Answer::Gone(error) => Err(error),
        Answer::Transaction(response) => Ok(response),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Returns the error code of an answer on the wire. A client that does not know `PRODUCER_FENCED` (KIP-588) gets
/// `INVALID_PRODUCER_EPOCH` instead.
pub(super) fn error_code(answer: &Answered, knows_fenced: bool) -> i16 {
    match answer {
        Ok(_) => ErrorCode::None.code(),
        Err(ErrorCode::ProducerFenced) if !knows_fenced => ErrorCode::InvalidProducerEpoch.code(),
        Err(error) => error.code(),
    }
}
