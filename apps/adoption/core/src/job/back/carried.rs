//! The records below the cut that return too: those of carried transactions, which the source aborts (rule E17).
//!
//! A transaction that was carried over (E17) and committed here has records below the cut. The source has them too, but
//! without a commit. So `return` produces these records again:
//!
//! - The source's copy of the transaction: `return` aborts it with EndTxn, and waits for its markers. If the source has
//!   committed it, the records below the cut are not produced again.
//! - Compaction: A record does not return if another producer's record with its key follows below the cut, since it
//!   would replace that newer value. That is checked for 500,000 records of a partition. The topic keeps all its
//!   tombstones while the link exists.
//! - Groups: A group that has yet to read another producer's record below the cut gets its offset untranslated, so that
//!   it skips nothing. It may repeat carried records, and `return` warns of that.
//! - `verify`: From the transaction's first record on, it compares only the common batches of a compacted topic.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::adoption::Carried;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN, MarkerRecord};
use millrace_types::TransactionOutcome::{self, Abort, Commit};
use millrace_types::{Offset, ProducerId};

use crate::error::Result;
use crate::job::context::Partition;
use crate::job::reader::Reader;
use crate::job::side::Side;
use crate::job::verify::{KEYS_MAX, hash};
use crate::readiness::{CheckResults, Condition};
use crate::source::{self, End};

/// The outcomes of the carried transactions that have their markers in one partition of one cluster.
type Outcomes = BTreeMap<ProducerId, TransactionOutcome>;

/// The records of one partition that the source lacks, as far as they are committed here.
pub(super) struct Owed<'a> {
    pub(super) cut: Offset,
    /// The offset of the first one.
    pub(super) from: Offset,
    /// A group at or below this offset keeps it, or it would skip records that do not return.
    pub(super) common: Offset,
    /// The number of records below the cut that return.
    pub(super) below_cut: Offset,
    transactions: Vec<&'a Carried>,
    /// The carried records that another one with their key follows below the cut. They must not become the last value.
    replaced: BTreeSet<Offset>,
}

impl<'a> Owed<'a> {
    /// Reads the records between the first of `transactions` and the cut.
    pub(super) async fn read(
        ours: &Side<'_>,
        partition: Partition<'_>,
        transactions: Vec<&'a Carried>,
        cut: Offset,
        stable: Offset,
        checks: &mut CheckResults<'_>,
    ) -> Result<Self> {
        let from = transactions.iter().fold(cut, |least, one| least.min(one.offsets.start));
        let common = if stable < cut { cut } else { from };
        let mut owed = Self { cut, from, common, below_cut: 0, transactions, replaced: BTreeSet::new() };
        let mut reader = Reader::new(ours, partition, from..cut.min(stable), End::Stable);
        let mut keys = BTreeMap::<u64, Vec<Offset>>::new();
        let mut count = 0;
        let mut is_unsure = false;
        while let Some(batch) = reader.peek().await? {
            reader.records(&batch, |offset, record| {
                let key = hash(record).filter(|_| partition.topic.settings.compact);
                let is_owed = owed.has(&batch.header, offset);
                owed.below_cut += Offset::from(is_owed && offset < cut);
                if !is_owed {
                    owed.common = owed.common.max(offset);
                    owed.replaced.extend(key.and_then(|key| keys.remove(&key)).unwrap_or_default());
                    is_unsure |= count > KEYS_MAX;
                } else if let Some(key) = key {
                    count += 1;
                    if count <= KEYS_MAX {
                        keys.entry(key).or_default().push(offset);
                    }
                }
            })?;
            reader.pop();
        }
        owed.below_cut -= Offset::try_from(owed.replaced.len()).unwrap_or(0);
        let text = || format!("{partition} has over {KEYS_MAX} carried records, which may replace newer values");
        checks.add(Condition::LostTransactions, is_unsure.then(text));
        Ok(owed)
    }

    /// Whether the committed record at `offset` of this batch returns.
    #[mutation(ReturnOnlyAboveCut => offset >= self.cut)]
    pub(super) fn has(&self, batch: &BatchHeader, offset: Offset) -> bool {
        offset >= self.cut
            || (self.transactions.iter().any(|one| one.producer == batch.producer_id && one.offsets.contains(&offset))
                && !self.replaced.contains(&offset))
    }
}

/// Returns the carried transactions of each partition that are neither aborted here nor committed at the source.
///
/// It first aborts the source's copies of those that have ended here. An open one would hold up the source's
/// consumers, and its producer could still commit it.
pub(super) async fn settle<'a>(
    [ours, theirs]: &[Side<'_>; 2],
    partitions: &[Partition<'a>],
    checks: &mut CheckResults<'_>,
) -> Result<Vec<Vec<&'a Carried>>> {
    let mut owed: Vec<Vec<&Carried>> = partitions.iter().map(|partition| partition.carried().collect()).collect();
    if owed.iter().all(Vec::is_empty) {
        return Ok(owed);
    }
    let job = ours.job;
    let here = outcomes(ours, partitions).await?;
    let mut deadline = None;
    loop {
        let stable = theirs.ends(partitions, End::Stable).await?;
        let there = outcomes(theirs, partitions).await?;
        let mut open = BTreeSet::new();
        for (at, all) in owed.iter_mut().enumerate() {
            let both = |one: &Carried| (here[at].get(&one.producer).copied(), there[at].get(&one.producer).copied());
            all.retain(|one| !matches!(both(one), (Some(Abort), _) | (_, Some(Commit))));
            let undecided = partitions[at].carried().filter(|one| matches!(both(one), (Some(_), None)));
            open.extend(undecided.filter(|one| stable[at] <= one.offsets.start).map(|one| one.producer));
        }
        // While clients are active here, the source keeps its copies.
        if open.is_empty() || (deadline.is_none() && !checks.holds()) {
            return Ok(owed);
        }
        if deadline.is_none() {
            let aborted = theirs.retry(async || source::abort(theirs.brokers, &theirs.cluster(), &open).await).await;
            checks.fail(Condition::OpenTransactions, aborted.err());
        }
        let now = job.here.now().instant;
        if now >= *deadline.get_or_insert_with(|| now.after(job.timing.retry_budget)) {
            let cases = open.iter().map(|id| format!("producer {id} at the source, until its timeout there"));
            checks.add(Condition::OpenTransactions, cases);
            return Ok(owed);
        }
        job.here.sleep(job.timing.poll).await;
    }
}

/// Reads each partition up to the markers of its carried transactions.
async fn outcomes(side: &Side<'_>, partitions: &[Partition<'_>]) -> Result<Vec<Outcomes>> {
    let mut all = Vec::new();
    for (&partition, end) in partitions.iter().zip(side.ends(partitions, End::High).await?) {
        let mut open: BTreeSet<ProducerId> = partition.carried().map(|one| one.producer).collect();
        let from = partition.carried().fold(end, |least, one| least.min(one.offsets.end));
        let mut reader = Reader::new(side, partition, from..end, End::High);
        let mut found = Outcomes::new();
        while !open.is_empty()
            && let Some(batch) = reader.peek().await?
        {
            if batch.header.is_control()
                && let Some(marker) = batch.bytes.get(HEADER_LEN..).and_then(MarkerRecord::parse)
                && open.remove(&batch.header.producer_id)
            {
                found.insert(batch.header.producer_id, marker.outcome);
            }
            reader.pop();
        }
        all.push(found);
    }
    Ok(all)
}
