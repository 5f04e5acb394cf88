//! Reads ranges of offsets until a goal is reached, fetching the next batches while a worker filters the present ones.
//!
//! A scan fetches 1 MiB at a time, for the partitions whose timestamps are furthest behind. The unread offsets of each
//! partition are always one range, and the cursor from which the next request continues needs to store only that range.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::pin::pin;

use crc_fast::CrcAlgorithm;
use futures_util::future::{Either, select};
use millrace_client::core::producer::partitioner::partition_of_key;
use millrace_types::Offset;

use super::decoding::Decoding;
use super::fetcher::Fetcher;
use super::finder::Finder;
pub(crate) use super::finder::SearchGoal;
use super::piece::RecordRange;
use super::report::{Reasons, SkippedOffsets, Stopped};
use super::source::Source;
use crate::capacity::Place;
use crate::error::ServiceError;
use crate::records::topic::Topic;
use crate::schemas::Lookup;

/// With more bytes of hits, a scan ends instead of waiting for a quota.
const PAUSED_BYTES: usize = 32 << 10;

/// The result of a scan.
#[derive(Debug)]
pub(crate) struct ScanResult {
    /// The partition, the offset and the JSON of each record.
    pub(crate) hits: Vec<(i32, Offset, String)>,
    /// The rest of each range.
    pub(crate) unread: BTreeMap<i32, Range<Offset>>,
    pub(crate) stopped: Stopped,
    /// The records that were looked at.
    pub(crate) records: u64,
    /// The bytes of their batches, unpacked, and of the JSON that was decoded for the filter.
    pub(crate) bytes: u64,
    pub(crate) skipped: Vec<SkippedOffsets>,
    pub(crate) unreachable: Reasons,
}

/// The memory of `place` decides the size of the steps. Afterwards, `place` covers only the hits. Fails with 429
/// if a large hit or batch does not fit.
pub(crate) async fn scan(
    source: &Source,
    ranges: &BTreeMap<i32, Range<Offset>>,
    mut goal: SearchGoal,
    place: &mut Place,
) -> Result<ScanResult, ServiceError> {
    // The largest record that stays whole follows from this.
    goal.answer_bytes = goal.answer_bytes.min(place.pool_bytes() / 2);
    let topic = &source.topic;
    let deadline = goal.deadline;
    let preferred = likely(goal.filter.key.as_deref(), topic.partitions()?);
    let mut fetcher = Fetcher::new(source, ranges, goal.order, preferred, place.bytes());
    let mut lookup = topic.caller.schema_lookup(&topic.name);
    let decoding = if lookup.is_on() { Decoding::of(&goal.filter) } else { Decoding::default() };
    let mut finder = Finder::new(topic.name.clone(), ranges, goal, topic.caller.host.clone());
    finder.decoding = decoding;
    finder.answer_bytes = finder.answer_bytes.min(place.bytes() / 4);
    let granted = place.bytes();
    let mut pieces = fetcher.next(deadline).await?;
    while !finder.is_done() {
        fetcher.lanes.retain(|partition, _| finder.wants(*partition));
        let fetched = size_of_all(&pieces);
        place.fit(memory(granted, fetched))?;
        if pieces.is_empty() {
            let Some(until) = fetcher.throttled.take().filter(|_| finder.hit_bytes <= PAUSED_BYTES) else { break };
            let wait = until.min(deadline).since(topic.now());
            if !topic.caller.records.pause(&topic.caller.requester, place, wait).await || until >= deadline {
                break;
            }
            pieces = fetcher.next(deadline).await?;
            continue;
        }
        let reading = pin!(read(topic, &mut lookup, finder, pieces.into()));
        if place.bytes() > granted {
            // The next batch is probably as large, so it waits until this one is gone.
            finder = reading.await?;
            pieces = if finder.is_done() { Vec::new() } else { fetcher.next(deadline).await? };
            continue;
        }
        (finder, pieces) = match select(reading, pin!(fetcher.next(deadline))).await {
            Either::Left((read, fetching)) => match read? {
                read if read.is_done() => (read, Vec::new()),
                read => (read, fetching.await?),
            },
            Either::Right((next, reading)) => {
                let next = next?;
                place.fit(memory(granted, fetched + size_of_all(&next)))?;
                (reading.await?, next)
            }
        };
    }
    let (decoder, _) = lookup.find(finder.schema_ids()).await;
    let (hits, mut finder) = topic.work(move || (finder.answer(&decoder), finder)).await?;
    place.fit(hits.iter().map(|hit| hit.2.len()).sum())?;
    let unread = finder.unread();
    let mut unreachable = fetcher.unreachable;
    unreachable.append(&mut finder.unreachable);
    let is_end = unread.iter().all(|(partition, range)| range.is_empty() || unreachable.contains_key(partition));
    let stopped = if is_end { Stopped::End } else { finder.stopped(hits.len()) };
    let Finder { records, bytes, skipped, .. } = finder;
    Ok(ScanResult { hits, unread, stopped, records, bytes, skipped, unreachable })
}

fn size_of_all(pieces: &[RecordRange]) -> usize {
    pieces.iter().filter_map(|piece| piece.batches.as_ref()).map(bytes::Bytes::len).sum()
}

/// The memory of a scan that holds `fetched` bytes of batches. Half of the `granted` memory is for those.
const fn memory(granted: usize, fetched: usize) -> usize {
    granted + fetched.saturating_sub(granted / 2)
}

/// Reads `pieces` on a worker, and looks up the schemas that the filter needs for them.
async fn read(
    topic: &Topic,
    lookup: &mut Lookup<'_>,
    mut finder: Finder,
    mut pieces: VecDeque<RecordRange>,
) -> Result<Finder, ServiceError> {
    loop {
        let reading = topic.work(move || {
            finder.read_all(&mut pieces);
            (finder, pieces)
        });
        (finder, pieces) = reading.await?;
        let Some(missing) = finder.missing.take() else { return Ok(finder) };
        let (found, is_certain) = lookup.find([missing.first].into_iter().chain(missing.ids.clone())).await;
        finder.learn(missing, found, is_certain);
    }
}

/// Returns the partitions that clients choose for a key: by murmur2 as in Java, and by CRC-32 as in librdkafka.
fn likely(key: Option<&[u8]>, partitions: i32) -> Vec<i32> {
    let (Some(key), Ok(count @ 1..)) = (key, usize::try_from(partitions)) else { return Vec::new() };
    let crc = crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, key);
    vec![partition_of_key(key, count), (crc % count as u64) as i32]
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_batches_above_the_steps_cost_more_memory() {
        assert_eq!([0, 200, 5_000].map(|fetched| super::memory(600, fetched)), [600, 600, 5_300]);
    }

    #[test]
    fn a_key_is_sought_first_where_common_clients_put_it() {
        // The CRC-32 of these digits is 0xCBF43926, the check value of that algorithm.
        assert_eq!(super::likely(Some(b"123456789"), 1_000).get(1), Some(&((0xCBF4_3926_u32 % 1_000) as i32)));
    }
}
