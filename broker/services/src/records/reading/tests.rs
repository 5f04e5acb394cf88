//! Pages through random logs with the real lanes and the real finder, and compares the result with the logs.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, RecordFields, marker_batch};
use millrace_types::schema::{Part, SchemaId};
use millrace_types::{Instant, Marker, Offset, Producer, Random, TransactionFlow, TransactionOutcome};
use serde_json::Value;

use super::cursor::Order;
use super::decoding::Decoding;
use super::finder::{Finder, SearchGoal};
use super::lane::PartitionCursor;
use super::piece::RecordRange;
use super::report::Stopped;
use crate::records::form::Filter;
use crate::schemas::{Decode, Decoder};
use crate::testing::Fake;

/// A schema that decodes as an Avro enum does.
#[derive(Debug)]
struct Symbols(Vec<String>);

impl Symbols {
    fn of(symbols: &[&str]) -> Arc<dyn Decode> {
        Arc::new(Self(symbols.iter().map(ToString::to_string).collect()))
    }
}

impl Decode for Symbols {
    fn format(&self) -> &'static str {
        "AVRO"
    }

    fn decode(&self, payload: &[u8]) -> Result<String, String> {
        let symbol = self.0.get(usize::from(payload[0] / 2)).ok_or("there is no such symbol")?;
        Ok(format!("\"{symbol}\""))
    }
}

/// A partition, and the records that a `read_committed` consumer would see in it.
#[derive(Default)]
struct Log {
    /// The batches, each with the number of its segment.
    batches: Vec<(usize, Vec<u8>)>,
    /// The offsets of each aborted transaction, with its marker. All have the producer 1.
    aborted: Vec<Range<Offset>>,
    /// The offset, the timestamp, and whether the key is `hit`.
    visible: Vec<(Offset, i64, bool)>,
    end: Offset,
}

impl Log {
    fn push(&mut self, segment: usize, batch: &[u8]) {
        let mut batch = batch.to_vec();
        batch[..8].copy_from_slice(&self.end.to_be_bytes());
        self.end = BatchHeader::parse(&batch).unwrap().last_offset() + 1;
        self.batches.push((segment, batch));
    }

    fn random(random: &mut Random, is_sorted: bool) -> Self {
        let mut log = Self::default();
        let mut segment = 0;
        let mut time = 0;
        for _ in 0..1 + random.below(25) {
            segment += usize::from(random.below(8) == 0);
            log.end += [0, 0, 0, 3, 1_000_000][random.below(5)];
            let first = log.end;
            let kind = random.below(6);
            let mut batch = BatchBuilder::new(0, Codec::from_number(random.below(9) as u8).unwrap_or_default());
            for offset in first..=first + random.below(8) as i64 {
                time = if is_sorted { time } else { 0 } + random.below(100) as i64;
                let is_hit = random.below(3) == 0;
                let length = if random.below(40) == 0 { 40_000 } else { 10 };
                batch = batch.push_at(time, Some(if is_hit { &b"hit"[..] } else { b"" }), Some(&vec![b'v'; length]));
                log.visible.extend((kind > 0).then_some((offset, time, is_hit)));
            }
            log.push(segment, &if kind < 2 { batch.producer(1, 0, 0).transactional() } else { batch }.build().unwrap());
            if let Some(outcome) = [TransactionOutcome::Abort, TransactionOutcome::Commit].get(kind).copied() {
                let producer = Producer { id: 1, epoch: 0 };
                let flow = TransactionFlow::V1;
                let marker = Marker { producer, outcome, flow, coordinator_epoch: 0, decided_at: None };
                log.push(segment, &marker_batch(&marker, time).unwrap());
                log.aborted.extend((kind == 0).then_some(first..log.end));
            }
        }
        log
    }

    /// Returns batches of one segment, as a broker does: the first in any case, and others up to `most` bytes.
    fn fetch(&self, offset: Offset, most: usize) -> Bytes {
        let is_before = |(_, batch): &&(usize, Vec<u8>)| BatchHeader::parse(batch).unwrap().last_offset() < offset;
        let mut rest = self.batches.iter().skip_while(is_before);
        let (segment, mut bytes) = rest.next().expect("the offset is in the log").clone();
        for (_, batch) in rest.take_while(|(other, _)| *other == segment) {
            if bytes.len() + batch.len() > most {
                break;
            }
            bytes.extend_from_slice(batch);
        }
        bytes.into()
    }
}

fn goal(order: Order) -> SearchGoal {
    let filter = Arc::default();
    let deadline = Instant::NEVER;
    SearchGoal { filter, order, records: 500, answer_bytes: 1 << 20, read_bytes: u64::MAX, deadline, as_changes: false }
}

/// Does one request's work, and shortens `unread` by it.
fn page(
    logs: &[Log],
    unread: &mut BTreeMap<i32, Range<Offset>>,
    goal: &SearchGoal,
) -> (Vec<(i32, Offset, String)>, Finder) {
    let mut finder = Finder::new("t".into(), unread, goal.clone(), Fake::new());
    let mut lanes: Vec<_> = unread.values().map(|range| PartitionCursor::new(goal.order, range.clone())).collect();
    for turn in 0.. {
        assert!(turn < 1_000, "the windows make no progress: {lanes:?}");
        let wanted = (0..).zip(&mut lanes).filter(|(partition, _)| finder.wants(*partition) && !finder.is_done());
        let Some((partition, lane)) = wanted.min_by_key(|(_, lane)| lane.frontier) else { break };
        let log = &logs[partition as usize];
        let from = lane.offset();
        let batches = log.fetch(from, lane.bytes);
        let aborted = log.aborted.iter().filter(|it| it.end > from).map(|it| (it.start, 1)).collect();
        if let Some(offsets) = lane.accept(&batches) {
            finder.read(&RecordRange { partition, offsets, batches: Some(batches), aborted, decided: None });
        }
    }
    let hits = finder.answer(&Decoder::default());
    assert_ne!(std::mem::replace(unread, finder.unread()), *unread, "a request must make progress");
    (hits, finder)
}

#[test]
fn pages_have_each_visible_record_once_and_in_order() {
    let first_seed = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0);
    for seed in (0..40).map(|number| first_seed.wrapping_add(number)) {
        println!("seed {seed}");
        let random = &mut Random::new(seed);
        let order = [Order::Oldest, Order::Newest][random.below(2)];
        let is_sorted = random.below(2) == 0;
        let logs: Vec<Log> = (0..3).map(|_| Log::random(random, is_sorted)).collect();
        let range = |log: &Log| random.below(4).min(log.end as usize - 1) as i64..log.end;
        let mut unread: BTreeMap<i32, Range<Offset>> = (0..).zip(logs.iter().map(range)).collect();
        unread.values_mut().for_each(|range| range.end = (range.end - random.below(4) as i64).max(range.start + 1));
        let key = (random.below(2) == 0).then(|| b"hit".to_vec());
        let mut expected = Vec::new();
        for (partition, log) in (0..).zip(&logs) {
            let hits = log.visible.iter().filter(|it| unread[&partition].contains(&it.0) && (it.2 || key.is_none()));
            expected.extend(hits.map(|(offset, time, _)| (order.rank(*time), partition, order.rank(*offset))));
        }
        let goal = SearchGoal {
            filter: Arc::new(Filter { key, ..Filter::default() }),
            records: [1, 7, 500][random.below(3)],
            answer_bytes: [20_000, 1 << 20][random.below(2)],
            read_bytes: [1, u64::MAX, u64::MAX][random.below(3)],
            ..goal(order)
        };
        let mut found = Vec::new();
        while unread.values().any(|range| !range.is_empty()) {
            let (hits, finder) = page(&logs, &mut unread, &goal);
            let bytes: usize = hits.iter().map(|hit| hit.2.len()).sum();
            assert!(hits.len() <= goal.records && (bytes <= goal.answer_bytes || hits.len() == 1));
            assert_eq!(finder.skipped, []);
            found.extend(hits.into_iter().map(|(partition, offset, _)| (partition, order.rank(offset))));
        }
        // Partitions are merged exactly only if timestamps grow, and if a request may look at every partition.
        if is_sorted && goal.read_bytes > 1 {
            expected.sort_unstable();
        } else {
            expected.sort_unstable_by_key(|(_, partition, offset)| (*partition, *offset));
            found.sort_by_key(|(partition, _)| *partition);
        }
        assert_eq!(found, expected.iter().map(|(_, partition, offset)| (*partition, *offset)).collect::<Vec<_>>());
    }
}

#[test]
fn a_bomb_and_a_corrupt_batch_are_skipped_and_a_huge_record_is_cut() {
    let one = |codec, value: &[u8]| BatchBuilder::new(0, codec).push(None, Some(value)).build().unwrap();
    let mut log = Log::default();
    log.push(0, &one(Codec::Zstd, &vec![0; 64 << 20]));
    log.push(0, &one(Codec::None, b"flipped"));
    log.batches[1].1[70] ^= 1;
    log.push(0, &one(Codec::None, "€".repeat(50_000).as_bytes()));
    let mut many = BatchBuilder::new(0, Codec::None);
    many.append(0, &RecordFields { key: None, value: None, headers: std::iter::repeat_n((&b""[..], None), 20_000) });
    log.push(0, &many.build().unwrap());
    let logs = [log];
    let mut unread = BTreeMap::from([(0, 0..4)]);
    let goal = SearchGoal { answer_bytes: 30_000, read_bytes: 32 << 20, ..goal(Order::Oldest) };
    let mut next = || {
        let (hits, finder) = page(&logs, &mut unread, &goal);
        let record = hits.first().map_or(Value::Null, |hit| serde_json::from_str(&hit.2).unwrap());
        (finder.stopped(hits.len()), finder.skipped.first().map(|it| (it.from, it.reason.clone())), record)
    };
    let (stopped, skipped, _) = next();
    assert_eq!(stopped, Stopped::ReadBytes, "a bomb costs what it has unpacked");
    assert!(skipped.is_some_and(|(at, reason)| at == 0 && reason.contains("more than 67108864 bytes")));
    let (stopped, skipped, record) = next();
    assert_eq!((stopped, skipped), (Stopped::AnswerBytes, Some((1, "the batch is corrupt".to_owned()))));
    assert_eq!(record["truncated"]["value_bytes"], 150_000);
    assert_eq!(record["value"].as_str().map(str::len), Some(65_535), "text stays text");
    let (_, _, record) = next();
    assert_eq!(record["truncated"]["headers"], 20_000);
    assert_eq!(record["headers"].as_array().map(Vec::len), Some(64));
}

#[test]
fn decoded_text_counts_towards_the_size_of_an_answer() {
    let schemas = [((Part::Value, SchemaId::Number(1)), (1, Symbols::of(&[&"A".repeat(1_000)])))];
    let decoder = Decoder { schemas: schemas.into(), ..Decoder::default() };
    let batch = (0..5).fold(BatchBuilder::new(0, Codec::None), |batch, _| batch.push(None, Some(&[0, 0, 0, 0, 1, 0])));
    let piece =
        RecordRange { partition: 0, offsets: 0..5, batches: batch.build().ok(), aborted: Vec::new(), decided: None };
    // A record that decodes to more than four answers is shown without its decoded form.
    for (answer_bytes, count, is_decoded) in [(3_000, 2, true), (300, 1, false)] {
        let goal = SearchGoal { answer_bytes, ..goal(Order::Oldest) };
        let mut finder = Finder::new("t".into(), &[(0, 0..5)].into(), goal, Fake::new());
        finder.read(&piece);
        let hits = finder.answer(&decoder);
        assert_eq!((hits.len(), finder.unread()[&0].start), (count, count as i64));
        assert!(hits.iter().all(|hit| hit.2.contains("value_decoded") == is_decoded));
        assert!(hits.iter().all(|hit| hit.2.contains("too large to be decoded") != is_decoded));
    }
}

/// Searches one batch for the text `SHIPPED`. Each value is the id of a schema and the index of a symbol. The user may
/// read the schemas below 1,000, where the index 1 means that text. Returns the offsets found, and the last finder.
fn shipped(values: &[(i32, u8)], goal: SearchGoal, is_certain: bool) -> (Vec<Offset>, Finder) {
    let schema = Symbols::of(&[&"A".repeat(1_000), "SHIPPED"]);
    let value = |(id, index): &(i32, u8)| [&[0][..], &id.to_be_bytes()[..], &[index * 2][..]].concat();
    let batch = values.iter().fold(BatchBuilder::new(0, Codec::None), |batch, it| batch.push(None, Some(&value(it))));
    let batches = batch.build().ok();
    let end = values.len() as i64;
    let goal =
        SearchGoal { filter: Arc::new(Filter { contains: vec!["SHIPPED".into()], ..Filter::default() }), ..goal };
    let mut unread = BTreeMap::from([(0, 0..end)]);
    let mut found = Vec::new();
    loop {
        let mut finder = Finder::new("t".into(), &unread, goal.clone(), Fake::new());
        finder.decoding = Decoding::of(&goal.filter);
        let piece = RecordRange {
            partition: 0,
            offsets: unread[&0].clone(),
            batches: batches.clone(),
            aborted: Vec::new(),
            decided: None,
        };
        let mut pieces = VecDeque::from([piece]);
        finder.read_all(&mut pieces);
        while let Some(missing) = finder.missing.take() {
            let readable = missing.ids.range(..(Part::Value, SchemaId::Number(1_000)));
            let schemas = readable.map(|name| (*name, (1, Arc::clone(&schema)))).collect();
            let readable = Decoder { schemas, ..Decoder::default() };
            finder.learn(missing, readable, is_certain);
            finder.read_all(&mut pieces);
        }
        let slack = 2 * batches.as_ref().unwrap().len() as u64 + 1_002;
        assert!(finder.bytes <= goal.read_bytes.saturating_add(slack), "decoding has passed the bound");
        found.extend(finder.answer(&Decoder::default()).iter().map(|hit| hit.1));
        if finder.unread()[&0].is_empty() || !finder.unreachable.is_empty() {
            return (found, finder);
        }
        assert_ne!(std::mem::replace(&mut unread, finder.unread()), unread, "a request must make progress");
    }
}

#[test]
fn a_filter_finds_decoded_text_once_with_any_number_of_schemas_and_within_its_bounds() {
    // More candidates than one walk keeps, and more schemas than one decoder holds. Each seventh schema is hidden.
    let value = |at: i32| (if at % 7 == 0 { 1_000 } else { 1 + at / 30 }, u8::from(at % 10 > 0));
    let values: Vec<(i32, u8)> = (0..4_500).map(value).collect();
    for order in [Order::Oldest, Order::Newest] {
        let mut expected: Vec<Offset> = (0..4_500).filter(|at| at % 7 > 0 && at % 10 > 0).collect();
        expected.sort_by_key(|offset| order.rank(*offset));
        let whole = SearchGoal { records: 4_000, answer_bytes: 4 << 20, ..goal(order) };
        let (found, finder) = shipped(&values, whole.clone(), true);
        assert_eq!((&found, finder.records), (&expected, 4_500));
        assert!(finder.bytes > 385 * 1_002, "decoded bytes count as read");
        assert_eq!(shipped(&values, goal(order), true).0, expected);
        assert_eq!(shipped(&values, SearchGoal { read_bytes: 200_000, ..whole }, true).0, expected);
        let (found, finder) = shipped(&[(1, 1); 3], SearchGoal { deadline: Instant::ZERO, ..goal(order) }, true);
        assert_eq!((found.len(), finder.records), (3, 1), "a late request decodes one record");
    }
}

#[test]
fn a_search_does_not_pass_a_record_whose_schema_cannot_be_looked_up() {
    let (found, finder) = shipped(&[(1, 1), (1_000, 1), (1, 1)], goal(Order::Oldest), false);
    assert_eq!((found, finder.unread()[&0].clone()), (vec![0], 1..3));
    assert!(finder.unreachable[&0].contains("schema 1000"));
}
