//! Reads the incomplete transactions of a coordinator.

use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::{DescribeTransactionsRequest, ListTransactionsRequest};
use kafka_protocol::protocol::StrBytes;
use millrace_types::BrokerId;

use super::coordinators::read;
use crate::caller::Caller;
use crate::error::ServiceError;

/// The states in which a transaction holds back `read_committed` consumers.
const OPEN: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];

/// The most transactions in one request, so that it does not occupy a coordinator's thread for long.
const TRANSACTIONS_PER_REQUEST: usize = 1_000;

/// Returns the incomplete transactions of `coordinator` that the caller may describe.
pub(crate) async fn open(caller: &Caller, coordinator: BrokerId) -> Result<Vec<TransactionState>, ServiceError> {
    let request = ListTransactionsRequest::default().with_state_filters(OPEN.map(StrBytes::from_static_str).to_vec());
    let listed = read(caller, coordinator, &request, 0).await?;
    ServiceError::check(listed.error_code, None)?;
    let mut open = Vec::new();
    for listed in listed.transaction_states.chunks(TRANSACTIONS_PER_REQUEST) {
        let ids = listed.iter().map(|one| one.transactional_id.clone()).collect();
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        let described = read(caller, coordinator, &request, 0).await?.transaction_states;
        // A transaction may have ended since the list was made.
        open.extend(described.into_iter().filter(|one| one.error_code == 0 && OPEN.contains(&&*one.transaction_state)));
    }
    Ok(open)
}
