//! Where `millrace consume` begins to read.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::{ClientError, Consumer, ErrorCode, OffsetSpec, TopicPartition};
use millrace_services::records::form::Start;

use crate::error::CliError;

/// Stands for an end offset that cannot be looked up. No reader reaches it.
pub(super) const UNKNOWN_END: i64 = i64::MAX;

/// The time for the end offset of one partition, after that of all together has failed.
const SINGLE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Offsets by partition.
pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

/// The start and end offsets for reading the partitions.
pub(super) struct Range {
    /// The offsets at which reading begins.
    pub(super) from: Offsets,
    /// The end offsets at the time of the lookup.
    pub(super) ends: Offsets,
}

impl Range {
    /// Looks up the start and end offsets of `partitions`. `are_all` is true if the command reads no other partitions.
    ///
    /// # Errors
    /// The leaders did not answer, or no partition has reached the requested offset.
    pub(super) async fn find(
        consumer: &Consumer,
        start: Start,
        partitions: &[TopicPartition],
        are_all: bool,
    ) -> Result<Self, CliError> {
        let firsts = offsets(consumer, partitions, OffsetSpec::Earliest).await?;
        let ends = match start {
            Start::Beginning | Start::At(_) => ends(consumer, partitions).await?,
            Start::End | Start::Last(_) | Start::Time(_) => offsets(consumer, partitions, OffsetSpec::Latest).await?,
        };
        let from = match start {
            Start::Beginning => firsts,
            Start::End => ends.clone(),
            Start::Last(count) => last(count, &firsts, &ends),
            Start::At(offset) => at(offset, &firsts, &ends, are_all)?,
            Start::Time(time) => {
                let mut found = offsets(consumer, partitions, OffsetSpec::Timestamp(time)).await?;
                for (partition, offset) in found.iter_mut().filter(|(_, offset)| **offset < 0) {
                    // If no record has that timestamp or a later one, reading begins with the next new record.
                    *offset = ends.get(partition).copied().unwrap_or(0);
                }
                found
            }
        };
        Ok(Self { from, ends })
    }

    /// Like [`Range::find`] with [`Start::Last`], but counts back from where the partitions ended at `time`. The
    /// timestamps of the records tell where that was.
    ///
    /// # Errors
    /// The leaders did not answer.
    pub(super) async fn before(
        consumer: &Consumer,
        time: i64,
        count: i64,
        partitions: &[TopicPartition],
    ) -> Result<Self, CliError> {
        let Self { from, ends } = Self::find(consumer, Start::Time(time), partitions, false).await?;
        let firsts = offsets(consumer, partitions, OffsetSpec::Earliest).await?;
        Ok(Self { from: last(count, &firsts, &from), ends })
    }
}

async fn offsets(consumer: &Consumer, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<Offsets, ClientError> {
    let specs = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
    let found = consumer.offsets(&specs).await?;
    Ok(found.into_iter().map(|(partition, found)| (partition, found.offset)).collect())
}

/// Returns the current end offsets of the partitions.
///
/// A leader does not tell an end that lies behind corrupt records. [`UNKNOWN_END`] stands for it, so that the records
/// before them are read.
///
/// # Errors
/// The leaders did not answer.
pub(super) async fn ends(consumer: &Consumer, partitions: &[TopicPartition]) -> Result<Offsets, CliError> {
    match offsets(consumer, partitions, OffsetSpec::Latest).await {
        Err(error) if error.code() == Some(ErrorCode::KafkaStorageError) => {}
        found => return Ok(found?),
    }
    let end_of = async |partition: &TopicPartition| {
        let lookup = offsets(consumer, std::slice::from_ref(partition), OffsetSpec::Latest);
        let found = tokio::time::timeout(SINGLE_LOOKUP_TIMEOUT, lookup).await.ok().and_then(Result::ok);
        (partition.clone(), found.and_then(|found| found.into_values().next()).unwrap_or(UNKNOWN_END))
    };
    Ok(join_all(partitions.iter().map(end_of)).await.into_iter().collect())
}

fn last(count: i64, firsts: &Offsets, ends: &Offsets) -> Offsets {
    let first = |partition| firsts.get(partition).copied().unwrap_or(0);
    ends.iter().map(|(p, end)| (p.clone(), end.saturating_sub(count).max(first(p)))).collect()
}

/// Clamps `offset` to the offset range of each partition, and warns if it is outside a range.
///
/// Fails if `offset` is beyond every end offset and `are_all` is set, meaning that the command reads no other
/// partitions.
fn at(offset: i64, firsts: &Offsets, ends: &Offsets, are_all: bool) -> Result<Offsets, CliError> {
    let first = |partition| firsts.get(partition).copied().unwrap_or(0);
    let outside: Vec<String> = ends
        .iter()
        .filter(|(partition, end)| offset < first(partition) || offset > **end)
        .map(|(partition, end)| format!("{partition} has offsets {} to {end}", first(partition)))
        .collect();
    if are_all && ends.values().all(|end| offset > *end) {
        return Err(CliError::new(format!("offset {offset} is beyond the end: {}", some(&outside))));
    }
    if !outside.is_empty() {
        crate::complain(&format!(
            "offset {offset} is out of range in some partitions, using the nearest offset: {}",
            some(&outside)
        ));
    }
    Ok(ends.iter().map(|(p, end)| (p.clone(), offset.clamp(first(p), first(p).max(*end)))).collect())
}

/// Joins the first few items of a list, for a message.
pub(super) fn some(texts: &[String]) -> String {
    const SHOWN: usize = 5;
    let more = texts.len().saturating_sub(SHOWN);
    let shown = texts.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    if more == 0 { shown } else { format!("{shown}, and {more} more") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(values: &[i64]) -> Offsets {
        values.iter().zip(0..).map(|(offset, number)| (TopicPartition::new("t", number), *offset)).collect()
    }

    #[test]
    fn an_offset_outside_the_log_is_refused_or_the_nearest_taken() {
        let firsts = offsets(&[0, 4]);
        let ends = offsets(&[5, 9]);
        assert_eq!(at(7, &firsts, &ends, true).expect("in one"), offsets(&[5, 7]));
        assert_eq!(at(2, &firsts, &ends, true).expect("in one"), offsets(&[2, 4]));
        assert_eq!(at(9, &firsts, &ends, true).expect("the next record"), offsets(&[5, 9]));
        let error = at(10, &firsts, &ends, true).expect_err("nowhere").to_string();
        assert_eq!(error, "offset 10 is beyond the end: t-0 has offsets 0 to 5, t-1 has offsets 4 to 9");
    }

    #[test]
    fn the_last_records_are_counted_from_the_end() {
        assert_eq!(last(3, &offsets(&[0, 8]), &offsets(&[5, 9])), offsets(&[2, 8]));
    }
}
