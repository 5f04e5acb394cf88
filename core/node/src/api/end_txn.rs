//! `EndTxn` (key 26): commits or aborts a transaction. The response is sent when the decision is committed, which is
//! before the partitions have their markers.

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, EndTxnRequest, EndTxnResponse};
use millrace_coordinator::transaction::{EndTransaction, TransactionRequest, TransactionResponse};
use millrace_types::acl::Operation;
use millrace_types::{Producer, TransactionFlow, TransactionOutcome};

use super::groups::text;
use super::{Api, Context, Step, apps, transaction_call};
use crate::wire::{self, WireError};

/// The API `EndTxn`.
pub(super) const API: Api = Api { key: ApiKey::EndTxn, min: 0, advertised_min: 0, max: 5, handle };

/// The first version whose clients know `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 2;
/// The first version in which every transaction ends with a new epoch (KIP-890).
const NEW_FLOW_FROM: i16 = 5;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: EndTxnRequest = wire::decode(body, cx.version)?;
    let end = EndTransaction {
        id: text(&request.transactional_id),
        producer: Producer { id: request.producer_id.0, epoch: request.producer_epoch },
        outcome: if request.committed { TransactionOutcome::Commit } else { TransactionOutcome::Abort },
        flow: if cx.version >= NEW_FLOW_FROM { TransactionFlow::V2 } else { TransactionFlow::V1 },
        connection: cx.connection.serial,
    };
    let end =
        transaction_call::address_for(cx, Operation::Write, &request.transactional_id, TransactionRequest::End(end));
    let image = cx.image();
    let is_commit = request.committed;
    transaction_call::ask(cx, end, move |version, mut answer| {
        if is_commit && let Err(error) = &mut answer {
            *error = apps::error_of_commit(&image, *error);
        }
        let mut response =
            EndTxnResponse::default().with_error_code(transaction_call::error_code(&answer, version >= FENCED_FROM));
        if let Ok(TransactionResponse::Producer(next)) = answer
            && version >= NEW_FLOW_FROM
        {
            response = response.with_producer_id(next.id.into()).with_producer_epoch(next.epoch);
        }
        wire::encode_body(&response, version)
    })
}
