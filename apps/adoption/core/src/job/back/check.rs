//! The conditions of a return, and the point from which each partition goes on.
//!
//! `return` refuses if another producer has written to the topic at the source since the promotion, or if retention
//! here has deleted records that would have to return. It needs the AlterConfigs permission only for the settings of
//! queues.

use std::ops::Range;

use millrace_metadata::CONSUMER_OFFSETS;
use millrace_metadata::adoption::{ReturnStage, Returned};
use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Offset};

use super::carried::Owed;
use crate::error::{Error, Result, some_of};
use crate::fetcher::batches::is_sources_own;
use crate::job::context::{Partition, names};
use crate::job::reader::Reader;
use crate::job::side::Side;
use crate::readiness::records::span;
use crate::readiness::{CheckResults, Condition};
use crate::source::{self, End, Group};

pub(super) fn refuse(conditions: Vec<String>) -> Result<()> {
    if conditions.is_empty() { Ok(()) } else { Err(Error::Refused(conditions)) }
}

/// Returns the stable ends here, and adds the clients that are active. A rare write fails the check after the run.
pub(super) async fn clients(
    ours: &Side<'_>,
    partitions: &[Partition<'_>],
    checks: &mut CheckResults<'_>,
) -> Result<Vec<Offset>> {
    let topics = names(partitions);
    let before = ours.ends(partitions, End::High).await?;
    ours.job.here.sleep(ours.job.timing.retry_budget / 2).await;
    let stable = ours.ends(partitions, End::Stable).await?;
    let ends = ours.ends(partitions, End::High).await?;
    for (at, partition) in partitions.iter().enumerate() {
        if before[at] != ends[at] {
            checks.add(Condition::Written, [format!("{partition} is still written here")]);
        }
        if stable[at] != ends[at] {
            checks.add(Condition::OpenTransactions, [format!("{partition} from offset {}, here", stable[at])]);
        }
    }
    let readers = ours.retry(async || {
        let (groups, errors) = source::groups_in_use(ours.brokers, &ours.cluster(), &topics).await;
        errors.into_iter().try_for_each(Err)?;
        source::readers(ours.brokers, &groups, &topics).await
    });
    for (group, topic) in readers.await? {
        checks.add(Condition::Members, [format!("{group} has members here that read {topic}")]);
    }
    Ok(stable)
}

/// Returns the source's groups. Refuses if a transaction holds their offsets, since its commit would replace ours.
pub(super) async fn their_groups(theirs: &Side<'_>, topics: &[&str]) -> Result<Vec<Group>> {
    let job = theirs.job;
    // A transaction that is about to end gets the time for its markers.
    let deadline = job.here.now().instant.after(job.timing.retry_budget / 2);
    let is_held =
        |error: &Error| matches!(error, Error::Source(it) if it.code() == Some(ErrorCode::UnstableOffsetCommit));
    let read = theirs.retry(async || {
        let (groups, errors) = source::groups(theirs.brokers, &theirs.cluster(), topics).await;
        match errors.into_iter().next() {
            Some(error) if !is_held(&error) || job.here.now().instant < deadline => Err(error),
            held => Ok((groups, held)),
        }
    });
    let (groups, held) = read.await?;
    let Some(error) = held else { return Ok(groups) };
    let mut open =
        source::described_ids(theirs.brokers, &theirs.cluster(), &["Ongoing"]).await.unwrap_or_default().states;
    open.retain(|_, one| one.topics.iter().any(|(name, _)| &**name == CONSUMER_OFFSETS));
    let ids: Vec<_> = open.iter().map(|(id, one)| format!("id {id} (timeout {} ms)", one.timeout_ms)).collect();
    let mut lines = vec![format!("a transaction is open at the source: {error}")];
    lines.extend((!ids.is_empty()).then(|| format!("open there with offsets: {}", some_of(&ids))));
    lines.push("wait for its timeout, or start a producer with its id there, and return again".to_owned());
    Err(Error::Refused(lines))
}

/// Describes the partition if compaction may have removed tombstones among `offsets`, while no link kept them.
#[mutation(ReturnWithoutTombstones => Ok(None))]
pub(super) async fn lost_deletions(
    ours: &Side<'_>,
    partition: Partition<'_>,
    offsets: Range<Offset>,
) -> Result<Option<String>> {
    let is_relinked = partition.topic.adopted.as_ref().is_some_and(|it| it.return_stage == Some(ReturnStage::Relinked));
    let has_holes = is_relinked && !Reader::new(ours, partition, offsets, End::Stable).visit(|_, _| {}).await?;
    Ok(has_holes.then(|| {
        format!("{partition} may have lost tombstones without a link, so deleted keys may live on at the source")
    }))
}

/// Returns the progress that the metadata have.
pub(super) fn noted(partition: Partition<'_>) -> Option<Returned> {
    partition.topic.adopted.as_ref()?.returned.get(&partition.number).copied()
}

/// Returns the progress at which the source has the end `end`. Our records follow any stray ones.
pub(super) async fn progress(
    theirs: &Side<'_>,
    partition: Partition<'_>,
    owed: &Owed<'_>,
    end: Offset,
    checks: &mut CheckResults<'_>,
) -> Result<Returned> {
    let note =
        noted(partition).unwrap_or_else(|| Returned { upto: owed.from, source_end: owed.cut, ..Returned::default() });
    if end == note.source_end {
        return Ok(Returned { sending: None, ..note });
    }
    if let Some((upto, source_end)) = note.sending.filter(|(_, source_end)| *source_end == end) {
        let batch = Reader::new(theirs, partition, note.source_end..end, End::High).peek().await?;
        if batch.is_none_or(|batch| Some(batch.header.producer_id) == note.producer) {
            return Ok(Returned { upto, source_end, sending: None, ..note });
        }
    }
    let expected = if note.source_end == owed.cut { "the cut" } else { "the end of the returned records" };
    let ends = format!("ends at offset {end}, and {expected} is {}", note.source_end);
    if end < note.source_end {
        return Err(Error::refused(format!("{partition}: the source has lost records: it {ends}")));
    }
    let mut upto = note.upto;
    let mut sending = note.sending;
    let mut own = String::new();
    let mut reader = Reader::new(theirs, partition, note.source_end..end, End::High);
    let mut is_stray = false;
    while let Some(batch) = reader.peek().await?.filter(|_| !is_stray || sending.is_some()) {
        match sending.take_if(|_| Some(batch.header.producer_id) == note.producer) {
            Some((sent, _)) => {
                let offsets = span(&(batch.header.base_offset..batch.header.last_offset() + 1));
                upto = sent;
                own = format!(" (leave out {offsets}, which this cluster has returned)");
            }
            None => is_stray |= !is_sources_own(partition.topic, &batch.header, &batch.bytes),
        }
        reader.pop();
    }
    checks.add(Condition::Stray, (is_stray || reader.skipped_to.is_some()).then(|| format!("{partition} {ends}{own}")));
    // Other batches have taken offsets, so the sequence of the earlier producer cannot go on.
    Ok(Returned { upto, source_end: end, ..Returned::default() })
}
