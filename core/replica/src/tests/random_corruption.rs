//! Randomized runs of three replicas with crashes, blocked links and corruption of flushed records.
//!
//! Corruption may hit a running or a crashed replica, but only one replica is corrupt at a time. At the end, all logs
//! must be identical and hold every acknowledged record.

use std::collections::BTreeMap;

use millrace_protocol::BatchHeader;
use millrace_storage::{CrashKind, Disk, LogConfig, Scrubber, intact_prefix};
use millrace_types::{Instant, Offset};

use super::corruption::{bases, bytes, dir, is_healed, log_file, small_segments};
use crate::call::{Acks, PartitionAnswer};
use crate::testing::{Cluster, batch};

struct History {
    seed: u64,
    cluster: Cluster,
    integrity: Scrubber,
    /// For each replica, the flushed offset that its write-ahead log held at its last startup. The test corrupts only
    /// records below this offset.
    flushed: [Offset; 3],
    /// The replica that may be corrupt.
    victim: Option<usize>,
    pending: Vec<(u64, String)>,
    acked: BTreeMap<Offset, String>,
    written: u64,
    /// Number of corrupted segments.
    hurt: usize,
}

impl History {
    fn new(seed: u64) -> Self {
        let integrity = Scrubber::new(50 << 20);
        let config = LogConfig { integrity: integrity.clone(), ..small_segments() };
        let cluster = Cluster::led(seed, 3, config, 2);
        Self {
            seed,
            cluster,
            integrity,
            flushed: [0; 3],
            victim: None,
            pending: Vec::new(),
            acked: BTreeMap::new(),
            written: 0,
            hurt: 0,
        }
    }

    fn run(mut self) -> (usize, u64) {
        self.cluster.delay = 1 + self.cluster.rng.below(10);
        for _ in 0..120 {
            self.act();
            let ms = self.cluster.rng.below(80);
            self.cluster.run(ms);
            self.receive();
        }
        self.cluster.heal();
        self.revive();
        self.cluster.run_until("healed", is_healed);
        // Run long enough for all corruption to be found and repaired.
        self.cluster.run(12_000);
        self.cluster.run_until("healed", is_healed);
        self.receive();
        self.conclude();
        let snapshot = self.integrity.snapshot();
        (self.hurt, snapshot.repaired.iter().map(|(ranges, _)| ranges).sum())
    }

    fn act(&mut self) {
        let at = usize::try_from(self.cluster.rng.below(3)).expect("small");
        match self.cluster.rng.below(100) {
            0..=4 => self.crash(at),
            5..=24 => {
                for at in 0..3 {
                    self.start(at);
                }
            }
            25..=27 => self.cluster.link(at, (at + 1) % 3, false),
            28..=34 => {
                for at in 0..3 {
                    self.cluster.isolate(at, true);
                }
            }
            35..=44 => self.corrupt(at),
            _ => self.produce(),
        }
    }

    fn start(&mut self, at: usize) {
        if self.cluster.runs(at) {
            return;
        }
        self.flushed[at] = self.known_flushed(at);
        self.cluster.start(at);
    }

    /// Restarts the replicas that have dropped out of the consensus. That happens to a replica whose log had to be
    /// truncated at a corrupt position.
    fn revive(&mut self) {
        self.cluster.run(5_000);
        for at in (0..3).filter(|at| !self.cluster.replica(*at).consensus().is_taking_part()).collect::<Vec<_>>() {
            self.cluster.crash(at, CrashKind::Process);
            self.start(at);
        }
    }

    fn known_flushed(&self, at: usize) -> Offset {
        let known = self.cluster.nodes[at].storage.wal.partition(self.cluster.partition);
        known.and_then(|state| state.flushed).unwrap_or(0)
    }

    fn crash(&mut self, at: usize) {
        let kind = if self.cluster.rng.below(2) == 0 { CrashKind::Power } else { CrashKind::Process };
        if self.cluster.runs(at) {
            self.cluster.crash(at, kind);
        }
    }

    /// Corrupts a sealed segment that is surely flushed.
    fn corrupt(&mut self, at: usize) {
        if self.victim.is_some_and(|victim| victim != at && !self.is_sound(victim)) {
            return;
        }
        self.victim = Some(at);
        let dir = dir(&self.cluster);
        let disk = self.cluster.nodes[at].storage.disk.clone();
        let flushed = if self.cluster.runs(at) { self.flushed[at] } else { self.known_flushed(at) };
        let Ok(entries) = disk.list(&dir) else { return };
        if entries.is_empty() {
            return;
        }
        let all = bases(&disk, &dir);
        let sealed: Vec<Offset> = all.windows(2).filter(|pair| pair[1] <= flushed).map(|pair| pair[0]).collect();
        let Some(last) = sealed.len().checked_sub(1) else { return };
        let chosen = usize::try_from(self.cluster.rng.below(last as u64 + 1)).expect("small");
        let file = disk.open(&log_file(&dir, sealed[chosen]), 0).expect("there");
        self.hurt += 1;
        match self.cluster.rng.below(4) {
            0 => file.truncate(file.len() / 3).expect("truncated"),
            1 => file.zero(0..file.len()).expect("zeroed"),
            _ => {
                let position = self.cluster.rng.below(file.len().clamp(1, 500));
                if position < file.len() {
                    disk.flip_bit(&log_file(&dir, sealed[chosen]), position, 3).expect("there");
                }
            }
        }
        file.flush().expect("durable");
    }

    /// Whether a replica runs, and every byte of its log is intact.
    fn is_sound(&self, at: usize) -> bool {
        if !self.cluster.runs(at) || self.cluster.replica(at).consensus().status().recovering {
            return false;
        }
        let view = self.cluster.view(at);
        let mut from = view.log.log_start();
        let end = view.log.log_end();
        let mut warmed = 0;
        while from < end {
            match view.log.read_unverified(from, end, 1 << 20).map(millrace_storage::Unverified::trust) {
                // Load uncached records and retry. Stop after 100 tries: if the test has truncated the file, the
                // missing records never load.
                Ok(slice) if slice.cold.is_some() && warmed < 100 => {
                    warmed += 1;
                    if let Some(job) = slice.cold {
                        job.run();
                    }
                }
                Ok(slice)
                    if slice.next > from && intact_prefix(&slice.bytes, from) == (slice.bytes.len(), slice.next) =>
                {
                    let first = BatchHeader::parse(&slice.bytes).expect("a batch");
                    if view.log.epoch_at(from) != Some(first.leader_epoch) || slice.first != from {
                        return false;
                    }
                    from = slice.next;
                }
                _ => return false,
            }
        }
        true
    }

    fn produce(&mut self) {
        let Some(leader) = self.cluster.leader() else { return };
        self.written += 1;
        let value = format!("{:0200}", self.written);
        let token = self.cluster.produce(leader, batch(&[&value]), Acks::All, Instant::NEVER);
        self.pending.push((token, value));
    }

    fn receive(&mut self) {
        let answers = &mut self.cluster.answers;
        let acked = &mut self.acked;
        let seed = self.seed;
        self.pending.retain(|(token, value)| match answers.remove(token) {
            None => true,
            Some(PartitionAnswer::Produced { base_offset, .. }) => {
                assert!(acked.insert(base_offset, value.clone()).is_none(), "seed {seed}: offset {base_offset} twice");
                false
            }
            Some(_) => false,
        });
    }

    fn conclude(&self) {
        let seed = self.seed;
        let first = bytes(&self.cluster, 0);
        for at in 0..3 {
            assert!(self.is_sound(at), "seed {seed}: the log of {at} is corrupt");
            assert!(bytes(&self.cluster, at) == first, "seed {seed}: the log of {at} has other bytes");
        }
        let view = self.cluster.view(0);
        let records = crate::testing::records(&view, view.log.log_end());
        for (offset, value) in &self.acked {
            assert_eq!(records.get(offset), Some(value), "seed {seed}: acknowledged record {offset}");
        }
    }
}

fn run_all(seeds: std::ops::Range<u64>) {
    let mut hurt = 0;
    let mut repaired = 0;
    for seed in seeds {
        let run = std::panic::catch_unwind(|| History::new(seed).run());
        let (one, other) = run.unwrap_or_else(|_| panic!("seed {seed}"));
        hurt += one;
        repaired += other;
    }
    assert!(hurt > 20 && repaired > 10, "{hurt} segments were hurt, {repaired} ranges repaired");
}

#[test]
fn no_acknowledged_record_is_lost_to_corruption_of_one_of_three() {
    run_all(0..30);
}

/// Runs the corruption histories with many more seeds:
/// `MILLRACE_SEEDS=first..end cargo test --release -p millrace-replica -- --ignored much_corruption`
#[test]
#[ignore = "takes minutes"]
#[allow(clippy::disallowed_methods)] // Only this test reads the variable.
fn much_corruption() {
    let seeds = std::env::var("MILLRACE_SEEDS").unwrap_or_else(|_| "0..2000".to_owned());
    let (first, end) = seeds.split_once("..").expect("first..end");
    run_all(first.parse().expect("a number")..end.parse().expect("a number"));
}
