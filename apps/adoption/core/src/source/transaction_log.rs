//! Reads the transactional ids from `__transaction_state`, for a cluster that lists none.
//!
//! The read may take 12 s, or the time of `--still`. If the read is forbidden or takes longer, and no transaction is
//! open, the promotion goes on without the ids, and reports that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::transaction::DescribedTransaction;
use millrace_host::{Brokers, FetchLimits, LeaderClient, Read, RetryBudget, together};
use millrace_metadata::TRANSACTION_STATE;
use millrace_protocol::{BatchHeader, RawRecord, RecordIter};
use millrace_types::Offset;
use millrace_types::acl::Operation;

use super::ends::{End, ends};
use super::request::failed_read;
use super::topics::Cluster;
use super::transactions::{Ids, described_ids, old_ids};
use crate::error::{Error, Result};

const FETCH_BYTES: i32 = 1 << 20;

/// The most ids in memory.
const MAX_IDS: usize = 1_000_000;

type States = BTreeMap<Arc<str>, DescribedTransaction>;

/// Returns at least the ids with open transactions, from a cluster that is known to have some.
pub(crate) async fn open_ids(brokers: &dyn Brokers, cluster: &Cluster) -> Result<Ids> {
    let ids = described_ids(brokers, cluster, &["Ongoing"]).await?;
    if ids.states.is_empty() { logged_ids(brokers, cluster).await } else { Ok(ids) }
}

/// Reads the last record of each id.
pub(crate) async fn logged_ids(brokers: &dyn Brokers, cluster: &Cluster) -> Result<Ids> {
    let Some(topic) = cluster.topics.get(TRANSACTION_STATE) else { return Ok(Ids::default()) };
    let starts = ends(brokers, cluster, &[TRANSACTION_STATE], End::Start).await;
    let highs = ends(brokers, cluster, &[TRANSACTION_STATE], End::High).await;
    let read = async |partition: i32| -> Result<States> {
        let mut offset = starts.of(TRANSACTION_STATE, partition)?;
        let mut states = States::new();
        while offset < highs.of(TRANSACTION_STATE, partition)? {
            let leaders = &|_: &str, partition| topic.leader(partition);
            let ask = LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE };
            let reads = [Read { partition, offset, last_epoch: -1, max_bytes: FETCH_BYTES }];
            let limits = FetchLimits { max_bytes: FETCH_BYTES, wait: Duration::ZERO, is_committed: false };
            let data = ask.fetch(TRANSACTION_STATE, &reads, limits).await.answers.remove(0);
            let data = data.map_err(|failure| failed_read(failure, Operation::Read, TRANSACTION_STATE))?;
            let next = replay(&data.records.unwrap_or_default(), &mut states).filter(|next| *next > offset);
            offset = next.ok_or_else(|| Error::malformed("Fetch", "a batch of __transaction_state cannot be read"))?;
            if states.len() > MAX_IDS / topic.leaders.len() {
                return Err(Error::refused(format!("{TRANSACTION_STATE}-{partition} has too many ids")));
            }
        }
        Ok(states)
    };
    let mut states = States::new();
    for part in together((0..).take(topic.leaders.len()).map(read)).await {
        states.extend(part?);
    }
    let old = old_ids(states.iter().filter(|(_, one)| one.state.is_idle()).map(|(id, _)| &**id));
    let kept = states.iter().filter(|(id, _)| !old.contains(&***id)).map(|(id, one)| (Arc::clone(id), one.clone()));
    Ok(Ids { states: kept.collect(), left_out: old.len() })
}

/// Applies the whole batches, and returns the offset after them.
fn replay(mut bytes: &[u8], states: &mut States) -> Option<Offset> {
    let mut next = None;
    while let Ok(header) = BatchHeader::parse(bytes)
        && let Some((batch, later)) = bytes.split_at_checked(header.size())
    {
        header.is_checksum_valid(batch).then_some(())?;
        let plain = header.plain_records(batch, RecordIter::MAX_DECOMPRESSED).ok()?;
        let mut rest = &*plain;
        while !rest.is_empty() && !header.is_control() {
            let record = RawRecord::take(&mut rest).ok()?;
            match DescribedTransaction::of_record(record.key.unwrap_or_default(), record.value) {
                Some((id, Some(state))) => drop(states.insert(id, state)),
                Some((id, None)) => drop(states.remove(&id)),
                None => {}
            }
        }
        next = header.base_offset.checked_add(i64::from(header.last_offset_delta) + 1);
        bytes = later;
    }
    next
}
