//! Tells what a leader's log holds for a queue beyond the jobs that its coordinator knows. It may block on the disk.
//!
//! In a scheduled topic, a job for tomorrow can lie in front of overdue ones. So all their timestamps are read, once.
//! The same scan tells the letters in a shared dead-letter topic apart.
//!
//! A new scan reads 1 MiB. While the coordinator's examined offset stays the same, each further request continues the
//! scan by 16 MiB. One request scans for at most 0.4 s over all partitions. Offsets that the scan has not reached count
//! as due. Before an upgrade is finalized, only the first record is read.
//!
//! A leader remembers up to 4,096 such scans. Each stores up to 31 distinct due times, with the number of jobs for
//! each. If there are more, the two closest times merge into the earlier one. So a delayed job can count as due too
//! early, but never too late.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_node::apps::queues::dead_letters::HEADERS;
use millrace_node::group::Job;
use millrace_protocol::{BatchHeader, RawRecord, RecordIter};
use millrace_types::{Instant, Now, Offset, Timestamp, TopicPartition};
use serde::{Deserialize, Serialize};

use super::unread::{Found, PartitionLog, ReadRemote, search};

/// The uncompressed bytes that a new scan reads. A queue that moves begins a new one at each question.
const FIRST_BYTES: usize = 1 << 20;
/// The bytes by which each further question continues a scan.
const FURTHER_BYTES: usize = 16 << 20;
/// The most scans that are remembered, and for how long after their last use.
const MAX_SCANS: usize = 4_096;
const SCAN_TTL: Duration = Duration::from_secs(35);
/// The most due times of a scan.
const MAX_TIMES: usize = 31;

/// Where a queue stands in a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Place {
    /// The group has not looked at the offsets from this one on.
    pub(super) next: Offset,
    /// The first job below `next` that is due and does not run.
    pub(super) first_due: Option<Offset>,
    /// If set, only the dead letters of the group with this [`Job::hash`] count.
    pub(super) letters_of: Option<u64>,
}

/// A leader's answer about a queue's place in a partition.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Backlog {
    /// The log start offset.
    pub log_start: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The jobs from `next` on that are due. Offsets that the leader has not read count as such.
    pub due: i64,
    /// The jobs from `next` on that are not due, and the first of their times.
    pub delayed: i64,
    /// The time at which the next delayed job is due.
    pub next_due: Option<Timestamp>,
    /// The lowest timestamp that was read, including that of `first_due`.
    pub oldest: Option<Timestamp>,
    /// Whether the next job could not be read.
    pub is_unreadable: bool,
    /// The reason why the partition refuses producers.
    pub refusal: Option<String>,
}

impl Backlog {
    /// Adds the offsets from `rest` to the high watermark, and the timestamp of the job `first_due`.
    pub(super) fn with(self, rest: Found, first_due: Option<Found>) -> Self {
        let times = [self.oldest, rest.timestamp, first_due.and_then(|found| found.timestamp)];
        let oldest = times.into_iter().flatten().filter(|time| *time > 0).min();
        Self { due: self.due + (self.high_watermark - rest.next).max(0), oldest, ..self }
    }
}

/// The hash of the group that has written a dead letter. Its own headers follow those of the job.
fn author(letter: &RawRecord<'_>) -> u64 {
    let mut group = None;
    for (name, value) in letter.headers().into_iter().flatten().flatten() {
        if name.and_then(|name| name.strip_prefix(HEADERS.as_bytes())) == Some(b"group".as_slice()) {
            group = value;
        }
    }
    Job::hash(group)
}

/// The due times of the jobs from some offset to `next`.
#[derive(Debug, Clone, Default)]
pub(super) struct Scan {
    pub(super) next: Offset,
    jobs: i64,
    oldest: Option<Timestamp>,
    /// Ascending times, with the number of jobs that are not due before each.
    times: Vec<(Timestamp, i64)>,
}

impl Scan {
    fn add(&mut self, due: Timestamp, now: Timestamp) {
        self.jobs += 1;
        if due > 0 && self.oldest.is_none_or(|oldest| due < oldest) {
            self.oldest = Some(due);
        }
        if due <= now {
            return;
        }
        match self.times.binary_search_by_key(&due, |(time, _)| *time) {
            Ok(at) => self.times[at].1 += 1,
            Err(at) => self.times.insert(at, (due, 1)),
        }
        // The two closest times become the earlier one, so a due job never counts as delayed.
        if self.times.len() > MAX_TIMES
            && let Some(at) = (1..self.times.len()).min_by_key(|at| self.times[*at].0 - self.times[at - 1].0)
        {
            let (_, jobs) = self.times.remove(at);
            self.times[at - 1].1 += jobs;
        }
    }

    /// Adds the records of `batch` from `next` on, and returns the bytes that this took.
    fn read(&mut self, header: &BatchHeader, batch: &[u8], letters_of: Option<u64>, now: Timestamp) -> usize {
        let from = self.next.max(header.base_offset);
        let Ok(plain) = header.plain_records(batch, RecordIter::max_decompressed()) else {
            self.add(header.max_timestamp, now);
            self.jobs += (header.last_offset() - from).max(0);
            return FIRST_BYTES;
        };
        let mut rest = &*plain;
        for record in (0..header.records).map_while(|_| RawRecord::take(&mut rest).ok()) {
            if header.offset_of(&record) >= from && letters_of.is_none_or(|group| group == author(&record)) {
                self.add(header.timestamp_of(&record), now);
            }
        }
        plain.len().max(batch.len())
    }

    pub(super) fn backlog(&self) -> Backlog {
        let delayed: i64 = self.times.iter().map(|(_, jobs)| jobs).sum();
        let next_due = self.times.first().map(|(time, _)| *time);
        Backlog { due: self.jobs - delayed, delayed, next_due, oldest: self.oldest, ..Backlog::default() }
    }
}

/// Remembers scans by their first offset, so that a queue that stands still costs only the reads of its new jobs.
#[derive(Debug, Default)]
pub(super) struct Scans(BTreeMap<(TopicPartition, Place), (Scan, Instant)>);

impl Scans {
    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, used)| now.since(*used) < SCAN_TTL);
    }

    /// Begins or continues the scan of `place.next..stable`.
    pub(super) fn advance(
        &mut self,
        now: Now,
        log: PartitionLog<'_>,
        place: Place,
        stable: Offset,
        has_time: impl Fn() -> bool,
        remote: ReadRemote<'_>,
    ) -> Scan {
        let key = (log.partition, Place { first_due: None, ..place });
        let from = place.next;
        // Only a redrive or retention begins a new scan of letters.
        let first_bytes = if place.letters_of.is_some() { FURTHER_BYTES } else { FIRST_BYTES };
        let (mut scan, mut left) = match self.0.remove(&key) {
            Some((scan, _)) if scan.next <= stable => (scan, FURTHER_BYTES),
            _ => (Scan { next: from, ..Scan::default() }, first_bytes),
        };
        scan.times.retain(|(time, _)| *time > now.wall);
        let next = scan.next;
        let visit = |header: &BatchHeader, batch: &[u8]| {
            left = left.saturating_sub(scan.read(header, batch, place.letters_of, now.wall));
            (left == 0 || !has_time()).then(|| Found { next: header.last_offset() + 1, timestamp: None })
        };
        let reached = search(log.view, next, stable, &has_time, remote, visit).next;
        scan.next = reached.max(next);
        if scan.next > from && self.0.len() < MAX_SCANS {
            self.0.insert(key, (scan.clone(), now.instant));
        }
        scan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_due_times_take_little_room_and_none_moves_later() {
        let mut scan = Scan::default();
        (1..=1_000).for_each(|number| scan.add(number * 7 % 1_001, 100));
        let backlog = scan.backlog();
        assert_eq!((scan.times.len(), backlog.due + backlog.delayed, backlog.oldest), (MAX_TIMES, 1_000, Some(7)));
        for now in [100, 300, 900] {
            let counted: i64 = scan.times.iter().filter(|(time, _)| *time > now).map(|(_, jobs)| jobs).sum();
            let exact: i64 = (1..=1_000).map(|number: i64| i64::from(number * 7 % 1_001 > now)).sum();
            assert!((exact - 100..=exact).contains(&counted), "{counted} of {exact} at {now}");
        }
    }
}
