//! The transactions and transactional ids of a cluster. Kafka tells them from version 3.0 on, and only those that the
//! user may describe.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::messages::list_transactions_response::TransactionState as Listed;
use kafka_protocol::messages::{DescribeTransactionsRequest, ListTransactionsRequest};
use millrace_client::core::raw::Target;
use millrace_coordinator::transaction::{DescribedTransaction, TransactionState, series_of};
use millrace_host::{Brokers, text, together};
use millrace_metadata::TRANSACTION_STATE;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Producer, TransactionOutcome};

use super::request::{ITEMS_PER_REQUEST, ask, check, optional};
use super::topics::{Cluster, confirm_coordinators, coordinators};
use crate::error::{Error, Result};

/// The idle ids that all series keep together, unless that leaves one of them fewer than the second number.
const IDS_OF_ALL_SERIES: usize = 10_000;
const IDS_OF_ONE_SERIES: usize = 8;

/// The transactional ids of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Ids {
    pub(crate) states: BTreeMap<Arc<str>, DescribedTransaction>,
    /// The number of old ids of series that are left out.
    pub(crate) left_out: usize,
}

/// Lists the transactional ids whose commit is decided, and may lack markers.
pub async fn committing(brokers: &dyn Brokers, cluster: &Cluster) -> Result<BTreeSet<String>> {
    let listed = list(brokers, cluster, &["PrepareCommit"]).await?;
    Ok(listed.iter().map(|(_, row)| row.transactional_id.to_string()).collect())
}

/// Lists the ids that have one of `states`, or all ids, each with its broker.
async fn list(brokers: &dyn Brokers, cluster: &Cluster, states: &[&str]) -> Result<Vec<(i32, Listed)>> {
    let list = async |broker: &i32| {
        let request = ListTransactionsRequest::default().with_state_filters(states.iter().copied().map(text).collect());
        let response = ask!(brokers, Target::Broker(*broker), ListTransactions, request)?;
        check("ListTransactions", response.error_code, Operation::Describe, "")?;
        Ok(response.transaction_states)
    };
    let before = coordinators(brokers, Target::Any, TRANSACTION_STATE).await?;
    let leaders = before.iter().filter_map(|leader| leader.broker);
    let asked: BTreeSet<i32> = cluster.brokers.iter().copied().chain(leaders).collect();
    let mut rows = Vec::new();
    for (broker, listed) in asked.iter().zip(together(asked.iter().map(list)).await) {
        rows.extend(optional(listed)?.into_iter().flatten().map(|row| (*broker, row)));
    }
    confirm_coordinators(brokers, TRANSACTION_STATE, &before).await?;
    Ok(rows)
}

/// Describes the ids that have one of `states`, or all ids.
pub(crate) async fn described_ids(brokers: &dyn Brokers, cluster: &Cluster, states: &[&str]) -> Result<Ids> {
    let rows = list(brokers, cluster, states).await?;
    let idle = rows.iter().filter(|(_, row)| state_of(&row.transaction_state).is_idle());
    let old = old_ids(idle.map(|(_, row)| row.transactional_id.as_str()));
    let wanted: Vec<_> = rows.iter().filter(|(_, row)| !old.contains(row.transactional_id.as_str())).collect();
    let chunks = wanted.chunk_by(|one, next| one.0 == next.0).flat_map(|all| all.chunks(ITEMS_PER_REQUEST));
    let describe = async |chunk: &[&(i32, Listed)]| {
        let ids = chunk.iter().map(|(_, row)| row.transactional_id.clone()).collect();
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        ask!(brokers, Target::Broker(chunk[0].0), DescribeTransactions, request)
    };
    let mut ids = Ids { states: BTreeMap::new(), left_out: old.len() };
    for response in together(chunks.map(describe)).await {
        for row in optional(response)?.into_iter().flat_map(|response| response.transaction_states) {
            if row.error_code == ErrorCode::TransactionalIdNotFound.code() {
                continue;
            }
            check("DescribeTransactions", row.error_code, Operation::Describe, &row.transactional_id)?;
            if row.producer_id.0 < 0 || i16::try_from(row.transactional_id.len()).is_err() {
                return Err(Error::malformed("DescribeTransactions", "an id is too long, or has no producer"));
            }
            let state = DescribedTransaction {
                state: state_of(&row.transaction_state),
                producer: Producer { id: row.producer_id.0, epoch: row.producer_epoch },
                timeout_ms: row.transaction_timeout_ms,
                started: row.transaction_start_time_ms,
                topics: row.topics.into_iter().map(|one| (one.topic.as_str().into(), one.partitions)).collect(),
            };
            ids.states.insert(row.transactional_id.as_str().into(), state);
        }
    }
    Ok(ids)
}

/// Returns a warning if the user may not describe all ids. A list would only be shorter.
pub(crate) async fn hidden_ids(brokers: &dyn Brokers) -> Option<String> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text("millrace-probe").into()]);
    let row = ask!(brokers, Target::Any, DescribeTransactions, request).ok()?.transaction_states.pop()?;
    let warning =
        "a promotion may miss transactions: allow the link's user --transactional-id '*' --operation Describe";
    (row.error_code == ErrorCode::TransactionalIdAuthorizationFailed.code()).then(|| warning.to_owned())
}

/// In Kafka's other states, an id is about to be fenced or deleted.
fn state_of(name: &str) -> TransactionState {
    TransactionState::named(name).unwrap_or(TransactionState::Prepare(TransactionOutcome::Abort))
}

/// Returns those of the `idle` ids that many later ones of their series follow. Flink leaves one behind at each
/// checkpoint, and needs only the last few again.
pub(super) fn old_ids<'a>(idle: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let mut all = BTreeMap::<&str, Vec<(Reverse<i64>, &str)>>::new();
    for (id, (series, number)) in idle.filter_map(|id| Some((id, series_of(id)?))) {
        all.entry(series).or_default().push((Reverse(number), id));
    }
    let kept = IDS_OF_ONE_SERIES.max(IDS_OF_ALL_SERIES / all.len().max(1));
    all.values_mut().for_each(|ids| ids.sort_unstable());
    all.into_values().flat_map(|ids| ids.into_iter().skip(kept)).map(|(_, id)| id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lowest_numbers_of_a_long_series_are_old() {
        let ids: Vec<_> = (0..5_002).flat_map(|at| [format!("sink-0-{at}"), format!("app-{at}")]).collect();
        let old = old_ids(ids.iter().map(String::as_str).chain(["sink-1-0"]));
        assert_eq!(old, BTreeSet::from(["sink-0-0", "sink-0-1"]));
    }
}
