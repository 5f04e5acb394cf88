//! A random walk of transactions, commits, truncations and restarts, compared with a list of the log's records.

use std::collections::{BTreeMap, BTreeSet};

use millrace_protocol::{BatchHeader, HEADER_LEN, MarkerRecord};
use millrace_types::{ProducerId, Random};

use super::*;

/// One record for each offset: its producer, and the outcome if it is a marker.
type Model = Vec<(ProducerId, Option<TransactionOutcome>)>;

struct Walk {
    disk: SimDisk,
    log: Log,
    model: Model,
    high_watermark: Offset,
    /// Below this high watermark, the last stable offset may be lower than the model's because of a restart.
    exact_from: Offset,
}

impl Walk {
    fn step(&mut self, number: Offset, random: &mut Random) {
        let mut below = |bound: Offset| (random.number() % bound.unsigned_abs()).cast_signed();
        let producer = below(3);
        let uncommitted = self.log.log_end() - self.high_watermark;
        match below(20) {
            0..=7 => {
                verified(&mut self.log, (producer, 0));
                self.model.push((producer, None));
            }
            8..=12 => {
                let outcome = if below(2) == 0 { Abort } else { Commit };
                assert_eq!(end(&mut self.log, marker((producer, 0), outcome, number)), Ok(true));
                self.model.push((producer, Some(outcome)));
            }
            13..=15 => self.high_watermark += below(uncommitted + 1),
            16 => finish(&mut self.log),
            17 => {
                let to = self.high_watermark + below(uncommitted + 1);
                let truncation = self.log.truncate_to(to).expect("plans");
                self.log.apply_truncation(truncation).expect("truncates");
                self.model.truncate(usize::try_from(to).expect("small"));
            }
            _ => self.restart(below(3)),
        }
        self.log.view().set_high_watermark(self.high_watermark);
    }

    /// Opens the log again: after a clean stop, after a crash, or after the loss of some index files and snapshots.
    fn restart(&mut self, kind: i64) {
        if kind == 0 {
            finish(&mut self.log);
            if let Some(job) = self.log.clean_stop() {
                job.run();
            }
        } else if kind == 1 {
            for name in names(&self.disk).iter().filter(|name| !name.contains(".log")).step_by(3) {
                self.disk.remove_file(&Path::new(DIR).join(name)).expect("removes");
            }
        }
        let known = RecoveryInput { flushed: Some(self.log.flushed_offset()), clean: true, ..RecoveryInput::default() };
        let (mut log, recovery) = open_known(&self.disk, small(), &known);
        if let Some(work) = recovery.flush {
            work.run().expect("flushes");
        }
        log.flushed(log.log_end());
        self.exact_from = log.log_end();
        self.log = log;
    }

    fn check(&self) {
        let mut open = BTreeMap::new();
        let mut aborted = Vec::new();
        let mut stable = self.high_watermark;
        for (offset, (producer_id, outcome)) in (0..).zip(self.model.iter().copied()) {
            if outcome.is_none() {
                open.entry(producer_id).or_insert(offset);
            } else if let Some(first_offset) = open.remove(&producer_id) {
                if offset >= self.high_watermark {
                    stable = stable.min(first_offset);
                }
                if outcome == Some(Abort) {
                    aborted.push(AbortedTransaction { producer_id, first_offset, marker_offset: offset });
                }
            }
        }
        let view = self.log.view();
        let stable = open.values().copied().fold(stable, Offset::min);
        let found = view.last_stable_offset();
        assert!(found == stable || (found < stable && self.high_watermark < self.exact_from), "{found} for {stable}");
        assert_eq!(view.aborted_transactions(0..Offset::MAX), aborted);
        let found = view.open_transactions().into_iter().map(|open| (open.producer.id, open.first_offset));
        assert_eq!(found.collect::<BTreeMap<_, _>>(), open);
    }

    /// The offsets of the committed records from `from` up to the last stable offset.
    fn committed(&self, from: Offset) -> Vec<Offset> {
        let is_committed = |offset: &Offset| {
            let rest = &self.model[usize::try_from(*offset).expect("small")..];
            let outcome = rest.iter().filter(|record| record.0 == rest[0].0).find_map(|record| record.1);
            rest[0].1.is_none() && outcome == Some(Commit)
        };
        (from..self.log.view().last_stable_offset()).filter(is_committed).collect()
    }

    /// Reads from `from` on as Kafka's consumer does. It skips a producer from the first offset of an aborted
    /// transaction until it meets an abort marker.
    fn consume(&self, mut from: Offset) -> Vec<Offset> {
        let view = self.log.view();
        let mut seen = Vec::new();
        while from < view.last_stable_offset() {
            let (slice, mut aborted) = view.read_committed(from, view.last_stable_offset(), 200, true).expect("reads");
            if let Some(job) = slice.cold {
                job.run();
            }
            let mut rest = slice.bytes;
            let mut skipped = BTreeSet::new();
            while let Ok(header) = BatchHeader::parse(&rest) {
                let batch = rest.split_to(header.size());
                let begun = aborted.extract_if(.., |transaction| transaction.first_offset <= header.base_offset);
                skipped.extend(begun.map(|transaction| transaction.producer_id));
                match MarkerRecord::parse(&batch[HEADER_LEN..]) {
                    Some(marker) if marker.outcome == Abort => drop(skipped.remove(&header.producer_id)),
                    None if !skipped.contains(&header.producer_id) => seen.push(header.base_offset),
                    _ => {}
                }
            }
            from = slice.next;
        }
        seen
    }
}

fn walks() {
    let seeds = std::env::var("MILLRACE_TRANSACTION_WALKS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(12);
    for seed in 0..seeds {
        println!("seed {seed}");
        let disk = sim();
        let mut random = Random::new(seed);
        let mut walk =
            Walk { log: open_log(&disk, small()), disk, model: Vec::new(), high_watermark: 0, exact_from: 0 };
        for number in 0..120 {
            walk.step(number, &mut random);
            walk.check();
        }
        for from in (0..walk.high_watermark).step_by(7) {
            assert_eq!(walk.consume(from), walk.committed(from), "from {from}");
        }
    }
}

#[test]
fn a_log_agrees_with_a_model_of_its_transactions() {
    walks();
    assert_noticed(
        "a_log_agrees_with_a_model_of_its_transactions",
        &[
            (Mutation::StableAtAppendedMarker, walks),
            (Mutation::AbortedOfOneSegment, walks),
            (Mutation::ForgetAbortedAtStart, walks),
            (Mutation::KeepTruncatedAborts, walks),
        ],
    );
}
