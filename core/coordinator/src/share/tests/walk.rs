//! A seeded random walk against a model that keeps the state of every single record.
//!
//! `SHARE_WALKS` sets the number of walks.

use std::ops::RangeInclusive;
use std::time::Duration;

use millrace_types::{ErrorCode, Offset, Random};

use super::stage::{ACCEPT, RELEASE, Stage, offer, plain};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

const MEMBERS: [&str; 2] = ["a", "b"];
const LIMIT: i16 = 3;
const MAX_LOCKS: usize = 20;
const LOCK_MS: u64 = 30_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The record has been delivered this often, and is not locked.
    Waiting(i16),
    /// The delivery count, the owner, and the time at which the lock expires.
    Locked(i16, &'static str, u64),
    /// The record must not be delivered. A marker has this state from the start.
    Finished,
}

struct Walk {
    stage: Stage,
    random: Random,
    /// The state of each offset.
    model: Vec<State>,
    /// The batches that have records for the group.
    batches: Vec<RangeInclusive<Offset>>,
    ms: u64,
}

fn released(count: i16) -> State {
    if count < LIMIT { State::Waiting(count) } else { State::Finished }
}

impl Walk {
    fn end(&self) -> Offset {
        self.model.len() as Offset
    }

    fn offset(&mut self) -> Offset {
        self.random.below(self.model.len() + 1) as Offset
    }

    fn change_locks(&mut self, change: impl Fn(i16, &'static str, u64) -> Option<State>) {
        for state in &mut self.model {
            if let State::Locked(count, owner, until) = *state {
                *state = change(count, owner, until).unwrap_or(*state);
            }
        }
    }

    fn append(&mut self) {
        let first = self.end();
        let size = 1 + self.random.below(8);
        let is_hidden = self.random.below(4) == 0;
        self.model.extend([if is_hidden { State::Finished } else { State::Waiting(0) }].repeat(size));
        self.batches.extend((!is_hidden).then_some(first..=self.end() - 1));
    }

    /// Offers the log from `from` on, and returns how many records were acquired.
    fn fetch(&mut self, member: &'static str, from: Offset) -> usize {
        let batches: Vec<_> = self.batches.iter().filter(|batch| *batch.end() >= from).cloned().collect();
        let one = offer(from, self.end(), &batches);
        let max_records = 1 + self.random.below(12) as i32;
        let first_waiting = self.model.iter().position(|state| matches!(state, State::Waiting(_)));
        self.stage.is_exact = self.random.below(3) == 0;
        let acquired = self.stage.fetch(member, max_records, one);
        let records: Offset = acquired.iter().map(|(first, last, _)| last - first + 1).sum();
        assert!(!self.stage.is_exact || records <= max_records.into(), "the record limit");
        assert!(records == 1 || acquired.iter().all(|run| run.2 < LIMIT), "a last delivery has one record");
        assert!(acquired.first().is_none_or(|first| Some(first.0 as usize) == first_waiting), "the lowest comes first");
        for (offset, count) in acquired.iter().flat_map(|(first, last, count)| (*first..=*last).map(|at| (at, *count)))
        {
            let state =
                std::mem::replace(&mut self.model[offset as usize], State::Locked(count, member, self.ms + LOCK_MS));
            assert_eq!(state, State::Waiting(count - 1), "offset {offset}");
        }
        assert!(self.model.iter().filter(|state| matches!(state, State::Locked(..))).count() <= MAX_LOCKS);
        acquired.len()
    }

    /// Acknowledges some offsets that begin at a locked record, which may be another member's.
    fn acknowledge(&mut self, member: &'static str) {
        let is_locked = |at: &usize| matches!(self.model[*at], State::Locked(..));
        let locked: Vec<usize> = (0..self.model.len()).filter(is_locked).collect();
        let Some(&first) = locked.get(self.random.below(locked.len() + 1)) else { return };
        let last = (first + self.random.below(6)).min(locked[locked.len() - 1]);
        let states = &mut self.model[first..=last];
        let releases = self.random.below(3) == 0;
        let is_own = |state: &State| matches!(state, State::Locked(_, owner, _) if *owner == member);
        let is_done = |state: &State| *state == State::Finished || (releases && matches!(state, State::Waiting(_)));
        let is_valid = states.iter().all(|state| is_own(state) || is_done(state));
        let ack = if releases { RELEASE } else { ACCEPT };
        let error = self.stage.acknowledge(member, &[(first as Offset, last as Offset, ack)]);
        assert_eq!(error, if is_valid { ErrorCode::None } else { ErrorCode::InvalidRecordState });
        for state in states.iter_mut().filter(|_| is_valid) {
            *state = match *state {
                State::Locked(count, ..) if releases => released(count),
                State::Locked(..) => State::Finished,
                other => other,
            };
        }
    }

    /// Elects a leader. Its log may lack the last batches, and may have grown again before the group hears of it.
    fn elect(&mut self) {
        let epoch = self.stage.epochs[self.stage.epochs.len() - 1].0 + 1;
        if self.random.below(2) == 0 {
            self.batches.truncate(self.random.below(self.batches.len() + 1));
            self.model.truncate(self.batches.last().map_or(0, |batch| *batch.end() as usize + 1));
        }
        let end = self.end();
        self.stage.epochs.retain(|(_, start)| *start <= end);
        self.stage.epochs.push((epoch, end));
        (0..self.random.below(4)).for_each(|_| self.append());
        self.stage.call("a", 0, false, plain());
        self.change_locks(|count, _, _| Some(State::Waiting(count - 1)));
    }

    fn step(&mut self) {
        let member = MEMBERS[self.random.below(2)];
        match self.random.below(24) {
            0..=3 => self.append(),
            4..=8 => _ = self.fetch(member, 0),
            9..=10 => {
                let from = self.offset();
                self.fetch(member, from);
            }
            11..=18 => self.acknowledge(member),
            19 => {
                let ms = self.random.below(25_000) as u64;
                let now = self.ms + ms;
                self.stage.pass(ms);
                self.change_locks(|count, _, until| (until <= now).then(|| released(count)));
                self.ms = now;
            }
            20 => {
                self.stage.call(member, 0, true, plain());
                self.change_locks(|count, owner, _| (owner == member).then(|| released(count)));
            }
            21 => {
                let until = self.ms + LOCK_MS;
                self.stage.restart();
                self.change_locks(|count, owner, _| Some(State::Locked(count, owner, until)));
            }
            22 => self.elect(),
            _ => {
                let log_start = self.offset() / 2;
                self.stage.call(member, 0, false, PartitionExchange { log_start, ..plain() });
                self.model[..log_start as usize].fill(State::Finished);
            }
        }
        let unfinished = self.model.iter().position(|state| *state != State::Finished);
        assert!(self.stage.start() <= unfinished.unwrap_or(self.model.len()) as Offset, "a record is skipped");
    }
}

fn walk(seed: u64) {
    println!("seed {seed}");
    let stage = Stage::new(|config| {
        config.share.delivery_limit = LIMIT;
        config.share.max_locks = MAX_LOCKS as i64;
        config.share.session_timeout = Duration::from_secs(1 << 20);
    });
    let mut walk = Walk { stage, random: Random::new(seed), model: vec![], batches: vec![], ms: 0 };
    (0..300).for_each(|_| walk.step());
    // If nobody acknowledges any more, every record is delivered until it reaches the limit.
    loop {
        walk.stage.pass(LOCK_MS);
        walk.change_locks(|count, _, _| Some(released(count)));
        if walk.fetch("a", 0) == 0 {
            break;
        }
    }
    assert!(walk.model.iter().all(|state| *state == State::Finished), "{:?}", walk.model);
    assert_eq!(walk.stage.start(), walk.end());
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var_os("SHARE_WALKS").map_or(30, |text| text.to_string_lossy().parse().unwrap())
}

#[test]
fn every_record_is_delivered_until_it_is_finished_and_never_after() {
    seeds().for_each(walk);
}

#[test]
fn no_job_of_a_queue_is_early_or_lost_or_waits_beside_an_idle_worker() {
    seeds().for_each(super::queue_walk::walk);
}

#[test]
fn the_walk_notices_broken_rules() {
    let walks: fn() = || (0..30).for_each(walk);
    let rules = [
        Mutation::KeepDeliveryInMemory,
        Mutation::AcknowledgeWithoutLock,
        Mutation::TakeOfferBehindPosition,
        Mutation::DeliverWithoutLimit,
        Mutation::DeliverSuspectsTogether,
        Mutation::KeepPositionAfterLoss,
    ];
    assert_noticed("the_walk_notices_broken_rules", &rules.map(|rule| (rule, walks)));
}
