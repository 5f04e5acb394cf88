//! The transactions of a cluster.

use std::collections::BTreeSet;

use kafka_protocol::messages::ListTransactionsRequest;
use millrace_ask::{Brokers, text, together};
use millrace_client::core::raw::Target;
use millrace_types::acl::Operation;

use super::request::{ask, check, optional};
use super::topics::Cluster;
use crate::error::Result;

/// Lists the transactional ids whose commit is decided, and may lack markers. Kafka tells them from version 3.0 on, and
/// only those that the user may describe.
pub async fn committing(brokers: &dyn Brokers, cluster: &Cluster) -> Result<BTreeSet<String>> {
    let list = async |broker: &i32| {
        let request = ListTransactionsRequest::default().with_state_filters(vec![text("PrepareCommit")]);
        let response = ask!(brokers, Target::Broker(*broker), ListTransactions, request)?;
        check("ListTransactions", response.error_code, Operation::Describe, "")?;
        Ok(response.transaction_states)
    };
    let mut ids = BTreeSet::new();
    for listed in together(cluster.brokers.iter().map(list)).await {
        ids.extend(optional(listed)?.into_iter().flatten().map(|row| row.transactional_id.to_string()));
    }
    Ok(ids)
}
