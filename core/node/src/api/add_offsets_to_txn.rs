//! `AddOffsetsToTxn` (key 25): adds a group's partition of `__consumer_offsets` to a transaction, before the producer
//! commits offsets for that group.

use bytes::Bytes;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, ApiKey};
use millrace_coordinator::transaction::{AddPartitions, TransactionRequest};
use millrace_metadata::{CONSUMER_OFFSETS, Command};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Producer, TransactionFlow};

use super::access::Resource;
use super::find_coordinator::CREATION_TIMEOUT_MS;
use super::groups::{self, text};
use super::{Api, Context, Step, metadata_call, transaction_call};
use crate::wire::{self, WireError};

/// The API `AddOffsetsToTxn`.
pub(super) const API: Api = Api { key: ApiKey::AddOffsetsToTxn, min: 0, advertised_min: 0, max: 4, handle };

/// The first version whose clients know `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 2;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: AddOffsetsToTxnRequest = wire::decode(body, cx.version)?;
    let allowed = cx.require(Operation::Write, Resource::TransactionalId(&request.transactional_id));
    if let Err(error) = allowed.and_then(|()| cx.require(Operation::Read, Resource::Group(&request.group_id))) {
        return cx.reply(&AddOffsetsToTxnResponse::default().with_error_code(error.code()));
    }
    let image = cx.image();
    if image.topic(CONSUMER_OFFSETS).is_some() || transaction_call::state_topic(&image).is_none() {
        return add(cx, &request);
    }
    // Clients look for the group's coordinator only after this request, so nothing else may have created the topic.
    let ensure = Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() };
    Ok(metadata_call::then(cx, ensure, CREATION_TIMEOUT_MS, Box::new(move |cx, _| add(cx, &request))))
}

fn add(cx: &mut Context<'_>, request: &AddOffsetsToTxnRequest) -> Result<Step, WireError> {
    let image = cx.image();
    let partition = groups::partition_of(&image, &request.group_id).map_err(|_| ErrorCode::CoordinatorNotAvailable);
    let addressed = partition.and_then(|partition| {
        let add = AddPartitions {
            id: text(&request.transactional_id),
            producer: Producer { id: request.producer_id.0, epoch: request.producer_epoch },
            partitions: vec![(CONSUMER_OFFSETS.into(), partition)],
            flow: TransactionFlow::V1,
            connection: Some(cx.connection.serial),
        };
        transaction_call::address(&image, &request.transactional_id, TransactionRequest::Add(add))
    });
    transaction_call::ask(cx, addressed, |version, answer| {
        let error = transaction_call::error_code(&answer, version >= FENCED_FROM);
        wire::encode_body(&AddOffsetsToTxnResponse::default().with_error_code(error), version)
    })
}
