//! Decides which of the source's transactions a promotion carries, and names all others (rule E17).
//!
//! The metadata entry that orders the promotion lists the carried transactions, with at most 5,000 partitions. A leader
//! with open transactions waits until its broker has that entry, since it must know which of them not to abort.
//!
//! - A transaction that contains offsets of a group cannot be carried. If it contains nothing else, the source does not
//!   tell the topics of these offsets, so it may belong to an application that stays at the source. It therefore fails
//!   the readiness condition `lost-transactions` only if all topics are promoted at once. Otherwise the promotion just
//!   reports it, under the condition `left-behind`.
//! - If a transaction cannot be carried, its id is imported with the transaction aborted and the next producer epoch,
//!   as after a timeout. An unknown id would let a fenced producer begin anew.
//! - At most 100,000 idle ids are imported, the newest first, into at most half of the memory pool for transactional
//!   ids. Flink leaves an idle id behind at each checkpoint, in series of numbered ids, and needs only the last few
//!   again. So all series together keep their last 10,000 ids, but each keeps at least 8. The promotion reports the
//!   rest under `left-behind`. Imported series are not folded into one record.
//! - The source can still abort a carried transaction, if it times out there between the readiness check and the cut.
//!   So the promotion reports the carried transactions whose partitions have grown since the check. A commit at the
//!   source after the cut is a stray write (E13).
//!
//! If a producer repeats a commit that it has already made on Kafka, it gets Kafka's answer, even after `adopt end`.
//! Flink does that whenever it starts from a savepoint. A carried transaction's timeout starts again at the promotion,
//! and the broker warns if that timeout aborts it.
//!
//! A transaction that hangs at the source cannot be carried; `kafka-transactions.sh` aborts it. Nor can one whose
//! transactional id a client has used here since the transaction began, or at any time if other topics are already
//! promoted. Such a transaction must end at the source.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_coordinator::transaction::{DescribedTransaction, IdImport, ImportedId, TransactionState};
use millrace_host::Brokers;
use millrace_metadata::adoption::Carried;
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, Topic};
use millrace_types::{Offset, ProducerId, TopicId, TopicPartition, TransactionOutcome};

use crate::change::scope::ordinary;
use crate::change::transactions::import;
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::readiness::{CheckResults, Condition, within};
use crate::report::Reports;
use crate::source::{self, Cluster, Ids};
use crate::timing::Timing;

/// The most partitions of open transactions in one order, so that its entry stays below 1 MiB.
const MAX_CARRIED: usize = 5_000;

/// The most idle ids in one import, during which the clients wait.
const MAX_IDLE: usize = if cfg!(test) { 4 } else { 100_000 };

const UNKNOWN: &str = "it hangs, or the link's user lacks DESCRIBE on its transactional id";
const NOT_FINALIZED: &str = "the upgrade here is not finalized";

/// The part of an order that follows from an import of all ids.
#[derive(Debug)]
pub(super) struct Carry {
    /// Our metadata epoch before the ids were read.
    pub(super) read: u64,
    pub(super) open: BTreeMap<TopicId, Vec<Carried>>,
}

/// The state of a check whose source stands still.
pub(super) struct Standstill<'a> {
    pub(super) source: &'a dyn Brokers,
    pub(super) here: &'a dyn LocalCluster,
    pub(super) timing: Timing,
    pub(super) cluster: &'a Cluster,
    pub(super) mirrors: BTreeMap<&'a str, &'a Topic>,
    /// The source's ends of the running partitions.
    pub(super) ends: BTreeMap<TopicPartition, Offset>,
    pub(super) reports: Reports,
}

/// The transactions that have records here and no marker: the epoch and first offset, by producer and partition.
type Open = BTreeMap<ProducerId, BTreeMap<TopicPartition, (i16, Offset)>>;

/// Names the ids whose transactions are open in `topics`, as far as the source tells them.
pub(super) async fn name_open(source: &dyn Brokers, cluster: &Cluster, topics: &[&str], checks: &mut CheckResults<'_>) {
    for (id, state) in source::described_ids(source, cluster, &["Ongoing"]).await.unwrap_or_default().states {
        let is_ours = state.topics.iter().any(|(name, _)| topics.contains(&&**name));
        checks.add(Condition::OpenTransactions, is_ours.then(|| format!("id {id}")));
    }
}

/// Names for a plan the transactions that are open in `topics` now, and that no promotion could carry.
pub(crate) async fn foresee_lost(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    cluster: &Cluster,
    topics: &[&str],
    checks: &mut CheckResults<'_>,
) {
    let has_records = checks.has(Condition::OpenTransactions);
    let is_whole = ordinary(cluster).all(|name| topics.contains(&name));
    if has_records && !here.image().membership().supports(Feature::CarriedTransactions) {
        return checks.add(Condition::LostTransactions, [NOT_FINALIZED.to_owned()]);
    }
    let read = async {
        if has_records {
            source::open_ids(source, cluster).await
        } else {
            source::described_ids(source, cluster, &["Ongoing"]).await
        }
    };
    // A failure proves nothing: the transaction may have ended, and a promotion has more time.
    let Ok(Ok(ids)) = within(here, Timing::default().retry_budget, read).await else { return };
    for (id, state) in ids.states.iter().filter(|(_, one)| one.state == TransactionState::Ongoing) {
        let (ours, others): (Vec<&str>, Vec<&str>) =
            state.topics.iter().map(|(name, _)| &**name).partition(|name| topics.contains(name));
        let outside = others.first().filter(|name| !ours.is_empty() || (is_whole && **name == CONSUMER_OFFSETS));
        checks.add(Condition::LostTransactions, outside.map(|name| format!("id {id} ({})", stays_behind(name))));
    }
}

/// The reason why a transaction with a part in `topic`, which is not promoted, cannot be carried.
fn stays_behind(topic: &str) -> String {
    if topic == CONSUMER_OFFSETS {
        "it has offsets of a group".to_owned()
    } else {
        format!("topic {topic} is not promoted with it")
    }
}

impl Standstill<'_> {
    /// Reads the ids, and imports them if all conditions hold. `read` is our metadata epoch.
    pub(super) async fn carry(&self, read: u64, checks: &mut CheckResults<'_>) -> Option<Carry> {
        let mut open = self.open(checks);
        let (ids, obstacle) = self.read_in_time(!open.is_empty(), checks).await;
        let mut imports = Vec::new();
        let mut carried = BTreeMap::new();
        let mut count = 0;
        let is_whole = ordinary(self.cluster).all(|name| self.mirrors.contains_key(name));
        for (id, mut state) in ids.states {
            let records = open.remove(&state.producer.id);
            let mut is_carried = state.state.is_idle();
            let is_ours = !is_carried && state.topics.iter().any(|(name, _)| self.mirrors.contains_key(&**name));
            // The source does not tell the topics of such offsets, so they may belong to an application that stays.
            let has_only_offsets = state.state == TransactionState::Ongoing
                && state.topics.iter().all(|(name, _)| &**name == CONSUMER_OFFSETS)
                && !state.topics.is_empty();
            let note = || format!("id {id} (open, with only offsets of a group)");
            checks.add(Condition::LeftBehind, (has_only_offsets && !is_whole).then(note));
            if is_ours || records.is_some() || (has_only_offsets && is_whole) {
                checks.add(Condition::OpenTransactions, [format!("id {id}")]);
                let parts = obstacle.map_or_else(
                    || self.parts(&state, records.unwrap_or_default(), MAX_CARRIED - count),
                    |cause| Err(cause.to_owned()),
                );
                is_carried = true;
                match parts {
                    Ok(parts) => {
                        count += parts.len();
                        carried.insert(Arc::clone(&id), parts);
                    }
                    Err(cause) => {
                        // The id arrives as after a timeout. An unknown one would let a fenced producer begin anew.
                        state.state = TransactionState::Complete(TransactionOutcome::Abort);
                        state.producer.epoch = state.producer.epoch.saturating_add(1);
                        checks.add(Condition::LostTransactions, [format!("id {id} ({cause})")]);
                    }
                }
            }
            imports.push(ImportedId { id, state, is_carried });
        }
        self.name_unknown(&open, obstacle.unwrap_or(UNKNOWN), checks);
        if obstacle.is_some() || imports.is_empty() || !checks.holds() {
            return None;
        }
        imports.sort_by_key(|one| (one.state.state.is_idle(), Reverse(one.state.started)));
        let kept = imports.partition_point(|one| !one.state.state.is_idle()) + MAX_IDLE;
        let old = ids.left_out + imports.len().saturating_sub(kept);
        checks.add(Condition::LeftBehind, (old > 0).then(|| format!("{old} old transactional ids")));
        imports.truncate(kept);
        let refused = import(self.here, self.timing, read, &imports).await;
        if refused.is_err() {
            checks.add(Condition::LostTransactions, carried.keys().map(|id| format!("id {id}")));
        }
        for (id, result) in checks.ok(Condition::LostTransactions, refused)? {
            let (condition, cause) = match (carried.remove(&id), result) {
                (Some(_), IdImport::Used) => (Condition::LostTransactions, "a client has used it here"),
                (None, IdImport::Used) if is_whole => (Condition::LeftBehind, "idle, and a client has used it here"),
                // Its producer may have come with an earlier promotion.
                (None, IdImport::Used) => continue,
                (Some(_), _) => (Condition::LostTransactions, "transaction.state.total.bytes has no room"),
                // Its producer has nothing to lose, and must only start anew.
                (None, _) => (Condition::LeftBehind, "idle, and transaction.state.total.bytes has no room"),
            };
            checks.add(condition, [format!("id {id} ({cause})")]);
        }
        let mut carry = Carry { read, open: BTreeMap::new() };
        for (topic, part) in carried.into_values().flatten() {
            carry.open.entry(topic).or_default().push(part);
        }
        Some(carry)
    }

    /// Returns the ids, and the reason if none can be carried. Unread ids hold up the promotion only if a transaction
    /// is open, or if the error may pass.
    async fn read_in_time(&self, has_open: bool, checks: &mut CheckResults<'_>) -> (Ids, Option<&'static str>) {
        let limit = self.timing.still.max(3 * self.timing.retry_budget);
        let read = within(self.here, limit, self.read(checks)).await;
        match read.and_then(|read| read) {
            Ok(found) => return found,
            Err(error) if has_open || matches!(&error, Error::Source(cause) if cause.is_retriable()) => {
                checks.fail(Condition::LostTransactions, [error]);
            }
            Err(error) => checks.add(Condition::LeftBehind, [format!("the transactional ids ({error})")]),
        }
        (Ids::default(), Some("the ids were not read"))
    }

    async fn read(&self, checks: &mut CheckResults<'_>) -> Result<(Ids, Option<&'static str>)> {
        let Self { source, here, cluster, .. } = *self;
        let mut ids = source::described_ids(source, cluster, &[]).await?;
        // A description leaves out the topics that the user may not describe, and with them a group's offsets.
        let may_hide = ids.states.values().any(|one| !one.state.is_idle())
            && !cluster.topics.contains_key(CONSUMER_OFFSETS)
            && !source::may_describe(source, CONSUMER_OFFSETS).await?;
        if ids.states.is_empty() {
            ids = source::logged_ids(source, cluster).await?;
        }
        let obstacles = [
            (!here.image().membership().supports(Feature::CarriedTransactions), NOT_FINALIZED),
            (checks.is_waived(Condition::Written), "the source need not stand still, since `written` is waived"),
            (may_hide, "the link's user lacks DESCRIBE on __consumer_offsets"),
        ];
        let obstacle = obstacles.into_iter().find_map(|(is_so, cause)| is_so.then_some(cause));
        let left = obstacle.filter(|_| !ids.states.is_empty()).map(|cause| format!("the transactional ids ({cause})"));
        checks.add(Condition::LeftBehind, left);
        Ok((ids, obstacle))
    }

    /// Collects the open transactions, and names the partitions that do not tell theirs.
    fn open(&self, checks: &mut CheckResults<'_>) -> Open {
        let mut open = Open::new();
        for (name, topic) in &self.mirrors {
            for at in (0..topic.partition_count()).map(|number| TopicPartition::new(topic.id, number)) {
                let report = self.reports.get(&at);
                let is_silent = report.is_none_or(|report| report.open.is_empty() && report.stable < report.end);
                let text = || format!("{name}-{} (no leader here tells its open transactions)", at.partition);
                checks.add(Condition::LostTransactions, is_silent.then(text));
                for (producer, epoch, first) in report.into_iter().flat_map(|report| &report.open) {
                    open.entry(*producer).or_default().insert(at, (*epoch, *first));
                }
            }
        }
        open
    }

    /// Returns the partitions of a transaction, or the reason why it could not end here as a whole.
    fn parts(
        &self,
        state: &DescribedTransaction,
        mut records: BTreeMap<TopicPartition, (i16, Offset)>,
        room: usize,
    ) -> std::result::Result<Vec<(TopicId, Carried)>, String> {
        if state.state != TransactionState::Ongoing {
            return Err(format!("it is {} at the source, and lacks markers", state.state.name()));
        }
        let mut parts = Vec::new();
        let mut epochs = BTreeSet::from([state.producer.epoch]);
        for (name, numbers) in &state.topics {
            let topic = self.mirrors.get(&**name).ok_or_else(|| stays_behind(name))?;
            for &partition in numbers {
                let at = TopicPartition::new(topic.id, partition);
                let report =
                    self.reports.get(&at).filter(|it| it.stop.is_none() && self.ends.get(&at) == Some(&it.end));
                let end = report.ok_or_else(|| format!("{name}-{partition} may lack its records"))?.end;
                let (epoch, first) = records.remove(&at).unwrap_or((state.producer.epoch, end));
                epochs.insert(epoch);
                parts.push((topic.id, Carried { partition, producer: state.producer.id, offsets: first..end }));
            }
        }
        if epochs.len() > 1 || !records.is_empty() {
            return Err("an earlier transaction of its producer hangs".to_owned());
        }
        if parts.len() > room {
            return Err(format!("one promotion carries at most {MAX_CARRIED} partitions of transactions"));
        }
        Ok(parts)
    }

    fn name_unknown(&self, open: &Open, cause: &str, checks: &mut CheckResults<'_>) {
        let names: BTreeMap<TopicId, &str> = self.mirrors.iter().map(|(name, topic)| (topic.id, *name)).collect();
        for (producer, records) in open {
            for (at, (_, first)) in records {
                let name = names.get(&at.topic).copied().unwrap_or_default();
                let number = at.partition;
                let case = format!("producer {producer} in {name}-{number} from offset {first} ({cause})");
                checks.add(Condition::LostTransactions, [case]);
            }
        }
    }
}
