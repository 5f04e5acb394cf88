//! `DescribeTransactions` (key 65): returns the state of transactional ids that this broker coordinates (KIP-664).

use bytes::Bytes;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{ApiKey, DescribeTransactionsRequest, DescribeTransactionsResponse, TopicName};
use millrace_coordinator::transaction::{TransactionRequest, TransactionResponse};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::Permissions;
use super::groups::{distinct, string, text};
use super::transaction_call::{self, Answered};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `DescribeTransactions`.
pub(super) const API: Api = Api { key: ApiKey::DescribeTransactions, min: 0, advertised_min: 0, max: 0, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeTransactionsRequest = wire::decode(body, cx.version)?;
    let ids = distinct(request.transactional_ids);
    let rights = cx.rights();
    let requests = ids
        .iter()
        .map(|id| transaction_call::address_for(cx, Operation::Describe, id, TransactionRequest::Describe(text(id))));
    let requests = requests.collect();
    transaction_call::ask_all(cx, requests, move |version, answers| {
        let states = ids.into_iter().zip(answers).map(|(id, answer)| state(answer, &rights).with_transactional_id(id));
        wire::encode_body(&DescribeTransactionsResponse::default().with_transaction_states(states.collect()), version)
    })
}

fn state(answer: Answered, rights: &Permissions) -> TransactionState {
    let Ok(TransactionResponse::Described(described)) = answer else {
        return TransactionState::default()
            .with_error_code(answer.err().unwrap_or(ErrorCode::UnknownServerError).code());
    };
    let topics = described.topics.into_iter().filter(|(name, _)| rights.sees_topic(name));
    let topics = topics
        .map(|(name, numbers)| TopicData::default().with_topic(TopicName(string(&name))).with_partitions(numbers));
    TransactionState::default()
        .with_transaction_state(string(described.state.name()))
        .with_transaction_timeout_ms(described.timeout_ms)
        .with_transaction_start_time_ms(described.started)
        .with_producer_id(described.producer.id.into())
        .with_producer_epoch(described.producer.epoch)
        .with_topics(topics.collect())
}
