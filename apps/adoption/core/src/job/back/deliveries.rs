//! Gives share groups their deliveries at the source, once it has the records and the start offsets (rule E18).

use std::ops::Range;

use millrace_client::core::raw::Target;
use millrace_coordinator::Deliveries;
use millrace_host::deliveries::resume;
use millrace_types::Offset;
use millrace_types::acl::Operation;

use super::carried::Owed;
use super::check::noted;
use crate::error::{Error, Result};
use crate::fetcher::batches::is_sources_own;
use crate::job::context::Partition;
use crate::job::reader::Reader;
use crate::job::side::Side;
use crate::readiness::{CheckResults, Condition};
use crate::source::{self, End, Group, ask};

/// The cut of a partition, and the records of carried transactions below it, which return too (rule E17).
#[derive(Clone, Copy)]
pub(super) struct Cut<'a> {
    partition: Partition<'a>,
    offset: Offset,
    first_carried: Offset,
    carried: Offset,
}

impl<'a> Cut<'a> {
    pub(super) const fn of(partition: Partition<'a>, owed: &Owed<'_>) -> Self {
        Self { partition, offset: owed.cut, first_carried: owed.from, carried: owed.below_cut }
    }
}

fn state(group: &Group, partition: Partition<'_>) -> Option<Deliveries> {
    let committed = group.offsets.get(&(partition.topic.name.to_string(), partition.number));
    Deliveries::decode(committed.filter(|_| group.is_share)?.metadata.as_bytes())
}

/// Carries the deliveries of our `groups` in the partitions with these `cuts`, and names all that stays behind.
pub(super) async fn carry(
    sides @ [_, theirs]: &[Side<'_>; 2],
    topics: &[&str],
    cuts: &[Cut<'_>],
    groups: &[Group],
    checks: &mut CheckResults<'_>,
) -> Result<()> {
    let shares: Vec<&Group> = groups.iter().filter(|group| group.is_share && !group.offsets.is_empty()).collect();
    if shares.is_empty() {
        return Ok(());
    }
    let there = theirs.groups(topics).await?;
    for &cut @ Cut { partition, .. } in cuts {
        let mut unfinished = Vec::new();
        for group in &shares {
            let Some(own) = state(group, partition).filter(|own| !own.is_plain()) else { continue };
            let id = group.id.as_str();
            match there.iter().find(|other| other.id == id).and_then(|other| state(other, partition)) {
                None => lack(checks, id, partition, "the source takes no more"),
                Some(_) if cut.carried > 0 && own.awaits(cut.first_carried..cut.offset) => {
                    lack(checks, id, partition, "jobs of a carried transaction may be unfinished");
                }
                Some(old) => unfinished.push((id, own, old)),
            }
        }
        if unfinished.is_empty() {
            continue;
        }
        let read = translation(sides, cut).await?;
        for (id, own, old) in unfinished {
            let Some(Translation { steps, inserted }) = &read else {
                lack(checks, id, partition, "the clusters have other records above the cut");
                continue;
            };
            let new = own.moved(|offset| at_source(steps, offset)).with_finished(cut.offset, *inserted);
            // After an earlier run, the group may have worked on at the source.
            if noted(partition).is_some() && !old.is_plain() && old.finished() >= new.finished() {
                continue;
            }
            let request = resume(id, &partition.topic.name, partition.number, new.start(), new.encode());
            let sent = theirs.retry(async || {
                let to = Target::Coordinator(id.into());
                let response = ask!(theirs.brokers, to, AlterShareGroupOffsets, request.clone())?;
                source::check("AlterShareGroupOffsets", response.error_code, Operation::Read, id)
            });
            checks.fail(Condition::Deliveries, sent.await.err());
        }
    }
    Ok(())
}

fn lack(checks: &mut CheckResults<'_>, group: &str, partition: Partition<'_>, cause: &str) {
    checks.add(Condition::Deliveries, [format!("{group} has only its start offset in {partition}, since {cause}")]);
}

/// How the offsets of one partition above its cut differ at the source, which lacks our markers and aborted records.
struct Translation {
    /// Our offset and the source's at the beginning of each stretch without holes, and at the end.
    steps: Vec<(Offset, Offset)>,
    /// The number of offsets that the source has between the cut and our records: its abort markers of the carried
    /// transactions, and then the copies of the committed ones.
    inserted: Offset,
}

/// Reads both logs above the cut. Returns `None` if the source has other records there than a return has written.
async fn translation(
    [ours, theirs]: &[Side<'_>; 2],
    Cut { partition, offset: cut, carried, .. }: Cut<'_>,
) -> Result<Option<Translation>> {
    let image = ours.job.here.image();
    let topic = image.topic(&partition.topic.name);
    let note = topic.and_then(|topic| noted(Partition { topic, number: partition.number }));
    let note = note.ok_or_else(|| Error::refused(format!("{partition} was deleted")))?;
    let mut steps = vec![(cut, cut)];
    let mut expected = cut;
    let mut next = cut;
    let visited = Reader::new(ours, partition, cut..note.upto, End::Stable).visit(|offset, _| {
        steps.extend((offset != expected).then_some((offset, next)));
        expected = offset + 1;
        next += 1;
    });
    visited.await?;
    let inserted = note.source_end - next;
    let markers = if inserted > carried { own_offsets(theirs, partition, cut..note.source_end).await? } else { 0 };
    if inserted != markers + carried || note.upto < cut {
        return Ok(None);
    }
    steps.push((note.upto, next));
    Ok(Some(Translation { steps, inserted }))
}

/// Counts the offsets at the beginning of `offsets` that the source has written by itself.
async fn own_offsets(theirs: &Side<'_>, partition: Partition<'_>, offsets: Range<Offset>) -> Result<Offset> {
    let mut reader = Reader::new(theirs, partition, offsets.clone(), End::High);
    let mut next = offsets.start;
    while let Some(batch) = reader.peek().await?
        && batch.header.base_offset == next
        && is_sources_own(partition.topic, &batch.header, &batch.bytes)
    {
        next = batch.header.last_offset() + 1;
        reader.pop();
    }
    Ok(next - offsets.start)
}

fn at_source(steps: &[(Offset, Offset)], offset: Offset) -> Offset {
    let (before, after) = steps.split_at(steps.partition_point(|(ours, _)| *ours <= offset));
    let Some(&(ours, theirs)) = before.last() else { return offset };
    after.first().map_or(theirs, |&(_, limit)| limit.min(theirs + offset - ours))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_above_the_cut_take_no_offsets_at_the_source() {
        let steps = [(10, 10), (15, 12), (18, 14)];
        let found = [3, 10, 11, 12, 14, 15, 16, 17, 18, 30].map(|offset| at_source(&steps, offset));
        assert_eq!(found, [3, 10, 11, 12, 12, 12, 13, 14, 14, 14]);
    }
}
