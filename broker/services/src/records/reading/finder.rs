//! Unpacks and filters batches, and keeps the records that come first in the order of the search. It runs on a worker.
//!
//! Within a partition, the order is that of the offsets. Partitions are merged by timestamp. When the answer is full, a
//! record that comes earlier displaces the last one, and that one's partition goes back to it. So the offsets that
//! count as read are exactly those whose hits are in the answer, and the next request loses and repeats nothing.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_protocol::{BatchHeader, Codec, HEADER_LEN, RawRecord, RecordIter};
use millrace_types::{Instant, Offset};

use super::cursor::Order;
use super::decoding::{Decoding, Missing};
use super::hit::{Hit, headers};
use super::piece::RecordRange;
use super::report::{Reasons, SkippedOffsets, Stopped};
use crate::host::ServiceHost;
use crate::records::form::Filter;
use crate::schemas::{Decoder, Name, name_of, parts_of};

/// How long the hits of one answer are decoded with their schemas.
const DECODING_TIME: Duration = Duration::from_secs(1);

/// A record may be this many times larger than an answer. It is then the answer's only record. A larger one is cut.
const MAX_RECORD_FACTOR: usize = 4;

/// After this many bytes, the worker lets waiting threads run. Its low priority alone leaves it a whole time slice.
const YIELD_BYTES: u64 = 256 << 10;

/// The bytes that skipped offsets count as at least. That bounds their list.
const SKIP_BYTES: u64 = 16 << 10;

/// The most records of a batch that wait to be decoded. The batch is walked again for the others.
const CANDIDATES_MAX: usize = 4_096;

/// The place of a hit in the answer: the ranks of its timestamp, its partition and its offset.
type Rank = (i64, i32, i64);

/// What to find, and when to stop.
#[derive(Debug, Clone)]
pub(crate) struct SearchGoal {
    pub(crate) filter: Arc<Filter>,
    pub(crate) order: Order,
    pub(crate) records: usize,
    pub(crate) answer_bytes: usize,
    /// The bytes to unpack and to decode. The batch or the decoded record that exceeds them is the last.
    pub(crate) read_bytes: u64,
    pub(crate) deadline: Instant,
    /// Whether hits are written as the changes of a store.
    pub(crate) as_changes: bool,
}

#[derive(Debug)]
struct Progress {
    unread: Range<Offset>,
    /// The greatest rank among the timestamps of the hits. A later hit ranks no lower, whatever its timestamp.
    time: i64,
    /// Whether no further record of the partition can get into the answer.
    is_closed: bool,
}

/// A record that the filter admits, or may admit once it is decoded.
struct Candidate<'a> {
    record: RawRecord<'a>,
    is_hit: bool,
    /// Its place among the records that were looked at, from 1 and oldest first.
    number: u64,
}

/// The result of one walk through a batch.
#[derive(Default)]
struct Selection<'a> {
    /// In the order of the search.
    candidates: VecDeque<Candidate<'a>>,
    /// Whether there may be more behind the last.
    is_cut: bool,
    /// The records that were looked at, and the rank of the timestamp of the last in the search's order.
    records: u64,
    frontier: Option<i64>,
}

/// The state of one request's search.
pub(super) struct Finder {
    topic: Arc<str>,
    goal: SearchGoal,
    host: Arc<dyn ServiceHost>,
    partitions: BTreeMap<i32, Progress>,
    hits: BTreeMap<Rank, Hit>,
    pub(super) hit_bytes: usize,
    /// The bytes at which the answer is full. Scarce memory lowers them, but cuts no record.
    pub(super) answer_bytes: usize,
    /// Once the answer is full, a hit must rank below this.
    bar: Option<Rank>,
    /// Whether decoding has run out of time.
    is_late: bool,
    /// The records that were looked at.
    pub(super) records: u64,
    /// The bytes of their batches, unpacked, and of the JSON that was decoded for the filter.
    pub(super) bytes: u64,
    /// These bytes, and a charge for each batch that could not be read.
    spent: u64,
    /// The value of `spent` when other threads were last let run.
    yielded: u64,
    /// The state of the transaction of the batch that is being read, unless it is committed.
    transaction: Option<&'static str>,
    /// Whether any offset is decided.
    has_moved: bool,
    pub(super) skipped: Vec<SkippedOffsets>,
    pub(super) decoding: Decoding,
    /// The schemas that must be looked up before the search can go on.
    pub(super) missing: Option<Missing>,
    /// The partitions that need a schema which could not be looked up.
    pub(super) unreachable: Reasons,
}

impl Finder {
    pub(super) fn new(
        topic: Arc<str>,
        ranges: &BTreeMap<i32, Range<Offset>>,
        goal: SearchGoal,
        host: Arc<dyn ServiceHost>,
    ) -> Self {
        let progress = |unread: &Range<Offset>| Progress { unread: unread.clone(), time: i64::MIN, is_closed: false };
        let partitions = ranges.iter().map(|(partition, range)| (*partition, progress(range))).collect();
        Self {
            topic,
            answer_bytes: goal.answer_bytes,
            goal,
            host,
            partitions,
            hits: BTreeMap::new(),
            hit_bytes: 0,
            bar: None,
            is_late: false,
            records: 0,
            bytes: 0,
            spent: 0,
            yielded: 0,
            transaction: None,
            has_moved: false,
            skipped: Vec::new(),
            decoding: Decoding::default(),
            missing: None,
            unreachable: Reasons::new(),
        }
    }

    /// Whether further records of `partition` may get into the answer.
    pub(super) fn wants(&self, partition: i32) -> bool {
        self.partitions.get(&partition).is_some_and(|it| !it.is_closed && !it.unread.is_empty())
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_spent() || !self.partitions.keys().any(|partition| self.wants(*partition))
    }

    /// Whether the bytes or the time are used up. Each request makes some progress in any case.
    fn is_spent(&self) -> bool {
        self.has_moved && (self.spent >= self.goal.read_bytes || self.host.instant() >= self.goal.deadline)
    }

    /// Reads and removes pieces, until the goal allows no more or schemas are [`Self::missing`].
    pub(super) fn read_all(&mut self, pieces: &mut VecDeque<RecordRange>) {
        while let Some(piece) = pieces.front().filter(|_| !self.is_spent()) {
            self.read(piece);
            if self.missing.is_some() {
                return;
            }
            pieces.pop_front();
        }
    }

    /// Takes the schemas that were `found` for the missing ids. Unless it `is_certain` that there are no more, a record
    /// with another id could be a hit, so its partition is left to the next request.
    pub(super) fn learn(&mut self, missing: Missing, found: Decoder, is_certain: bool) {
        let asked = if is_certain { missing.ids } else { found.schemas.keys().copied().collect() };
        if !asked.contains(&missing.first) {
            self.partitions.entry(missing.partition).and_modify(|progress| progress.is_closed = true);
            let cause = found.failures.get(&missing.first).map_or("", String::as_str);
            let reason = format!("the filter needs the schema {}. {cause}", missing.first.1);
            self.unreachable.insert(missing.partition, reason);
        }
        self.decoding.learn(asked, found);
    }

    /// Reads the unread part of a piece, or as much of it as the goal allows.
    pub(super) fn read(&mut self, piece: &RecordRange) {
        let partition = piece.partition;
        let mut batches = piece.visible();
        if self.goal.order == Order::Newest {
            batches.reverse();
        }
        for (header, batch, transaction) in batches {
            self.transaction = transaction;
            if self.is_spent() || !self.wants(partition) {
                return;
            }
            let offsets = header.base_offset.max(piece.offsets.start)
                ..header.last_offset().saturating_add(1).min(piece.offsets.end);
            if self.unread_of(partition, &offsets).is_empty() {
                continue;
            }
            if let Err(reason) = self.read_batch(partition, &header, batch, &offsets) {
                self.skip(partition, &self.unread_of(partition, &offsets), reason);
            }
            self.pause();
            if !self.unread_of(partition, &offsets).is_empty() {
                return;
            }
        }
        if piece.batches.is_some() {
            // The piece may end with markers, aborted records, or a gap that compaction has left.
            self.pass(partition, &piece.offsets);
        } else if self.wants(partition) && !self.is_spent() {
            self.skip(partition, &piece.offsets, "the records have been deleted, as by retention".to_owned());
        }
    }

    fn unread_of(&self, partition: i32, offsets: &Range<Offset>) -> Range<Offset> {
        let within = |it: &Progress| offsets.start.max(it.unread.start)..offsets.end.min(it.unread.end);
        self.partitions.get(&partition).map_or(0..0, within)
    }

    fn pause(&mut self) {
        if self.spent - self.yielded >= YIELD_BYTES {
            self.yielded = self.spent;
            self.host.give_way();
        }
    }

    fn read_batch(
        &mut self,
        partition: i32,
        header: &BatchHeader,
        batch: &[u8],
        offsets: &Range<Offset>,
    ) -> Result<(), String> {
        let unpacked = self.unpack(header, batch)?;
        loop {
            let unread = self.unread_of(partition, offsets);
            let selection = self.select(header, &unpacked, &unread)?;
            self.decide(partition, header, &selection, &unread);
            let is_read = self.unread_of(partition, offsets).is_empty();
            if is_read || self.missing.is_some() || !self.wants(partition) || self.is_spent() {
                return Ok(());
            }
        }
    }

    /// Returns the first records at `offsets` that the filter admits, or may admit once they are decoded.
    fn select<'a>(
        &self,
        header: &BatchHeader,
        mut rest: &'a [u8],
        offsets: &Range<Offset>,
    ) -> Result<Selection<'a>, String> {
        // Only the first records in the search's order can matter. One more than fit tells where to go on.
        let order = self.goal.order;
        let mut most = self.goal.records + 1;
        let mut selection = Selection::default();
        let mut next = offsets.start;
        for _ in 0..header.records {
            let record = RawRecord::take(&mut rest).map_err(|error| format!("a record is malformed: {error}"))?;
            let offset = header.offset_of(&record);
            if !(next..offsets.end).contains(&offset) {
                continue;
            }
            next = offset + 1;
            selection.records += 1;
            if order == Order::Oldest || selection.frontier.is_none() {
                selection.frontier = Some(order.rank(header.timestamp_of(&record)));
            }
            let is_hit = self.goal.filter.admits_parts(record.key, record.value, || headers(&record));
            if is_hit || self.decoding.ids(&record) != [None, None] {
                most = if is_hit { most } else { most.max(CANDIDATES_MAX) };
                if selection.candidates.len() == most {
                    selection.candidates.pop_front();
                    selection.is_cut = true;
                }
                selection.candidates.push_back(Candidate { record, is_hit, number: selection.records });
                if selection.candidates.len() == most && order == Order::Oldest {
                    selection.is_cut = true;
                    break;
                }
            }
        }
        if order == Order::Newest {
            selection.candidates.make_contiguous().reverse();
        }
        Ok(selection)
    }

    /// Offers the hits among the candidates, and marks the offsets that are decided as read.
    fn decide(&mut self, partition: i32, header: &BatchHeader, selection: &Selection<'_>, offsets: &Range<Offset>) {
        let Selection { candidates, records, frontier, is_cut } = selection;
        let mut decided = 0;
        for Candidate { record, is_hit, .. } in candidates {
            if !is_hit && (self.is_spent() || !self.wants(partition)) {
                break;
            }
            if !is_hit && let Some(first) = self.decoding.unasked(record) {
                let ids = self.decoding.first_ids(candidates.range(decided..).map(|it| &it.record));
                self.missing = Some(Missing { partition, first, ids });
                break;
            }
            if *is_hit || self.admits_decoded(record) {
                self.offer(partition, header, record);
            }
            decided += 1;
            self.has_moved = true;
        }
        if *is_cut || decided < candidates.len() {
            if let Some(last) = candidates.range(..decided).next_back() {
                let offset = header.offset_of(&last.record);
                self.records += if self.goal.order == Order::Oldest { last.number } else { records + 1 - last.number };
                self.pass(partition, &(offset..offset + 1));
            }
            return;
        }
        self.records += records;
        self.pass(partition, offsets);
        if let (Some(progress), Some((time, last, _)), Some(frontier)) =
            (self.partitions.get_mut(&partition), self.bar, *frontier)
        {
            // Timestamps usually grow with the offsets. If these do not, only the order among partitions suffers.
            progress.is_closed |= (frontier.max(progress.time), partition) >= (time, last);
        }
    }

    fn admits_decoded(&mut self, record: &RawRecord<'_>) -> bool {
        let texts = self.decoding.decode(record);
        let bytes: u64 = texts.iter().flatten().map(|text| text.len() as u64).sum();
        self.bytes += bytes;
        self.spent += bytes;
        self.pause();
        let decoded = texts.each_ref().map(|text| text.as_deref().map(str::as_bytes));
        self.goal.filter.admits_decoded([record.key, record.value], decoded, || headers(record))
    }

    fn unpack<'a>(&mut self, header: &BatchHeader, batch: &'a [u8]) -> Result<Cow<'a, [u8]>, String> {
        let codec = header.codec().filter(|_| header.is_checksum_valid(batch)).ok_or("the batch is corrupt")?;
        let limit = if codec == Codec::None { usize::MAX } else { RecordIter::max_decompressed() };
        let unpacked = codec.decompress(batch.get(HEADER_LEN..).unwrap_or_default(), limit);
        let bytes = (HEADER_LEN + unpacked.as_ref().map_or(0, |records| records.len())) as u64;
        self.bytes += bytes;
        // A batch that fails may have been unpacked up to the limit first.
        self.spent += if unpacked.is_ok() { bytes } else { limit as u64 };
        unpacked.map_err(|error| format!("the batch cannot be unpacked: {error}"))
    }

    fn offer(&mut self, partition: i32, header: &BatchHeader, record: &RawRecord<'_>) {
        let Some(progress) = self.partitions.get_mut(&partition).filter(|progress| !progress.is_closed) else { return };
        let order = self.goal.order;
        let offset = header.offset_of(record);
        progress.time = progress.time.max(order.rank(header.timestamp_of(record)));
        let rank = (progress.time, partition, order.rank(offset));
        if self.bar.is_some_and(|bar| rank > bar) {
            return self.close_at(partition, offset);
        }
        let mut hit = Hit::new(&self.topic, partition, header, record, MAX_RECORD_FACTOR * self.goal.answer_bytes);
        hit.transaction = self.transaction;
        self.hit_bytes += hit.bytes;
        self.hits.insert(rank, hit);
        while self.hits.len() > self.goal.records || self.hits.len() > 1 && self.hit_bytes > self.answer_bytes {
            self.drop_last();
        }
        if self.hits.len() == self.goal.records {
            self.bar = self.hits.keys().next_back().copied();
        }
    }

    fn drop_last(&mut self) {
        if let Some((rank, hit)) = self.hits.pop_last() {
            self.bar = Some(rank);
            self.hit_bytes -= hit.bytes;
            self.close_at(hit.record.partition, hit.record.offset);
        }
    }

    /// Makes the record at `offset` the first that the next request reads.
    fn close_at(&mut self, partition: i32, offset: Offset) {
        let Some(progress) = self.partitions.get_mut(&partition) else { return };
        progress.is_closed = true;
        match self.goal.order {
            Order::Oldest => progress.unread.start = offset,
            Order::Newest => progress.unread.end = offset + 1,
        }
    }

    /// Marks the offsets up to the far end of `offsets` as read.
    fn pass(&mut self, partition: i32, offsets: &Range<Offset>) {
        self.has_moved = true;
        let Some(progress) = self.partitions.get_mut(&partition).filter(|progress| !progress.is_closed) else { return };
        match self.goal.order {
            Order::Oldest => progress.unread.start = offsets.end,
            Order::Newest => progress.unread.end = offsets.start,
        }
    }

    fn skip(&mut self, partition: i32, offsets: &Range<Offset>, reason: String) {
        self.skipped.push(SkippedOffsets { partition, from: offsets.start, to: offsets.end, reason });
        self.spent += SKIP_BYTES;
        self.pass(partition, offsets);
    }

    /// The ids of the schemas that the hits name.
    pub(super) fn schema_ids(&self) -> Vec<Name> {
        self.hits
            .values()
            .filter(|_| !self.goal.as_changes)
            .flat_map(|hit| parts_of(&hit.record))
            .map(name_of)
            .collect()
    }

    /// Takes the hits out, each with its partition and offset, as JSON. A few bytes can decode to many, so the answer
    /// may be full before the last hit. The others are then left to the next request.
    pub(super) fn answer(&mut self, decoder: &Decoder) -> Vec<(i32, Offset, String)> {
        let mut answer = Vec::new();
        let mut bytes = 0;
        let deadline =
            if decoder.schemas.is_empty() { Instant::NEVER } else { self.host.instant().after(DECODING_TIME) };
        while let Some(first) = self.hits.first_entry().filter(|_| !self.is_late) {
            let hit = first.get();
            let json = if self.goal.as_changes {
                hit.change()
            } else {
                hit.json(decoder, MAX_RECORD_FACTOR * self.goal.answer_bytes)
            };
            bytes += json.len();
            if bytes > self.answer_bytes && !answer.is_empty() {
                break;
            }
            answer.push((hit.record.partition, hit.record.offset, json));
            first.remove();
            self.is_late = self.host.instant() >= deadline;
        }
        while !self.hits.is_empty() {
            self.drop_last();
        }
        answer
    }

    /// The offsets of each partition that the next request must read.
    pub(super) fn unread(&self) -> BTreeMap<i32, Range<Offset>> {
        self.partitions.iter().map(|(partition, progress)| (*partition, progress.unread.clone())).collect()
    }

    /// The bound that has ended a search with `found` records before its end.
    pub(super) fn stopped(&self, found: usize) -> Stopped {
        match self.bar {
            _ if found == self.goal.records => Stopped::Limit,
            _ if self.is_late => Stopped::Time,
            Some(_) => Stopped::AnswerBytes,
            None if self.spent >= self.goal.read_bytes => Stopped::ReadBytes,
            None => Stopped::Time,
        }
    }
}
