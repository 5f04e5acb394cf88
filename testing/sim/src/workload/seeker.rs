//! A client that fetches at random offsets of a tiered topic, and searches it by time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, TopicName};
use kafka_protocol::protocol::Decodable;
use millrace_support::SeededRng;
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Offset, Timestamp};

use super::raw::{Raw, Reply};
use super::security::requests::text;
use super::{Client, Context, Wire};
use crate::accounts::ADMIN;
use crate::coverage::Case;
use crate::invariant::remote::{self, GREATEST};
use crate::ledger::{self, Ledger};
use crate::observed::Part;
use crate::options::{Options, PAYMENTS};

/// The last version of Fetch that only a leader answers.
const FETCH: i16 = 10;
const LIST_OFFSETS: i16 = 9;
const LATEST: Timestamp = -1;
/// The longest pause between two requests, in microseconds.
const PAUSE: u64 = 60_000;

#[derive(Debug, Clone, Copy)]
enum Asked {
    Offset(Timestamp),
    Fetch { offset: Offset, is_committed: bool },
}

/// A client of the first partition of [`PAYMENTS`].
#[derive(Debug)]
pub struct Seeker {
    raw: Raw,
    part: Part,
    asked: Asked,
    /// The epoch of the connected leader, and the latest offset that it has reported.
    leader: Option<(LeaderEpoch, Offset)>,
    /// The partition's number of losses when that offset was requested.
    losses: u64,
    next: Instant,
    rng: SeededRng,
}

impl Seeker {
    /// Creates the client.
    #[must_use]
    pub fn new(options: &Options, rng: SeededRng) -> Self {
        let raw = Raw::of(ADMIN, options);
        let part = Part::new(PAYMENTS, 0);
        Self { raw, part, asked: Asked::Offset(LATEST), leader: None, losses: 0, next: Instant::ZERO, rng }
    }

    fn draw(&mut self, ledger: &Ledger) -> Asked {
        let Some((_, end)) = self.leader.filter(|(_, end)| *end > ledger.start && self.rng.chance(75)) else {
            self.leader = None;
            self.losses = ledger.losses;
            return Asked::Offset(LATEST);
        };
        let offset = ledger.start + self.rng.below(end.abs_diff(ledger.start)).cast_signed();
        if self.rng.chance(60) {
            return Asked::Fetch { offset, is_committed: self.rng.chance(70) };
        }
        Asked::Offset(ledger.record(offset).map_or(GREATEST, |(entry, _)| entry.batch.newest + self.rng.pick(&[0, 1])))
    }

    fn ask(&mut self, cx: &Context<'_>) {
        let name = TopicName(text(PAYMENTS));
        let epoch = self.leader.map_or(-1, |(epoch, _)| epoch);
        match self.asked {
            Asked::Offset(time) => {
                let wanted = ListOffsetsPartition::default().with_timestamp(time).with_current_leader_epoch(epoch);
                let topics = vec![ListOffsetsTopic::default().with_name(name).with_partitions(vec![wanted])];
                let request = ListOffsetsRequest::default().with_replica_id((-1).into());
                self.raw.ask(cx.now, LIST_OFFSETS, &request.with_topics(topics));
            }
            Asked::Fetch { offset, is_committed } => {
                let wanted = FetchPartition::default().with_fetch_offset(offset).with_current_leader_epoch(epoch);
                let wanted = wanted.with_partition_max_bytes(self.rng.pick(&[1, 300, 1 << 20]));
                let topics = vec![FetchTopic::default().with_topic(name).with_partitions(vec![wanted])];
                let request = FetchRequest::default().with_min_bytes(1).with_max_wait_ms(self.rng.pick(&[0, 100, 100]));
                self.raw.ask(cx.now, FETCH, &request.with_isolation_level(is_committed.into()).with_topics(topics));
            }
        }
    }

    /// Checks a response. Returns `None` if the client has to look for the leader again.
    fn check(&mut self, cx: &mut Context<'_>, mut body: Bytes) -> Option<Result<(), String>> {
        let ledger = cx.history.ledgers.get(&self.part).filter(|ledger| ledger.losses == self.losses)?;
        match self.asked {
            Asked::Offset(time) => {
                let mut topic = ListOffsetsResponse::decode(&mut body, LIST_OFFSETS).ok()?.topics.pop()?;
                let found = topic.partitions.pop().filter(|found| found.error_code == 0)?;
                let Some((_, end)) = self.leader else {
                    self.leader = Some((found.leader_epoch, found.offset)).filter(|own| own.0 >= ledger.valid_from);
                    return self.leader.map(|_| Ok(()));
                };
                cx.history.coverage.count(Case::Search, true);
                let found = (found.offset >= 0).then_some((found.offset, found.timestamp));
                Some(remote::check_search(ledger, time, end, found))
            }
            Asked::Fetch { offset, is_committed } => {
                let found = FetchResponse::decode(&mut body, FETCH).ok()?.responses.pop()?.partitions.pop()?;
                match ErrorCode::from_code(found.error_code) {
                    ErrorCode::OffsetOutOfRange if offset >= ledger.start => {
                        return Some(Err("an offset of the log is out of range".to_owned()));
                    }
                    ErrorCode::None | ErrorCode::OffsetOutOfRange | ErrorCode::KafkaStorageError => {}
                    _ => return None,
                }
                let listed = found.aborted_transactions.iter().flatten();
                let aborted: Vec<_> = listed.map(|one| (one.producer_id.0, one.first_offset)).collect();
                let mut batches = Vec::new();
                Some(match ledger::parse(&found.records.unwrap_or_default(), offset, &mut batches) {
                    Ok(_) => remote::check_read(ledger, &batches, is_committed.then_some(&aborted)),
                    Err(why) => Err(why.to_string()),
                })
            }
        }
    }
}

impl Client for Seeker {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.raw
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(reply) = self.raw.reply() {
            // A corrupt local segment can mislead a reader until the broker finds the corruption.
            let is_judged = !cx.history.parts[&self.part].has_corruption();
            match if let Reply::Body(body) = reply { self.check(cx, body) } else { None } {
                Some(Err(text)) if is_judged => {
                    cx.history.violated("remote", format!("{} {:?}: {text}", self.part, self.asked));
                }
                Some(_) => {}
                None => {
                    self.leader = None;
                    self.raw.move_to(self.raw.broker() + 1);
                }
            }
        }
        if cx.calm {
            self.next = Instant::NEVER;
        }
        if !self.raw.is_free() || self.next > cx.now.instant {
            return false;
        }
        self.next = cx.now.instant.after(Duration::from_micros(1 + self.rng.below(PAUSE)));
        self.asked = self.draw(cx.history.ledgers.entry(self.part.clone()).or_default());
        self.ask(cx);
        true
    }

    fn wake(&self) -> Instant {
        if self.raw.is_free() { self.next } else { Instant::NEVER }
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        None
    }
}
