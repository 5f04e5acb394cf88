//! Hands the source's transactional ids to our coordinators (rule E17).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_cluster::calls::{RoutedCall, coordinator_partition};
use millrace_coordinator::transaction::{IdImport, ImportedId, TransactionImport};
use millrace_host::{RetryBudget, routed, together};
use millrace_metadata::{Command, CommandResult, ItemError, TRANSACTION_STATE};
use millrace_types::{ErrorCode, Marker, TopicPartition};

use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::source::ITEMS_PER_REQUEST;
use crate::timing::Timing;

/// Creates the coordinators, unless they exist.
pub(crate) async fn start_coordinators(here: &dyn LocalCluster) -> Result<()> {
    if here.image().topic(TRANSACTION_STATE).is_none_or(|topic| !topic.settings.compact)
        && let CommandResult::Failed(error) =
            here.submit(Command::EnsureInternalTopic { name: TRANSACTION_STATE.to_owned() }).await
    {
        return Err(error.into());
    }
    Ok(())
}

/// Imports `ids`, which were read after the metadata epoch `read`. Returns those that a coordinator has refused. The
/// first ones get the room.
pub(crate) async fn import(
    here: &dyn LocalCluster,
    timing: Timing,
    read: u64,
    ids: &[ImportedId],
) -> Result<BTreeMap<Arc<str>, IdImport>> {
    let mut refused = BTreeMap::new();
    if ids.is_empty() {
        return Ok(refused);
    }
    start_coordinators(here).await?;
    let failed =
        |code: ErrorCode| Error::from(ItemError::new(code, format!("transactional ids have not arrived: {code}")));
    let image = here.image();
    let topic = image.topic(TRANSACTION_STATE).ok_or_else(|| failed(ErrorCode::CoordinatorNotAvailable))?;
    let cluster = 1 + coordinator_partition(image.cluster_id(), (1 << (63 - Marker::OFFSET_BITS)) - 1).unwrap_or(0);
    let is_first = image.unsorted_topics().all(|topic| topic.is_mirror() || image.link_of(topic).is_none());
    let send = async |number: i32, ids: Vec<ImportedId>| -> Result<Vec<(Arc<str>, u8)>> {
        let import = TransactionImport { read, cluster, is_first, ids };
        let call = RoutedCall::ImportTransactions(TopicPartition::new(topic.id, number), import.encode());
        let budget = RetryBudget::new(here, timing.retry_budget);
        let answer = routed(&|call| here.call(call), budget, call, &[ErrorCode::FencedStateEpoch], Some).await;
        let results = answer.map_err(|failure| failed(failure.into_cause()))?;
        if results.len() != import.ids.len() {
            return Err(failed(ErrorCode::CorruptMessage));
        }
        Ok(import.ids.into_iter().map(|one| one.id).zip(results).collect())
    };
    for round in ids.chunks(ITEMS_PER_REQUEST * topic.partitions.len().max(1)) {
        let mut calls = BTreeMap::<i32, Vec<ImportedId>>::new();
        for one in round {
            let number = coordinator_partition(&one.id, topic.partition_count()).unwrap_or(0);
            calls.entry(number).or_default().push(one.clone());
        }
        for results in together(calls.into_iter().map(|(number, ids)| send(number, ids))).await {
            for (id, result) in results?.into_iter().filter(|(_, result)| *result != IdImport::Done as u8) {
                refused.insert(id, if result == IdImport::Used as u8 { IdImport::Used } else { IdImport::NoRoom });
            }
        }
    }
    Ok(refused)
}
