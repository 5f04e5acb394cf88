//! Aborts a transaction as Kafka's `forceTerminateTransaction` does: a new epoch of its id fences the producer.

use std::time::Duration;

use kafka_protocol::messages::{DescribeTransactionsRequest, InitProducerIdRequest, TransactionalId};
use millrace_host::text;
use millrace_metadata::TRANSACTION_STATE;
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, ResourceType};

use crate::caller::Caller;
use crate::error::{Reply, ServiceError};
use crate::lag::coordinators;

/// How long the markers of the abort may take, and how often the coordinator is asked.
const TIMEOUT: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_millis(50);

/// Aborts the open transaction of a transactional id.
pub fn abort_transaction(caller: Caller, id: String) -> Reply<'static, ()> {
    Box::pin(async move {
        caller.require(Operation::Write, ResourceType::TransactionalId, &id)?;
        let missing = || ServiceError::missing(ErrorCode::ResourceNotFound, format!("{id} has no open transaction"));
        // FindCoordinator would create the topic.
        caller.node.directory.image().topic(TRANSACTION_STATE).ok_or_else(missing)?;
        let coordinator = coordinators::of_transaction(&caller, &id).await?;
        let named = TransactionalId(text(&id));
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![named.clone()]);
        let found = caller.ask(coordinator, &request, 0).await?.transaction_states.pop().ok_or_else(missing)?;
        if found.error_code != ErrorCode::TransactionalIdNotFound.code() {
            ServiceError::check(found.error_code, None)?;
        }
        if found.transaction_state.as_str() != "Ongoing" {
            return Err(missing());
        }
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(named))
            .with_transaction_timeout_ms(found.transaction_timeout_ms);
        let deadline = caller.host.instant().after(TIMEOUT);
        let mut code = caller.ask(coordinator, &request, 4).await?.error_code;
        while code == ErrorCode::ConcurrentTransactions.code() {
            if caller.host.instant() >= deadline {
                let text = "the abort has begun, but not all partitions have taken its marker within 10 s";
                return ServiceError::check(ErrorCode::RequestTimedOut.code(), Some(text));
            }
            caller.host.sleep(INTERVAL).await;
            code = caller.ask(coordinator, &request, 4).await?.error_code;
        }
        ServiceError::check(code, None)?;
        caller.changed(format!("aborted the transaction of {id}"));
        Ok(())
    })
}
