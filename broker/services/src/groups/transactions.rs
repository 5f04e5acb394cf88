//! Lists the incomplete transactions, with the records and the groups that they hold back.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{LocalBoxFuture, join_all, join3};
use kafka_protocol::messages::DescribeProducersRequest;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use millrace_host::LATEST;
use millrace_metadata::TRANSACTION_STATE;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, Offset, ProducerId, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::caller::Caller;
use crate::codec::topic_name;
use crate::history;
use crate::lag::coordinators::{self, NO_LEADER};
use crate::lag::{self, positions};
use crate::missing::Missing;
use crate::offsets::{Partitions, offsets};

/// The most transactions in a response.
const TRANSACTIONS_MAX: usize = 1_000;
/// The most groups of one transaction in a response.
const GROUPS_MAX: usize = 100;

/// The incomplete transactions of all brokers.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TransactionList {
    /// The oldest 1,000 transactions, oldest first.
    pub transactions: Vec<Transaction>,
    /// The number of all incomplete transactions.
    pub total: usize,
    /// The coordinators whose transactions are missing.
    pub missing: Vec<Missing>,
}

/// A transaction that is open, or decided but not complete.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Transaction {
    /// The transactional id of its producer.
    pub transactional_id: String,
    /// The producer id.
    pub producer_id: i64,
    /// `Ongoing`, `PrepareCommit` or `PrepareAbort`.
    pub state: String,
    /// The time at which it began.
    pub started_ms: Option<i64>,
    /// The time since it began.
    pub age_seconds: Option<f64>,
    /// The age at which the coordinator aborts it.
    pub timeout_ms: i32,
    /// The partitions that it writes to.
    pub partitions: Vec<HeldPartition>,
    /// Up to 100 groups that read its topics. It holds back those that read with `read_committed`.
    pub groups: Vec<String>,
}

/// A partition of a transaction.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HeldPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The transaction's first offset; `null` if it has no records here, or without the permission to read the topic.
    pub first_offset: Option<i64>,
    /// The offsets from `first_offset` to the high watermark, including the records of other producers.
    pub records_held_back: Option<i64>,
}

/// The filter of the list.
#[derive(Debug, Deserialize, IntoParams)]
pub struct TransactionFilter {
    /// Only the transaction with this transactional id.
    id: Option<String>,
}

/// The incomplete transactions that the user may describe, oldest first.
pub fn list_transactions(caller: Caller, filter: TransactionFilter) -> LocalBoxFuture<'static, TransactionList> {
    Box::pin(async move {
        let (mut open, missing) = all(&caller).await;
        open.retain(|one| filter.id.as_ref().is_none_or(|id| id == one.transactional_id.as_str()));
        let total = open.len();
        open.sort_by_key(|one| one.transaction_start_time_ms);
        open.truncate(TRANSACTIONS_MAX);
        if open.is_empty() {
            return TransactionList { transactions: Vec::new(), total, missing };
        }
        let mut wanted = Partitions::new();
        for (topic, partition) in open.iter().flat_map(partitions).collect::<BTreeSet<_>>() {
            wanted.entry(topic).or_default().push(partition);
        }
        // A refused DescribeProducers request would be in the audit log, although the user has not asked for it.
        wanted.retain(|topic, _| caller.may(Operation::Read, ResourceType::Topic, topic));
        let asked =
            by_leader(&caller, &wanted).into_iter().map(|(leader, wanted)| first_offsets(&caller, leader, wanted));
        let (firsts, ends, (groups, _)) =
            join3(join_all(asked), offsets(&caller, &wanted, LATEST), history::groups(&caller, |_| true)).await;
        let firsts: BTreeMap<_, _> = firsts.into_iter().flatten().collect();
        let mut readers = BTreeMap::<&str, Vec<&String>>::new();
        for (id, stats) in &groups {
            stats.topics.iter().for_each(|topic| readers.entry(topic).or_default().push(id));
        }
        let now = caller.host.now().wall;
        let transaction = |one: &TransactionState| {
            let held = |key: (String, i32)| {
                let first_offset = firsts.get(&(key.clone(), one.producer_id.0)).copied();
                let records_held_back = first_offset.zip(ends.get(&key)).map(|(first, end)| (end - first).max(0));
                HeldPartition { topic: key.0, partition: key.1, first_offset, records_held_back }
            };
            let readers = one.topics.iter().filter_map(|topic| readers.get(topic.topic.as_str()));
            let groups: BTreeSet<&String> = readers.flat_map(|ids| ids.iter().copied().take(GROUPS_MAX)).collect();
            let started_ms = Some(one.transaction_start_time_ms).filter(|started| *started > 0);
            Transaction {
                transactional_id: one.transactional_id.to_string(),
                producer_id: one.producer_id.0,
                state: one.transaction_state.to_string(),
                started_ms,
                age_seconds: started_ms.map(|started| positions::age(started, now)),
                timeout_ms: one.transaction_timeout_ms,
                partitions: partitions(one).map(held).collect(),
                groups: groups.into_iter().take(GROUPS_MAX).cloned().collect(),
            }
        };
        TransactionList { transactions: open.iter().map(transaction).collect(), total, missing }
    })
}

fn partitions(transaction: &TransactionState) -> impl Iterator<Item = (String, i32)> {
    transaction.topics.iter().flat_map(|topic| topic.partitions.iter().map(|number| (topic.topic.to_string(), *number)))
}

/// Returns the transactions of all coordinators. While an id moves, both its old and its new one may list it.
async fn all(caller: &Caller) -> (Vec<TransactionState>, Vec<Missing>) {
    let asked = coordinators::of_topic(caller, TRANSACTION_STATE).into_keys().map(|coordinator| async move {
        let broker =
            coordinator.ok_or_else(|| Missing { broker: None, reason: format!("{TRANSACTION_STATE}: {NO_LEADER}") })?;
        let open = lag::transactions::open(caller, broker).await;
        open.map_err(|error| Missing { broker: Some(broker.0), reason: error.message().to_owned() })
    });
    let mut open = BTreeMap::new();
    let mut missing = Vec::new();
    for answer in join_all(asked).await {
        match answer {
            Ok(listed) => open.extend(listed.into_iter().map(|one| (one.transactional_id.clone(), one))),
            Err(lacking) => missing.push(lacking),
        }
    }
    (open.into_values().collect(), missing)
}

/// Returns the first offset of each open transaction in the partitions of one leader, by partition and producer.
async fn first_offsets(
    caller: &Caller,
    leader: BrokerId,
    wanted: Partitions,
) -> Vec<(((String, i32), ProducerId), Offset)> {
    let topic = |(name, numbers): (String, Vec<i32>)| {
        TopicRequest::default().with_name(topic_name(&name)).with_partition_indexes(numbers)
    };
    let request = DescribeProducersRequest::default().with_topics(wanted.into_iter().map(topic).collect());
    let mut found = Vec::new();
    for topic in coordinators::read(caller, leader, &request, 0).await.unwrap_or_default().topics {
        for partition in &topic.partitions {
            for producer in partition.active_producers.iter().filter(|one| one.current_txn_start_offset >= 0) {
                let key = (topic.name.to_string(), partition.partition_index);
                found.push(((key, producer.producer_id.0), producer.current_txn_start_offset));
            }
        }
    }
    found
}

/// Groups the partitions by their leader; those without one are left out.
fn by_leader(caller: &Caller, wanted: &Partitions) -> BTreeMap<BrokerId, Partitions> {
    let directory = &caller.node.directory;
    let image = directory.image();
    let mut leaders: BTreeMap<BrokerId, Partitions> = BTreeMap::new();
    for (name, partitions) in wanted {
        let Some(topic) = image.topic(name) else { continue };
        for partition in partitions {
            if let Some(leader) = directory.leader(&TopicPartition::new(topic.id, *partition)) {
                leaders.entry(leader.broker).or_default().entry(name.clone()).or_default().push(*partition);
            }
        }
    }
    leaders
}
