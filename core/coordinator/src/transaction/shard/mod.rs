//! The transactional ids of one partition of `__transaction_state`.

mod completion;
mod due;
mod folding;
mod histories;
mod imports;
mod memory;
mod replay;
mod requests;
mod views;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_types::{Instant, LeaderEpoch, Now, Offset};

pub use views::TransactionCounts;

use super::config::{ProducerIdSource, TransactionConfig};
use super::markers::Markers;
use super::request::NamedPartition;
use super::state::TransactionState;
use super::stored::TransactionMetadata;
use super::{Out, record};
use crate::connections::Connections;
use crate::outcome::Record;
use crate::timers::Timers;
use due::{ParkedRequest, Timer};

/// The transactional ids of one partition of `__transaction_state`. The documentation of the module describes how a
/// host must drive the shard.
#[derive(Debug)]
pub struct TransactionShard {
    config: TransactionConfig,
    ids: Arc<dyn ProducerIdSource>,
    coordinator_epoch: LeaderEpoch,
    entries: BTreeMap<Arc<str>, TransactionMetadata>,
    counts: TransactionCounts,
    charges: memory::Charges,
    /// The decided transactions whose markers are being written, each with the partitions that still lack theirs.
    completing: BTreeMap<Arc<str>, BTreeSet<NamedPartition>>,
    /// The requests that wait for the markers of their id's previous transaction, in the order of their arrival.
    parked: BTreeMap<Arc<str>, VecDeque<ParkedRequest>>,
    /// The newest connection on which each id's producer has sent a request of the old flow.
    connections: Connections<Arc<str>>,
    timers: Timers<Timer>,
    markers: Markers,
    histories: histories::Histories,
    series: folding::Series,
    /// The `Prepare` records that are not committed yet, each with its serial number.
    undecided: VecDeque<(u64, Arc<str>)>,
    /// The offsets and epochs of the `Prepare` records that the replay has found. Empty once the shard is loaded.
    replayed_decisions: BTreeMap<Arc<str>, (Offset, LeaderEpoch)>,
    /// The leader epoch of the records that are being replayed.
    replayed_epoch: LeaderEpoch,
    /// The number of records that the shard has returned.
    written: u64,
    /// The number of those records that are committed, and the offset after the last of them.
    committed: (u64, Offset),
    /// The markers of further transactions wait until this time.
    paused_until: Option<Instant>,
    /// The time of the load, and the number of transactions whose markers have begun since.
    stamp: (u64, u64),
    /// The milliseconds by which the wall clock may be ahead.
    clock_doubt: i64,
    /// The metadata epoch of the newest import since the load.
    last_read: u64,
}

impl TransactionShard {
    /// Creates an empty shard. `coordinator_epoch` is the leader epoch of its partition of `__transaction_state`.
    #[must_use]
    pub fn new(config: TransactionConfig, coordinator_epoch: LeaderEpoch, ids: Arc<dyn ProducerIdSource>) -> Self {
        Self {
            config,
            ids,
            coordinator_epoch,
            entries: BTreeMap::new(),
            counts: TransactionCounts::default(),
            charges: memory::Charges::default(),
            completing: BTreeMap::new(),
            parked: BTreeMap::new(),
            connections: BTreeMap::new(),
            timers: Timers::new(),
            markers: Markers::default(),
            histories: histories::Histories::default(),
            series: folding::Series::default(),
            undecided: VecDeque::new(),
            replayed_decisions: BTreeMap::new(),
            replayed_epoch: coordinator_epoch,
            written: 0,
            committed: (0, 0),
            paused_until: None,
            stamp: (0, 0),
            clock_doubt: 0,
            last_read: 0,
        }
    }

    /// Takes over the clients' connections from the shard that ran on this broker until a reload.
    pub fn inherit(&mut self, previous: &mut Self) {
        self.connections = std::mem::take(&mut previous.connections);
    }

    /// Changes the state of `id`, and returns its record in `out`.
    fn write(&mut self, now: Now, id: &Arc<str>, mut stored: TransactionMetadata, out: &mut Out) {
        self.unfold(now, id, out);
        // A transaction without partitions needs no markers, so its decision also completes it.
        if let TransactionState::Prepare(outcome) = stored.state {
            if stored.partitions.is_empty() {
                stored = stored.completed(outcome);
            } else {
                self.undecided.push_back((self.written, Arc::clone(id)));
            }
        }
        stored.updated = now.wall;
        stored.read = None;
        self.push_record(id, Some(&stored), out);
        self.follow_producer(id, stored.producer.id, out);
        // The wall clock may have jumped since an open transaction began, so its monotonic deadline stays.
        let states = (self.entries.get(id).map(|before| before.state), stored.state);
        self.apply(id, Some(stored));
        if states != (Some(TransactionState::Ongoing), TransactionState::Ongoing) {
            self.schedule(now, id);
        }
    }

    fn push_record(&mut self, id: &str, stored: Option<&TransactionMetadata>, out: &mut Out) {
        out.records.push(Record { key: record::encode_key(id), value: stored.map(record::encode_value) });
        self.written += 1;
    }
}
