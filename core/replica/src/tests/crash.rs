//! Random runs of producers against a single replica that crashes repeatedly. After each restart, every acknowledged
//! record must be in the log exactly once, at its acknowledged offset.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_storage::{CrashKind, Fault, Operation};
use millrace_support::SeededRng;
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Offset};

use super::{Fixture, records};
use crate::call::{Acks, PartitionAnswer};
use crate::mutation::{Mutation, with_broken};
use crate::testing::{batch, sequenced};

const DURABLE: &[(&str, &str)] = &[("segment.bytes", "1048576")];
const FROM_PAGE_CACHE: &[(&str, &str)] = &[("flush.messages", "7"), ("flush.ms", "30")];

/// An idempotent producer that sends a batch again until it is acknowledged.
struct Producer {
    id: i64,
    sequence: i32,
    /// The unacknowledged batch, and the token of the call that last sent it.
    pending: Option<(Vec<String>, Option<u64>)>,
    written: u64,
}

impl Producer {
    fn new(id: i64) -> Self {
        Self { id, sequence: 0, pending: None, written: 0 }
    }

    fn send(&mut self, fixture: &mut Fixture, rng: &mut SeededRng) {
        let values = match &self.pending {
            Some((_, Some(_))) if rng.below(4) > 0 => return,
            // A producer that has no answer yet may time out and resend the batch.
            Some((values, _)) => values.clone(),
            None => (0..=rng.below(3)).map(|_| self.value()).collect(),
        };
        let refs: Vec<&str> = values.iter().map(String::as_str).collect();
        let records = sequenced(self.id, 0, self.sequence, &refs);
        let acks = if rng.below(2) == 0 { Acks::Leader } else { Acks::All };
        let token = fixture.produce_with(records, acks, Instant::NEVER);
        self.pending = Some((values, Some(token)));
    }

    fn value(&mut self) -> String {
        self.written += 1;
        format!("{}:{}", self.id, self.written)
    }

    /// Handles the answer to the pending batch, if it has arrived. Adds the acknowledged records to `acked`.
    fn receive(&mut self, fixture: &mut Fixture, acked: &mut BTreeMap<Offset, String>) {
        let Some((values, Some(token))) = &self.pending else { return };
        match fixture.answer(*token) {
            None => {}
            Some(PartitionAnswer::Produced { base_offset, .. }) => {
                for (offset, value) in (base_offset..).zip(values) {
                    let before = acked.insert(offset, value.clone());
                    assert!(before.is_none(), "offset {offset} was acknowledged for two records");
                }
                self.sequence += i32::try_from(values.len()).expect("small");
                self.pending = None;
            }
            Some(PartitionAnswer::Failed(ErrorCode::KafkaStorageError)) => self.forget_call(),
            Some(other) => panic!("producer {}: {other:?}", self.id),
        }
    }

    /// Forgets the pending call, whose answer will never arrive.
    fn forget_call(&mut self) {
        if let Some((_, token)) = &mut self.pending {
            *token = None;
        }
    }
}

/// One randomized run: the producers, the broker that they write to, and their acknowledgements.
struct History {
    seed: u64,
    rng: SeededRng,
    fixture: Fixture,
    producers: [Producer; 3],
    acked: BTreeMap<Offset, String>,
    /// The latest epoch that was published.
    epoch: LeaderEpoch,
    /// The kind of crash to inject; `None` allows both process crashes and power losses.
    kind: Option<CrashKind>,
}

impl History {
    fn new(seed: u64, configs: &[(&str, &str)], kind: Option<CrashKind>) -> Self {
        Self {
            seed,
            rng: SeededRng::congruential(seed),
            fixture: Fixture::held(configs),
            producers: [Producer::new(1), Producer::new(2), Producer::new(3)],
            acked: BTreeMap::new(),
            epoch: 1,
            kind,
        }
    }

    /// Runs the random history. Returns the number of acknowledged records.
    fn run(mut self) -> usize {
        for _ in 0..4 {
            for _ in 0..30 {
                self.act();
            }
            self.crash();
            if self.rng.below(3) == 0 {
                for _ in 0..self.rng.below(3) {
                    self.fixture.world.work_once();
                }
                self.see_epoch();
                self.crash();
            }
            self.lead();
            self.verify();
        }
        self.conclude();
        self.acked.len()
    }

    fn act(&mut self) {
        match self.rng.below(100) {
            // Inject flush failures only in runs that flush before acknowledging (`kind` is `None`). In page cache mode
            // a failed flush loses acknowledged records, which [`lose_suffix`] tests separately.
            0 if self.kind.is_none() => {
                self.fixture.world.storage.disk.inject(Fault::new(Operation::Flush, 1).on(".log"));
            }
            1..=25 => {
                for _ in 0..self.rng.below(3) {
                    self.fixture.world.work_once();
                }
            }
            26..=50 => self.fixture.world.advance(self.rng.below(50)),
            choice => {
                let producer = &mut self.producers[usize::try_from(choice % 3).expect("small")];
                producer.send(&mut self.fixture, &mut self.rng);
            }
        }
        for producer in &mut self.producers {
            producer.receive(&mut self.fixture, &mut self.acked);
        }
    }

    fn crash(&mut self) {
        let either = if self.rng.below(2) == 0 { CrashKind::Power } else { CrashKind::Process };
        self.fixture.world = self.fixture.world.crash_held(self.kind.unwrap_or(either));
        for producer in &mut self.producers {
            producer.forget_call();
        }
    }

    /// Carries out storage work until the replica is the leader.
    fn lead(&mut self) {
        while self.published_epoch().is_none() {
            assert!(self.fixture.world.work_once(), "seed {}: it never leads", self.seed);
        }
        self.see_epoch();
    }

    fn published_epoch(&self) -> Option<LeaderEpoch> {
        self.fixture.world.view(self.fixture.partition).leader_epoch()
    }

    fn see_epoch(&mut self) {
        if let Some(epoch) = self.published_epoch() {
            assert!(self.epoch < epoch, "seed {}: epoch {epoch} was led before", self.seed);
            self.epoch = epoch;
        }
    }

    /// Checks that every acknowledged record is at its acknowledged offset, and that the offsets have no gaps.
    fn verify(&self) -> BTreeMap<Offset, String> {
        let seed = self.seed;
        let found = records(&self.fixture.world, self.fixture.partition);
        for (offset, value) in &self.acked {
            assert_eq!(found.get(offset), Some(value), "seed {seed}: acknowledged record {offset}");
        }
        let last = found.keys().next_back().copied().unwrap_or(-1);
        assert_eq!(found.len(), usize::try_from(last + 1).expect("positive"), "seed {seed}: offsets have a gap");
        found
    }

    /// Resends all pending batches, then checks that each record is in the log exactly once.
    fn conclude(&mut self) {
        for producer in &mut self.producers {
            if producer.pending.is_some() {
                producer.forget_call();
                producer.send(&mut self.fixture, &mut self.rng);
            }
        }
        self.fixture.work();
        for producer in &mut self.producers {
            producer.receive(&mut self.fixture, &mut self.acked);
            assert!(producer.pending.is_none(), "seed {}: a retry was not acknowledged", self.seed);
        }
        let mut values: Vec<String> = self.verify().into_values().collect();
        let total = values.len();
        values.sort_unstable();
        values.dedup();
        assert_eq!(values.len(), total, "seed {}: a record is there twice", self.seed);
    }
}

/// Simulates a power loss (if `kind` is `Power`) or a failed flush and a process crash (if it is `Process`), while a
/// topic acknowledges from the page cache.
///
/// Only a suffix of the log may be lost, and the write-ahead log must show that such a loss was possible. Returns the
/// number of acknowledged records that were lost.
fn lose_suffix(seed: u64, kind: CrashKind) -> usize {
    let mut rng = SeededRng::congruential(seed);
    let mut fixture = Fixture::held(FROM_PAGE_CACHE);
    if kind == CrashKind::Process {
        fixture.world.storage.disk.inject(Fault::new(Operation::Flush, 1 + rng.below(2)).on(".log"));
    }
    let mut acked = BTreeMap::new();
    let mut calls = BTreeMap::new();
    for n in 0..20 {
        let value = n.to_string();
        calls.insert(fixture.produce_with(batch(&[&value]), Acks::All, Instant::NEVER), value);
        if rng.below(3) == 0 {
            fixture.world.work_once();
        }
        calls.retain(|token, value| match fixture.answer(*token) {
            Some(PartitionAnswer::Produced { base_offset, .. }) => acked.insert(base_offset, value.clone()).is_some(),
            Some(PartitionAnswer::Failed(ErrorCode::KafkaStorageError)) if kind == CrashKind::Process => false,
            Some(other) => panic!("{other:?}"),
            None => true,
        });
        if rng.below(15) == 0 {
            break;
        }
    }
    fixture.world = fixture.world.crash(kind);
    let found = records(&fixture.world, fixture.partition);
    for (at, (offset, value)) in found.iter().enumerate() {
        assert_eq!(i64::try_from(at).ok(), Some(*offset), "seed {seed}: only a suffix may be lost");
        assert!(acked.get(offset).is_none_or(|acked| acked == value), "seed {seed}: record {offset} changed");
    }
    let lost = acked.keys().filter(|offset| !found.contains_key(offset)).count();
    let known = fixture.world.storage.wal.partition(fixture.partition).is_some_and(|state| state.volatile);
    assert!(lost == 0 || known, "seed {seed}: {lost} records are lost without a note that they may be");
    lost
}

/// Runs one history per seed, and checks that enough records were acknowledged for the test to be meaningful.
fn run_all(seeds: Range<u64>, configs: &[(&str, &str)], kind: Option<CrashKind>) {
    let histories = usize::try_from(seeds.end - seeds.start).expect("small");
    let acked: usize = seeds.map(|seed| History::new(seed, configs, kind).run()).sum();
    assert!(acked > 10 * histories, "{acked} records were acknowledged in {histories} histories");
}

#[test]
fn power_loss_with_a_flush_before_each_acknowledgement() {
    run_all(0..30, DURABLE, None);
}

#[test]
fn process_crash_from_the_page_cache() {
    run_all(0..20, FROM_PAGE_CACHE, Some(CrashKind::Process));
}

#[test]
fn power_loss_from_the_page_cache() {
    let lost: usize = (0..60).map(|seed| lose_suffix(seed, CrashKind::Power)).sum();
    assert!(lost > 0, "no history lost anything");
}

#[test]
fn failed_flush_of_the_page_cache() {
    let lost: usize = (0..60).map(|seed| lose_suffix(seed, CrashKind::Process)).sum();
    assert!(lost > 0, "what could not be flushed was trusted");
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let acked = || History::new(42, DURABLE, None).run();
    assert_eq!(acked(), acked());
}

/// Runs the crash histories with many more seeds:
/// `MILLRACE_SEEDS=first..end cargo test --release -p millrace-replica -- --ignored many_seeds`
#[test]
#[ignore = "takes minutes"]
#[allow(clippy::disallowed_methods)] // Only this test reads the variable.
fn many_seeds() {
    let seeds = std::env::var("MILLRACE_SEEDS").unwrap_or_else(|_| "0..10000".to_owned());
    let (first, end) = seeds.split_once("..").expect("first..end");
    let seeds = first.parse().expect("a number")..end.parse().expect("a number");
    run_all(seeds.clone(), DURABLE, None);
    run_all(seeds.clone(), FROM_PAGE_CACHE, Some(CrashKind::Process));
    for seed in seeds {
        lose_suffix(seed, CrashKind::Power);
        lose_suffix(seed, CrashKind::Process);
    }
}

#[test]
fn every_broken_rule_is_noticed() {
    let durable = |seed| History::new(seed, DURABLE, None).run();
    let lose_suffix = |seed| lose_suffix(seed, CrashKind::Power);
    let cases: [(Mutation, &(dyn Fn(u64) -> usize + std::panic::RefUnwindSafe)); 5] = [
        (Mutation::CommitBeforeFlush, &durable),
        (Mutation::LeadBeforeDurable, &durable),
        (Mutation::TrustFailedFlush, &durable),
        (Mutation::AcknowledgeDuplicateAtOnce, &durable),
        (Mutation::CommitBeforeVolatile, &lose_suffix),
    ];
    for (mutation, history) in cases {
        let is_noticed = |seed: &u64| std::panic::catch_unwind(|| history(*seed)).is_err();
        let noticed = with_broken(Some(mutation), || (0..200).find(is_noticed));
        assert!(noticed.is_some(), "{mutation:?} goes unnoticed");
        println!("noticed {mutation:?}: crash.rs, seed {noticed:?}");
    }
}
