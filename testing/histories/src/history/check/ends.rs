//! Checks the reported end offsets of partitions.

use std::collections::BTreeMap;

use super::super::event::{Event, Key, Op, Phase};
use super::anomaly::{Anomaly, Kind, anomaly};
use super::index::Index;
use super::sends::Highest;

/// Reports end offsets that are too low.
///
/// An end offset must be above every offset acknowledged before the request, and at least as high as every end offset
/// reported before the request. A response may be slightly out of date: it need not reflect what happened in the last
/// `stale` nanoseconds before its request.
pub(super) fn stale(events: &[Event], index: &Index, stale: u64, found: &mut Vec<Anomaly>) {
    let mut requested: BTreeMap<u32, u64> = BTreeMap::new();
    let mut reported: BTreeMap<Key, Vec<(u64, i64)>> = BTreeMap::new();
    let acknowledged: BTreeMap<&str, Highest> =
        index.partitions.iter().map(|(key, partition)| (key.as_str(), Highest::of(&partition.acknowledged))).collect();
    for event in events {
        let Op::Ends { ends } = &event.op else { continue };
        if event.phase == Phase::Invoke {
            requested.insert(event.process, event.at.saturating_sub(stale));
        }
        let Some(since) = requested.get(&event.process).copied().filter(|_| event.phase == Phase::Ok) else { continue };
        for (key, end) in ends {
            let highest = acknowledged.get(key.as_str()).and_then(|highest| highest.before(since));
            if let Some(offset) = highest.filter(|offset| offset >= end) {
                let what = format!("the end was reported as {end}, although offset {offset} had been acknowledged");
                found.push(anomaly(Kind::StaleEnd, key, what));
            }
            // `Highest::of` needs input sorted by time. `known` is sorted, because `events` is in chronological order.
            let known = reported.entry(key.clone()).or_default();
            if let Some(before) = Highest::of(known).before(since).filter(|before| before > end) {
                found.push(anomaly(
                    Kind::StaleEnd,
                    key,
                    format!("the end was reported as {before}, and later as {end}"),
                ));
            }
            known.push((event.at, *end));
        }
    }
}
