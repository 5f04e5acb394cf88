//! Tests of the transaction coordinator, on a log in memory.

mod folding;
mod format;
mod imports;
mod lost_markers;
mod memory;
mod stories;
mod walk;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use millrace_pools::Owner;
use millrace_types::TransactionFlow::{self, V1, V2};
use millrace_types::TransactionOutcome::{self, Abort, Commit};
use millrace_types::{ErrorCode, LeaderEpoch, Now, Offset, Producer, ProducerId};

use super::TransactionResponse::{Done, Failed, Superseded};
use super::stored::TransactionMetadata;
use super::*;
use crate::Record;

const ID: &str = "tx";
const TIMEOUT_MS: u32 = 10_000;

#[derive(Debug)]
struct Ids(AtomicI64);

impl ProducerIdSource for Ids {
    fn next_id(&self) -> Result<ProducerId, ErrorCode> {
        Ok(self.0.fetch_add(1, Ordering::Relaxed))
    }
}

/// A shard with a host that commits records only when the test says so.
struct Host {
    now: Now,
    config: TransactionConfig,
    ids: Arc<Ids>,
    epoch: LeaderEpoch,
    shard: TransactionShard,
    /// The committed records; `None` for one that compaction has removed.
    log: Vec<Option<Record>>,
    /// The length of the log when the shard was loaded.
    loaded_at: usize,
    uncommitted: Vec<Record>,
    /// The replies that wait for their records, each with the length of the log that it needs.
    held: VecDeque<(usize, u64, TransactionResponse)>,
    replies: BTreeMap<u64, TransactionResponse>,
    last_token: u64,
}

impl Host {
    fn new() -> Self {
        Self::with_config(TransactionConfig::default())
    }

    /// Three quarters of `bytes` are for the ids.
    fn with_memory(bytes: usize) -> Self {
        let pools = TransactionPools::new(&millrace_pools::Pools::default(), bytes);
        Self::with_config(TransactionConfig { pools, ..Default::default() })
    }

    fn with_config(config: TransactionConfig) -> Self {
        let ids = Arc::new(Ids(AtomicI64::new(100)));
        Self {
            now: Now { wall: 1_000_000, ..Now::default() },
            shard: TransactionShard::new(config.clone(), 1, Arc::clone(&ids) as _),
            config,
            ids,
            epoch: 1,
            log: Vec::new(),
            loaded_at: 0,
            uncommitted: Vec::new(),
            held: VecDeque::new(),
            replies: BTreeMap::new(),
            last_token: 0,
        }
    }

    /// Returns a host whose id already has the producer id 7 with this epoch.
    fn at_epoch(epoch: i16) -> Self {
        let mut host = Self::new();
        let fresh = TransactionMetadata::initialized(None, None, TIMEOUT_MS.cast_signed(), &*host.ids).unwrap();
        let stored = TransactionMetadata { producer: Producer { id: 7, epoch }, updated: host.now.wall, ..fresh };
        host.log.push(Some(Record { key: record::encode_key(ID), value: Some(record::encode_value(&stored)) }));
        host.fail_over();
        host
    }

    fn act(&mut self, act: impl FnOnce(&mut TransactionShard, Now, &mut Out)) {
        let mut out = Out::default();
        act(&mut self.shard, self.now, &mut out);
        self.uncommitted.extend(out.records);
        let needed = self.log.len() + self.uncommitted.len();
        self.held.extend(out.replies.into_iter().map(|(token, response)| (needed, token, response)));
        self.commit(0);
    }

    /// Commits up to `count` records.
    fn commit(&mut self, count: usize) {
        let base = self.log.len();
        let count = count.min(self.uncommitted.len());
        if count > 0 {
            self.log.extend(self.uncommitted.drain(..count).map(Some));
            let first = (base - self.loaded_at) as u64;
            self.shard.on_committed(first..first + count as u64, Offset::try_from(base).unwrap());
        }
        while let Some((_, token, response)) = self.held.pop_front_if(|(needed, ..)| *needed <= self.log.len()) {
            assert!(self.replies.insert(token, response).is_none(), "one reply for each request");
        }
    }

    /// Loses the uncommitted records, compacts the log, and loads it into the shard of a new leader.
    fn fail_over(&mut self) -> TransactionShard {
        let last: BTreeMap<_, _> = (0..).zip(&self.log).filter_map(|(at, one)| Some((one.clone()?.key, at))).collect();
        for (at, record) in (0..).zip(&mut self.log) {
            record.take_if(|record| last[&record.key] != at && at % 3 != 0);
        }
        self.epoch += 1;
        let shard = TransactionShard::new(self.config.clone(), self.epoch, Arc::clone(&self.ids) as _);
        let previous = std::mem::replace(&mut self.shard, shard);
        self.shard.replay_epoch(1);
        self.loaded_at = self.log.len();
        self.uncommitted = Vec::new();
        self.held = VecDeque::new();
        for (offset, record) in (0..).zip(&self.log).filter_map(|(at, one)| Some((at, one.as_ref()?))) {
            self.shard.replay(offset, &record.key, record.value.as_deref()).unwrap();
        }
        self.act(TransactionShard::loaded);
        previous
    }

    fn advance(&mut self, ms: u32) {
        self.now.instant = self.now.instant.after(Duration::from_millis(ms.into()));
        self.now.wall += i64::from(ms);
        while self.shard.next_deadline() <= self.now.instant {
            self.act(TransactionShard::on_timer);
        }
    }

    fn send(&mut self, request: TransactionRequest) -> u64 {
        self.last_token += 1;
        let token = self.last_token;
        self.act(|shard, now, out| shard.handle(now, token, request, out));
        token
    }

    fn ask(&mut self, request: TransactionRequest) -> TransactionResponse {
        let token = self.send(request);
        self.reply(token).expect("the request does not wait")
    }

    /// Commits all records, and takes the reply to a request.
    fn reply(&mut self, token: u64) -> Option<TransactionResponse> {
        self.commit(usize::MAX);
        self.replies.remove(&token)
    }

    fn producer(&mut self, request: TransactionRequest) -> Producer {
        match self.ask(request) {
            TransactionResponse::Producer(producer) => producer,
            other => panic!("{other:?}"),
        }
    }

    /// Starts a producer, and begins a transaction on the partitions 0 and 1.
    fn begin(&mut self, flow: TransactionFlow) -> Producer {
        let producer = self.producer(init(None));
        assert_eq!(self.ask(TransactionRequest::Add(partitions(producer, &[0, 1], flow, 1))), Done);
        producer
    }

    fn markers(&mut self) -> Vec<MarkerToSend> {
        std::iter::from_fn(|| self.shard.next_marker()).collect()
    }

    fn answer_marker(&mut self, token: u64, result: Result<(), ErrorCode>) {
        self.act(|shard, now, out| shard.on_marker(now, token, result.map(|()| None), out));
    }

    /// Commits all records, and writes the markers that are due.
    fn write_markers(&mut self) -> Vec<MarkerToSend> {
        self.commit(usize::MAX);
        let markers = self.markers();
        markers.iter().for_each(|marker| self.answer_marker(marker.token, Ok(())));
        self.commit(usize::MAX);
        markers
    }

    fn describe(&mut self) -> DescribedTransaction {
        match self.ask(TransactionRequest::Describe(ID.into())) {
            TransactionResponse::Described(described) => *described,
            other => panic!("{other:?}"),
        }
    }
}

fn init(current: Option<Producer>) -> TransactionRequest {
    TransactionRequest::Init(InitProducer { current, ..init_of("red", ID) })
}

fn init_of(user: &str, id: &str) -> InitProducer {
    InitProducer {
        id: id.into(),
        timeout_ms: TIMEOUT_MS.cast_signed(),
        current: None,
        client: Owner::User(user.into()),
    }
}

fn partitions(producer: Producer, numbers: &[i32], flow: TransactionFlow, connection: u64) -> AddPartitions {
    let partitions = numbers.iter().map(|number| ("t".into(), *number)).collect();
    AddPartitions { id: ID.into(), producer, partitions, flow, connection: (flow == V1).then_some(connection) }
}

fn end(producer: Producer, outcome: TransactionOutcome, flow: TransactionFlow, connection: u64) -> TransactionRequest {
    TransactionRequest::End(EndTransaction { id: ID.into(), producer, outcome, flow, connection })
}
