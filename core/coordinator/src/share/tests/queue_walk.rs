//! The seeded random walk of a queue. No job is early, out of order or lost, and none waits while a worker idles.

use millrace_types::{Offset, Random, Timestamp};

use super::queues::Queue;
use super::stage::{ACCEPT, PARTITION, RELEASE};
use crate::*;

const MEMBERS: [&str; 2] = ["a", "b"];
const LIMIT: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The job is due at this time.
    Waiting(Timestamp),
    Running(&'static str),
    Dead,
    Finished,
}

struct Walk {
    queue: Queue,
    random: Random,
    is_ordered: bool,
    /// The state and the delivery count of each offset.
    model: Vec<(State, u32)>,
}

impl Walk {
    fn is_free(&self, at: usize) -> bool {
        let key = self.queue.jobs[at].key;
        let blocks = |other: usize| self.queue.jobs[other].key == key && self.model[other].0 != State::Finished;
        matches!(self.model[at].0, State::Waiting(due) if due <= self.queue.stage.now.wall)
            && !(self.is_ordered && key != Job::NO_KEY && (0..at).any(blocks))
    }

    fn append(&mut self) {
        let delay = if self.random.below(6) == 0 { self.random.below(20_000) as i64 } else { 0 };
        let due = self.queue.stage.now.wall + delay;
        let key = self.random.below(5) as u64;
        self.queue.jobs.push(Job { offset: self.model.len() as Offset, due, key });
        self.model.push((State::Waiting(due), 0));
    }

    fn fetch(&mut self, member: &'static str) {
        // The second fetch stands for the leader's wait, which ends at once if the position has changed.
        let jobs = (0..2).map(|_| self.queue.fetch(member, 4)).find(|jobs| !jobs.is_empty()).unwrap_or_default();
        assert!(jobs.len() <= 4);
        for at in jobs.iter().map(|offset| *offset as usize) {
            assert!(self.is_free(at), "offset {at}: {:?}", self.model[at]);
            self.model[at] = (State::Running(member), self.model[at].1 + 1);
            assert!(self.model[at].1 < LIMIT || jobs.len() == 1, "a last delivery has one job");
        }
        if self.model.iter().all(|job| job.0 != State::Running(member)) && !self.queue.counts().is_full {
            assert_eq!((0..self.model.len()).find(|at| self.is_free(*at)), None, "a job waits while a worker idles");
        }
    }

    fn acknowledge(&mut self, member: &'static str) {
        for (at, (state, count)) in (0..).zip(&mut self.model).filter(|(_, job)| job.0 == State::Running(member)) {
            let ack = [ACCEPT, ACCEPT, RELEASE, RELEASE, RELEASE, AckType::Reject][self.random.below(6)];
            self.queue.decide(member, at, ack);
            *state = match ack {
                ACCEPT => State::Finished,
                RELEASE if *count < LIMIT => State::Waiting(self.queue.stage.now.wall + (500_i64 << *count)),
                _ => State::Dead,
            };
        }
    }

    fn purge(&mut self) {
        let end = self.random.below(self.model.len() + 1) / 2;
        // A job keeps the time that it has inherited from a delayed one, so all delays end first.
        self.pass(20_000);
        let ends = [(PARTITION, end as Offset)].into();
        let epochs = [(PARTITION, 1)].into();
        self.queue.command(&ShareCall::Purge { ends, epochs });
        for (state, _) in &mut self.model[..end] {
            if !(self.is_ordered && matches!(state, State::Running(_))) {
                *state = State::Finished;
            }
        }
    }

    fn pass(&mut self, ms: u64) {
        MEMBERS.into_iter().for_each(|member| assert!(self.queue.stage.beat(member, 1).is_ok()));
        self.queue.pass(ms);
    }

    fn step(&mut self) {
        let member = MEMBERS[self.random.below(2)];
        match self.random.below(40) {
            0..=4 => (0..self.random.below(8)).for_each(|_| self.append()),
            5..=18 => self.fetch(member),
            19..=29 => self.acknowledge(member),
            30..=33 => {
                let ms = 1 << self.random.below(15);
                self.pass(ms);
            }
            34..=35 => self.queue.stage.restart(),
            36 => self.purge(),
            _ => {
                for job in self.queue.post(Ok(())) {
                    assert_eq!(std::mem::replace(&mut self.model[job.offset as usize].0, State::Finished), State::Dead);
                }
            }
        }
        let it = self.queue.counts();
        let unfinished = self.model[..it.next as usize].iter().filter(|job| job.0 != State::Finished).count();
        assert_eq!(it.free + it.blocked + it.delayed + it.running + it.retrying + it.dead, unfinished as i64);
    }
}

pub(super) fn walk(seed: u64) {
    println!("seed {seed}");
    let is_ordered = seed & 1 == 0;
    let queue = Queue::paced([], |it| {
        it.is_ordered = is_ordered;
        it.delivery_limit = LIMIT as i16;
        it.max_locks = 30;
    });
    let mut walk = Walk { queue, random: Random::new(seed), is_ordered, model: Vec::new() };
    walk.fetch("a");
    (0..300).for_each(|_| walk.step());
}
