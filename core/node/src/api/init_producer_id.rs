//! `InitProducerId` (key 22): returns a producer id and epoch to an idempotent or a transactional producer (KIP-98,
//! KIP-360).

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, InitProducerIdRequest, InitProducerIdResponse};
use millrace_coordinator::transaction::{InitProducer, TransactionRequest, TransactionResponse};
use millrace_metadata::config::Difference;
use millrace_metadata::membership::{MembershipCommand, MembershipResult};
use millrace_metadata::{Command, CommandResult};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, NO_PRODUCER_ID, Producer};

use super::access::Resource;
use super::groups::text;
use super::transaction_call::{self, Answered};
use super::{Api, Context, Step, metadata_call};
use crate::fidelity::{self, TRANSACTION_CHECK_MS};
use crate::wire::{self, Frame, WireError};

/// The API `InitProducerId`.
pub(super) const API: Api = Api { key: ApiKey::InitProducerId, min: 0, advertised_min: 0, max: 5, handle };

/// The first version whose clients know `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 4;
/// The value for a missing producer epoch.
const NO_EPOCH: i16 = -1;
/// How long a request waits for a new range of producer ids, before it takes one of the last ids of the old range.
const RESERVATION_TIMEOUT_MS: i32 = 1_000;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: InitProducerIdRequest = wire::decode(body, cx.version)?;
    if let Err(error) = check(cx, &request) {
        return respond(cx.version, Err(error)).map(Step::Reply);
    }
    if !cx.shared.producer_ids.is_nearly_used_up() {
        return init(cx, &request);
    }
    let finish: metadata_call::Continue = Box::new(move |cx, result| {
        if let CommandResult::Membership(MembershipResult::Reserved(number)) = result {
            cx.shared.producer_ids.continue_with(number);
        }
        init(cx, &request)
    });
    let reserve = Command::Membership(MembershipCommand::ReserveProducerIds);
    Ok(metadata_call::then(cx, reserve, RESERVATION_TIMEOUT_MS, finish))
}

/// Checks the permission. A producer without transactions needs none of its own if it may write to a topic (KIP-679).
fn check(cx: &mut Context<'_>, request: &InitProducerIdRequest) -> Result<(), ErrorCode> {
    match &request.transactional_id {
        Some(id) => cx.require(Operation::Write, Resource::TransactionalId(id)),
        None if cx.may_write_somewhere() => Ok(()),
        None => cx.require(Operation::IdempotentWrite, Resource::Cluster),
    }
}

fn init(cx: &mut Context<'_>, request: &InitProducerIdRequest) -> Result<Step, WireError> {
    let current = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
    let has_id = current.id != NO_PRODUCER_ID;
    let answer = match &request.transactional_id {
        _ if has_id != (current.epoch != NO_EPOCH) => Err(ErrorCode::InvalidRequest),
        Some(id) if id.is_empty() => Err(ErrorCode::InvalidRequest),
        Some(id) => {
            let timeout_ms = request.transaction_timeout_ms;
            // A test that waits for a timeout sets a short one.
            if timeout_ms.unsigned_abs() < TRANSACTION_CHECK_MS {
                fidelity::warn(cx.fidelity(), Difference::TransactionTimeout, id);
            }
            let current = has_id.then_some(current);
            let client = cx.connection.owner(&cx.image());
            let init = TransactionRequest::Init(InitProducer { id: text(id), timeout_ms, current, client });
            return transaction_call::ask(cx, transaction_call::address(&cx.image(), id, init), respond);
        }
        // A producer without transactions always gets a fresh producer id, even if it sends its previous one. The broker
        // does not track the epochs of such producers. If it reused the id, new batches could clash with old ones that
        // are still in flight.
        None => cx.shared.producer_ids.next().map(|id| TransactionResponse::Producer(Producer { id, epoch: 0 })),
    };
    respond(cx.version, answer).map(Step::Reply)
}

fn respond(version: i16, answer: Answered) -> Result<Frame, WireError> {
    let producer = match answer {
        Ok(TransactionResponse::Producer(producer)) => producer,
        _ => Producer { id: NO_PRODUCER_ID, epoch: NO_EPOCH },
    };
    let response = InitProducerIdResponse::default()
        .with_error_code(transaction_call::error_code(&answer, version >= FENCED_FROM))
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch);
    wire::encode_body(&response, version)
}
