//! A seeded random walk: writes, transactions, crashes, partitions, leader changes and corruption, while each replica
//! compacts at its own times. After every step, each replica must show what a replay of all writes would show.
//!
//! `MILLRACE_WALKS=1000 cargo test -p millrace-replica --lib copies::walk` runs more seeds, and `MILLRACE_FIRST_WALK`
//! sets the first one.

use millrace_storage::CrashKind;
use millrace_types::LeaderEpoch;

use super::repair::SCRUB;
use super::*;

struct Walk {
    seed: u64,
    copies: Copies,
    /// Everything that a leader has appended, by offset and leader epoch.
    appended: BTreeMap<(Offset, LeaderEpoch), Write>,
    /// The number of steps so far, which also makes values and producer ids unique.
    steps: i64,
    /// The replica with corrupt records, and the number of repairs before they were corrupted.
    hurt: Option<(usize, u64)>,
}

impl Walk {
    fn roll(&mut self, sides: usize) -> usize {
        usize::try_from(self.copies.cluster.rng.below(sides as u64)).expect("small")
    }

    fn append(&mut self, write: Write) {
        let Some(leader) = self.copies.cluster.leader() else { return };
        let view = self.copies.cluster.view(leader);
        // A leader that is handing over queues the write, and would append it behind the model's back.
        if self.copies.cluster.replica(leader).consensus().admission().is_err() {
            return;
        }
        let offset = view.log.log_end();
        self.copies.send(leader, &write);
        if view.log.log_end() > offset {
            self.appended.insert((offset, view.epoch()), write);
        }
    }

    fn write(&mut self) {
        let key = format!("k{}", self.roll(6));
        let value = (self.roll(5) < 3).then(|| self.steps.to_string());
        let producer = (self.roll(5) == 0).then_some(self.steps);
        self.append(Write::Record(key, value, producer));
    }

    fn end_transactions(&mut self) {
        let Some(leader) = self.copies.cluster.leader() else { return };
        for open in self.copies.cluster.view(leader).log.open_transactions() {
            let outcome = [TransactionOutcome::Commit, TransactionOutcome::Abort][self.roll(2)];
            self.append(Write::End(open.producer.id, outcome));
        }
    }

    fn step(&mut self) {
        self.steps += 1;
        let at = self.roll(3);
        let choice = self.roll(100);
        let cluster = &mut self.copies.cluster;
        // Corruption is repaired before anything else fails, so that every record always has an intact copy.
        let is_calm = self.hurt.is_none();
        match choice {
            0..50 => self.write(),
            50..62 => self.end_transactions(),
            62..78 => self.copies.set_compaction(at, choice < 74),
            78..84 if !cluster.runs(at) => cluster.start(at),
            84..86 if is_calm && cluster.runs(at) => {
                cluster.crash(at, [CrashKind::Power, CrashKind::Process][choice % 2])
            }
            86..88 if is_calm => cluster.isolate(at, false),
            88..91 => self.reconnect(),
            91..95 => {
                let to = cluster.nodes[at].storage.me().key;
                if let Some(leader) = cluster.leader() {
                    cluster.step(leader, ReplicaEvent::Transfer { to });
                }
            }
            95..97 if is_calm && (0..3).all(|at| cluster.runs(at)) && cluster.agree() => self.corrupt(at),
            _ => cluster.run(RETENTION),
        }
        let pause = [1, 3, 10, 40][self.roll(4)];
        self.copies.cluster.run(pause);
        let repairs = self.copies.repairs();
        self.hurt.take_if(|(_, before)| repairs > *before);
    }

    fn reconnect(&mut self) {
        for at in 0..3 {
            self.copies.cluster.isolate(at, true);
        }
    }

    fn corrupt(&mut self, at: usize) {
        // A pass under way could replace the file before anything has noticed the corruption.
        self.copies.set_compaction(at, false);
        self.reconnect();
        self.copies.cluster.run(20);
        let sealed = self.copies.cluster.view(at).log.high_watermark() - 6;
        if let Ok(sealed @ 1..) = usize::try_from(sealed) {
            let offset = self.roll(sealed) as Offset;
            self.copies.corrupt(at, offset);
            self.hurt = Some((at, self.copies.repairs()));
        }
    }

    /// Compares each replica with a replay of the writes that its epochs select. Returns how many it could compare.
    fn check(&self) -> usize {
        let cluster = &self.copies.cluster;
        let is_whole = |at: &usize| {
            // A replica in the middle of a copy lacks values whose successors it has not fetched yet.
            let has_caught_up =
                || cluster.view(*at).log.last_stable_offset() >= cluster.replica(*at).consensus().compacted().compared;
            cluster.runs(*at) && self.hurt.is_none_or(|(hurt, _)| hurt != *at) && has_caught_up()
        };
        let compare = |at: &usize| {
            assert_eq!(
                self.copies.table(*at),
                self.replay(*at),
                "seed {}, step {}, replica {at}",
                self.seed,
                self.steps
            );
        };
        (0..3).filter(is_whole).inspect(compare).count()
    }

    fn replay(&self, at: usize) -> Table {
        let log = &self.copies.cluster.view(at).log;
        let in_log = self.appended.iter().filter(|((offset, epoch), _)| log.epoch_at(*offset) == Some(*epoch));
        let committed: Vec<_> = in_log.filter(|((offset, _), _)| *offset < log.high_watermark()).collect();
        let ends = |id, outcome| committed.iter().any(|(_, write)| **write == Write::End(id, outcome));
        let mut table = Table::new();
        for ((offset, _), write) in committed.iter().filter(|((offset, _), _)| *offset < log.last_stable_offset()) {
            let Write::Record(key, value, producer) = write else { continue };
            if producer.is_none_or(|id| ends(id, TransactionOutcome::Commit)) {
                apply(&mut table, key.clone(), value.clone());
            } else {
                let is_aborted = producer.is_some_and(|id| ends(id, TransactionOutcome::Abort));
                assert!(is_aborted, "seed {}: the open transaction at {offset} is stable on {at}", self.seed);
            }
        }
        table
    }

    /// Ends all faults and transactions. Every replica must then catch up, and have no open transaction.
    fn settle(&mut self) {
        self.reconnect();
        let cluster = &mut self.copies.cluster;
        for at in 0..3 {
            if !cluster.runs(at) {
                cluster.start(at);
            }
        }
        for _ in 0..100 {
            self.copies.cluster.run(200);
            self.end_transactions();
            let cluster = &self.copies.cluster;
            let repairs = self.copies.repairs();
            self.hurt.take_if(|(_, before)| repairs > *before);
            let is_stable = |at| cluster.view(at).log.last_stable_offset() == cluster.view(at).log.log_end();
            if self.check() == 3 && cluster.agree() && (0..3).all(is_stable) {
                return;
            }
        }
        panic!("seed {}: the replicas do not settle; corrupt: {:?}", self.seed, self.hurt);
    }
}

#[test]
fn no_deleted_key_comes_back_on_any_replica() {
    walks();
}

/// Shows that the walks can fail: they do so under Kafka's rule, which resets no follower.
#[test]
#[ignore = "doubles the time of the walks"]
fn the_walks_notice_a_follower_that_keeps_its_log() {
    use millrace_raft::mutation::{Mutation, with_broken};
    let failure = with_broken(Some(Mutation::KeepLogAfterAbsence), || std::panic::catch_unwind(walks)).unwrap_err();
    assert!(failure.downcast_ref::<String>().is_some_and(|message| message.contains("seed")));
}

#[allow(clippy::disallowed_methods, reason = "the environment only selects the seeds")]
fn walks() {
    let walks = std::env::var("MILLRACE_WALKS").map_or(4, |walks| walks.parse().expect("a number"));
    let mut resets = 0;
    let mut repairs = 0;
    let first = std::env::var("MILLRACE_FIRST_WALK").map_or(0, |first| first.parse().expect("a number"));
    // One walk in a few sees a copy, and any change of the replicas' timing decides anew which.
    for seed in first..first + 10 * walks {
        if seed >= first + walks && resets > 0 && repairs > 0 {
            break;
        }
        println!("seed {seed}");
        let mut walk =
            Walk { seed, copies: Copies::new(seed, SCRUB / 4), appended: BTreeMap::new(), steps: 0, hurt: None };
        let mut was_copying = false;
        for _ in 0..300 {
            walk.step();
            walk.check();
            let mut replicas = walk.copies.cluster.nodes.iter().filter_map(|node| node.replica.as_ref());
            let is_copying =
                replicas.any(|one| one.consensus().fetch().is_some_and(|(_, fetch)| fetch.copying.is_some()));
            resets += u64::from(is_copying && !was_copying);
            was_copying = is_copying;
        }
        walk.settle();
        repairs += walk.copies.repairs();
    }
    println!("at least {walks} walks, {resets} copies seen, {repairs} repairs");
    assert!(resets > 0 && repairs > 0, "the walks reach what they test");
}
