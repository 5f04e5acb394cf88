//! The conditions of a return, and the point from which each partition goes on.

use std::time::Duration;

use millrace_metadata::adoption::Returned;
use millrace_protocol::conditional::is_expiry;
use millrace_types::Offset;

use crate::error::{Error, Result};
use crate::job::context::{Partition, names};
use crate::job::reader::Reader;
use crate::job::side::Side;
use crate::source::{self, End};

/// How long the ends here must stand still. A rarer write fails the check at the end of the run.
const STILL: Duration = Duration::from_secs(2);

pub(super) fn refuse(conditions: Vec<String>) -> Result<()> {
    if conditions.is_empty() { Ok(()) } else { Err(Error::Refused(conditions)) }
}

/// Returns the ends here, and a condition for each client that is active.
pub(super) async fn clients(ours: &Side<'_>, partitions: &[Partition<'_>]) -> Result<(Vec<Offset>, Vec<String>)> {
    let (topics, before) = (names(partitions), ours.ends(partitions, End::High).await?);
    ours.job.here.sleep(STILL).await;
    let (stable, ends) = (ours.ends(partitions, End::Stable).await?, ours.ends(partitions, End::High).await?);
    let mut active = Vec::new();
    for (at, partition) in partitions.iter().enumerate() {
        if before[at] != ends[at] {
            active.push(format!("{partition} is still written here: stop its producers"));
        } else if stable[at] != ends[at] {
            active.push(format!("{partition} has an open transaction here, at offset {}", stable[at]));
        }
    }
    let readers = ours.retry(async || {
        let (groups, errors) = source::groups_in_use(ours.brokers, &ours.cluster(), &topics).await;
        errors.into_iter().try_for_each(Err)?;
        source::readers(ours.brokers, &groups, &topics).await
    });
    for (group, topic) in readers.await? {
        active.push(format!("group {group} still has members here that read {topic}: stop them"));
    }
    Ok((ends, active))
}

/// Returns the progress that the metadata have.
pub(super) fn noted(partition: Partition<'_>) -> Option<Returned> {
    partition.topic.adopted.as_ref()?.returned.get(&partition.number).copied()
}

/// Returns the progress at which the source has the end `end`, or the condition that forbids the return.
pub(super) async fn progress(
    theirs: &Side<'_>,
    partition: Partition<'_>,
    cut: Offset,
    end: Offset,
) -> Result<std::result::Result<Returned, String>> {
    let note = noted(partition).unwrap_or_else(|| Returned { upto: cut, source_end: cut, ..Returned::default() });
    if end == note.source_end {
        return Ok(Ok(Returned { sending: None, ..note }));
    }
    if let Some((upto, source_end)) = note.sending.filter(|(_, source_end)| *source_end == end) {
        let batch = Reader::new(theirs, partition, note.source_end..end, End::High).peek().await?;
        if batch.is_none_or(|batch| Some(batch.header.producer_id) == note.producer) {
            return Ok(Ok(Returned { upto, source_end, sending: None, ..note }));
        }
    }
    if partition.topic.settings.conditional_bytes.is_some()
        && end > note.source_end
        && let Some(upto) =
            upto_among_expiries(Reader::new(theirs, partition, note.source_end..end, End::High), note).await?
    {
        // The expiries have taken offsets, so the sequence of the earlier producer cannot go on.
        return Ok(Ok(Returned { upto, source_end: end, ..Returned::default() }));
    }
    let expected = if note.source_end == cut { "the cut" } else { "the end of the returned records" };
    let cause = if end < note.source_end { "has lost records" } else { "has records that this cluster lacks" };
    Ok(Err(format!("{partition}: the source {cause}: it ends at offset {end}, and {expected} is {}", note.source_end)))
}

/// Returns how far our records have arrived, if the source has only expiries of its own and the noted batch.
async fn upto_among_expiries(mut reader: Reader<'_>, note: Returned) -> Result<Option<Offset>> {
    let (mut upto, mut sending) = (note.upto, note.sending);
    while let Some(batch) = reader.peek().await? {
        if let Some((sent, _)) = sending.take_if(|_| Some(batch.header.producer_id) == note.producer) {
            upto = sent;
        } else if !is_expiry(&batch.bytes) {
            return Ok(None);
        }
        reader.pop();
    }
    Ok(reader.skipped_to.is_none().then_some(upto))
}
