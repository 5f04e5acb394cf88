//! Aborts open transactions in the place of their producers.

use std::collections::BTreeSet;

use kafka_protocol::messages::EndTxnRequest;
use millrace_client::core::raw::Target;
use millrace_coordinator::transaction::TransactionState;
use millrace_host::{Brokers, text};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, ProducerId};

use super::request::{ask, check};
use super::topics::Cluster;
use super::transaction_log::open_ids;
use crate::error::{Error, Result};

/// Aborts the transactions of `producers`, as far as the cluster tells their ids. The markers follow later.
pub(crate) async fn abort(brokers: &dyn Brokers, cluster: &Cluster, producers: &BTreeSet<ProducerId>) -> Result<()> {
    let mut ids = open_ids(brokers, cluster).await?;
    ids.states.retain(|_, one| one.state == TransactionState::Ongoing && producers.contains(&one.producer.id));
    for (id, one) in ids.states {
        let request = EndTxnRequest::default().with_transactional_id(text(&id).into()).with_committed(false);
        let request = request.with_producer_id(one.producer.id.into()).with_producer_epoch(one.producer.epoch);
        let code = ask!(brokers, Target::TransactionCoordinator((*id).into()), EndTxn, request)?.error_code;
        if code == ErrorCode::TransactionalIdAuthorizationFailed.code() {
            return Err(Error::Forbidden(Operation::Write, format!("transactional id {id}")));
        }
        check("EndTxn", code, Operation::Write, &id)?;
    }
    Ok(())
}
