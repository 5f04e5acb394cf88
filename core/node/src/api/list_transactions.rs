//! `ListTransactions` (key 66): lists the transactional ids of all coordinators on this broker (KIP-664).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::list_transactions_response::TransactionState as Listed;
use kafka_protocol::messages::{ApiKey, ListTransactionsRequest, ListTransactionsResponse, TransactionalId};
use millrace_coordinator::Pattern;
use millrace_coordinator::transaction::{TransactionFilter, TransactionRequest, TransactionResponse, TransactionState};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::{Permissions, Resource};
use super::groups::{distinct, string};
use super::transaction_call::{self, Answered};
use super::{Api, Context, Step, elections, listing};
use crate::call::Call;
use crate::wire::{self, WireError};

/// The API `ListTransactions`.
pub(super) const API: Api = Api { key: ApiKey::ListTransactions, min: 0, advertised_min: 0, max: 2, handle };

/// The maximum [`Pattern::cost`] of matching all ids, which bounds the time that one request occupies its thread. It is
/// enough for 100,000 ids of 40 bytes and an ordinary pattern.
const MAX_MATCH_COST: usize = 16 << 30;

/// How long the list fails for an overdue election. Flink aborts only listed transactions, and retries for a minute.
const GRACE_PERIOD: Duration = Duration::from_secs(15);

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    elections::hold(cx, body, |cx, _| Ok(listing::leaders(cx, transaction_call::state_topic(&cx.image()))), list)
}

fn list(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ListTransactionsRequest = wire::decode(body, cx.version)?;
    let pattern = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
    let Ok(pattern) = pattern.map(Pattern::new).transpose() else {
        return cx.reply(&failed(ErrorCode::InvalidRegularExpression));
    };
    let filter = Arc::new(TransactionFilter {
        states: request.state_filters.iter().map(ToString::to_string).collect(),
        producers: request.producer_id_filters.iter().map(|id| id.0).collect(),
        older_than: u64::try_from(request.duration_filter).ok().map(Duration::from_millis),
    });
    let unknown = distinct(request.state_filters.into_iter().filter(|name| !TransactionState::is_known(name)));
    let image = cx.image();
    let topic = transaction_call::state_topic(&image);
    let call = |partition| Call::Transaction(partition, TransactionRequest::List(Arc::clone(&filter)));
    let rights = cx.rights();
    listing::ask(cx, topic, GRACE_PERIOD, call, move |version, answers| {
        let answers = answers.into_iter().map(transaction_call::read).collect();
        let response = merge(answers, pattern.as_ref(), &rights).map_or_else(failed, |listed| {
            ListTransactionsResponse::default().with_unknown_state_filters(unknown).with_transaction_states(listed)
        });
        wire::encode_body(&response, version)
    })
}

/// Merges the lists of all coordinators. Fails if one of them has failed, because the client could not tell an
/// incomplete list from a complete one.
fn merge(answers: Vec<Answered>, pattern: Option<&Pattern>, rights: &Permissions) -> Result<Vec<Listed>, ErrorCode> {
    let mut all = Vec::new();
    for answer in answers {
        match answer {
            Ok(TransactionResponse::Listed(listed)) => all.extend(listed),
            Ok(_) => return Err(ErrorCode::UnknownServerError),
            Err(error) => return Err(error),
        }
    }
    all.retain(|listed| rights.allows(Operation::Describe, Resource::TransactionalId(&listed.id)));
    if let Some(pattern) = pattern {
        if all.iter().map(|listed| pattern.cost(&listed.id)).fold(0, usize::saturating_add) > MAX_MATCH_COST {
            return Err(ErrorCode::InvalidRegularExpression);
        }
        all.retain(|listed| pattern.matches(&listed.id));
    }
    all.sort_by(|one, other| one.id.cmp(&other.id));
    let listed = all.iter().map(|listed| {
        Listed::default()
            .with_transactional_id(TransactionalId(string(&listed.id)))
            .with_producer_id(listed.producer.into())
            .with_transaction_state(string(listed.state.name()))
    });
    Ok(listed.collect())
}

fn failed(error: ErrorCode) -> ListTransactionsResponse {
    ListTransactionsResponse::default().with_error_code(error.code())
}
