//! Checks the committed offsets of groups.

use std::collections::{BTreeMap, BTreeSet};

use super::super::event::{Event, Key, Op, Phase};
use super::anomaly::{Anomaly, Kind, anomaly};
use super::index::Index;
use super::sends::Highest;

/// A group and a partition.
type Place<'a> = (&'a str, &'a str);

#[derive(Default)]
struct Groups<'a> {
    /// The group of each member.
    member_of: BTreeMap<u32, &'a str>,
    /// Offsets that members of a group have read.
    read: BTreeMap<Place<'a>, BTreeSet<i64>>,
    /// The known committed offsets as (time, offset), learned from acknowledged commits and from offset queries.
    known: BTreeMap<Place<'a>, Vec<(u64, i64)>>,
    /// The group and offsets of each commit that has no response yet, by the number of the client process.
    under_way: BTreeMap<u32, (&'a str, &'a BTreeMap<Key, i64>)>,
    /// Offsets of commits with an unknown outcome. Such a commit may reach the coordinator long after the member has
    /// stopped waiting for it.
    unknown: BTreeMap<Place<'a>, BTreeSet<i64>>,
    /// For each process, the time of its last request minus `stale`. The response must reflect the commits known before
    /// that time.
    requested: BTreeMap<u32, u64>,
    /// A response only has to reflect commits that were known at least this many nanoseconds before its request.
    stale: u64,
}

/// Reports two anomalies: a group's committed offset decreases, or it moves past a record that no member has read.
///
/// A member commits the position after the last record that it read, and resumes from the committed offset after a
/// rebalance. So committed offsets never decrease, as long as the coordinator rejects commits from former members.
pub(super) fn commits(events: &[Event], index: &Index, stale: u64, found: &mut Vec<Anomaly>) {
    let mut groups = Groups { stale, ..Groups::default() };
    for event in events {
        groups.add(event, found);
    }
    groups.skipped(index, found);
}

impl<'a> Groups<'a> {
    fn add(&mut self, event: &'a Event, found: &mut Vec<Anomaly>) {
        if event.phase == Phase::Invoke {
            self.requested.insert(event.process, event.at.saturating_sub(self.stale));
            if let Op::Commit { group, offsets } = &event.op {
                self.under_way.insert(event.process, (group, offsets));
            }
            return;
        }
        match &event.op {
            Op::Subscribe { group } => {
                self.member_of.insert(event.process, group);
            }
            Op::Poll { polls } if event.phase == Phase::Ok => {
                let Some(group) = self.member_of.get(&event.process).copied() else { return };
                for (key, records) in polls {
                    let read = self.read.entry((group, key)).or_default();
                    read.extend(records.iter().map(|(offset, _)| *offset));
                }
            }
            Op::Commit { group, offsets } => {
                self.under_way.remove(&event.process);
                match event.phase {
                    Phase::Ok => self.learn(group, offsets, event.at),
                    Phase::Info => self.doubt(group, offsets),
                    Phase::Invoke | Phase::Fail => {}
                }
            }
            Op::Committed { group, offsets } if event.phase == Phase::Ok => {
                self.compare(group, offsets, event.process, found);
                self.learn(group, offsets, event.at);
            }
            _ => {}
        }
    }

    fn learn(&mut self, group: &'a str, offsets: &'a BTreeMap<Key, i64>, at: u64) {
        for (key, offset) in offsets {
            self.known.entry((group, key)).or_default().push((at, *offset));
        }
    }

    fn doubt(&mut self, group: &'a str, offsets: &'a BTreeMap<Key, i64>) {
        for (key, offset) in offsets {
            self.unknown.entry((group, key)).or_default().insert(*offset);
        }
    }

    /// Whether `offset` may come from a commit whose outcome is unknown, or that is still in flight.
    fn may_be_committed(&self, group: &str, key: &str, offset: i64) -> bool {
        let mut under_way = self.under_way.values().filter(|(of, _)| *of == group);
        self.unknown.get(&(group, key)).is_some_and(|offsets| offsets.contains(&offset))
            || under_way.any(|(_, offsets)| offsets.get(key) == Some(&offset))
    }

    /// Checks the committed `offsets` that a query by `process` returned.
    ///
    /// It is an anomaly if an offset is lower than one that was known to be committed before the query. The exception
    /// is an offset from an unanswered commit, which may have reached the coordinator late.
    fn compare(&self, group: &str, offsets: &BTreeMap<Key, i64>, process: u32, found: &mut Vec<Anomaly>) {
        let Some(since) = self.requested.get(&process) else { return };
        for ((_, key), known) in self.known.iter().filter(|((of, _), _)| *of == group) {
            let Some(before) = Highest::of(known).before(*since) else { continue };
            let now = offsets.get(*key).copied();
            if now < Some(before) && !now.is_some_and(|now| self.may_be_committed(group, key, now)) {
                let what = format!("group {group} had committed {before}, later {now:?}");
                found.push(anomaly(Kind::LostCommit, key, what));
            }
        }
    }

    fn skipped(&self, index: &Index, found: &mut Vec<Anomaly>) {
        for ((group, key), known) in &self.known {
            let Some(partition) = index.partitions.get(*key) else { continue };
            let committed = known.iter().map(|(_, offset)| *offset).max().unwrap_or(0);
            let read = self.read.get(&(*group, *key));
            for (offset, _) in partition.at.range(..committed) {
                if !read.is_some_and(|read| read.contains(offset)) {
                    let what =
                        format!("group {group} has committed {committed}, and no member has read offset {offset}");
                    found.push(anomaly(Kind::GroupSkip, key, what));
                }
            }
        }
    }
}
