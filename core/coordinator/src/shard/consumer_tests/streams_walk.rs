//! Random steps of the threads of a Kafka Streams application, of its topics and of its coordinator.
//!
//! A thread starts a task as soon as it learns of it, and closes one only in a step of its own. The invariants are
//! about the tasks that the threads run, not about those in the coordinator's state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_types::ErrorCode;
use proptest::prelude::*;

use super::stage::Stage;
use super::streams::{beat, join};
use crate::mutation::{Mutation, assert_noticed};
use crate::streams::{Role, StreamsHeartbeat, StreamsState, Task};

/// The member id and the process of each thread.
const THREADS: [(&str, &str); 5] = [("v", "p"), ("w", "p"), ("x", "q"), ("y", "q"), ("z", "r")];

#[derive(Debug, Default)]
struct Thread {
    epoch: i32,
    told: BTreeSet<Task>,
    running: BTreeSet<Task>,
    /// Whether the next heartbeat lists the tasks.
    reports: bool,
}

impl Thread {
    /// A standby task becomes active at once. An active task becomes a standby only when the thread closes it.
    fn start_tasks(&mut self) {
        for task in &self.told {
            if !self.running.contains(&task.with_role(Role::Active)) {
                self.running.remove(&task.with_role(Role::Standby));
                self.running.insert(task.clone());
            }
        }
    }
}

struct Walk {
    stage: Stage,
    threads: [Thread; THREADS.len()],
}

impl Walk {
    fn new(standbys: usize, delay: Duration) -> Self {
        let stage = Stage::for_streams(|config| {
            config.streams.standbys = standbys;
            config.streams.initial_delay = delay;
            config.streams.timing.assignment_interval = delay;
        });
        Self { stage, threads: Default::default() }
    }

    fn step(&mut self, kind: u8, who: usize, number: u8) {
        let partitions = i32::from(number % 7);
        match kind {
            0..=5 => self.heartbeat(who, true),
            6 => self.heartbeat(who, false),
            7..=9 => self.close_revoked(who),
            10 => self.threads[who] = Thread::default(),
            11 => {
                self.threads[who] = Thread::default();
                // A thread that is no member is refused.
                _ = self.stage.stream(beat(THREADS[who].0, -1));
            }
            12 => self.stage.pass(u64::from(number) * 100),
            13 => self.fail_over(number.is_multiple_of(2)),
            14 => self.stage.set_topic(if number < 128 { "a" } else { "log" }, partitions),
            _ => self.resize(partitions + 1),
        }
        self.check();
    }

    fn heartbeat(&mut self, who: usize, is_answered: bool) {
        let (member, process) = THREADS[who];
        let thread = &mut self.threads[who];
        let request = match thread.epoch {
            0 => join(member, process),
            epoch => StreamsHeartbeat { owned: thread.reports.then(|| thread.running.clone()), ..beat(member, epoch) },
        };
        let result = self.stage.stream(request).expect("a lost response never fences a member");
        for topic in &result.missing_topics {
            self.stage.set_topic(&topic.name, topic.partitions);
        }
        thread.reports = !is_answered;
        if is_answered {
            thread.epoch = result.epoch;
            if let Some(tasks) = result.tasks {
                thread.told = tasks.into_iter().collect();
                thread.start_tasks();
            }
        }
    }

    fn close_revoked(&mut self, who: usize) {
        let thread = &mut self.threads[who];
        thread.reports |= thread.running != thread.told;
        thread.running.clone_from(&thread.told);
    }

    fn resize(&mut self, partitions: i32) {
        self.stage.set_topic("a", partitions);
        self.stage.set_topic("log", partitions);
    }

    /// Replaces the coordinator. A compacted log has only the last record of each key, here in the order of the keys.
    fn fail_over(&mut self, is_compacted: bool) {
        if is_compacted {
            let last: BTreeMap<_, _> = self.stage.log.drain(..).map(|record| (record.key.clone(), record)).collect();
            self.stage.log = last.into_values().filter(|record| record.value.is_some()).collect();
        }
        let before = self.stage.streams_group();
        self.stage.restart();
        assert_eq!(self.stage.streams_group(), before);
    }

    fn check(&mut self) {
        let members = self.stage.streams_group().map(|group| group.members).unwrap_or_default();
        let mut active = BTreeSet::new();
        let mut in_process = BTreeSet::new();
        for (thread, (id, process)) in self.threads.iter_mut().zip(THREADS) {
            if thread.epoch > 0 && !members.iter().any(|member| &*member.member_id == id) {
                // The thread has timed out. It may still run its tasks, but cannot commit for them.
                assert_eq!(self.stage.commit(id, thread.epoch, 0), ErrorCode::UnknownMemberId);
                *thread = Thread::default();
            }
            for task in &thread.running {
                assert!(task.role == Role::Standby || active.insert(task.partition), "{task:?} has two active owners");
                assert!(in_process.insert((process, task.partition)), "{task:?} runs twice in {process}");
            }
        }
    }

    fn settle(&mut self, standbys: usize) {
        self.resize(5);
        for _ in 0..10 {
            for who in 0..THREADS.len() {
                self.step(0, who, 0);
                self.step(7, who, 0);
            }
            self.step(12, 0, 10);
        }
        assert_eq!(self.stage.streams_group().unwrap().state, StreamsState::Stable);
        let running: usize = self.threads.iter().map(|thread| thread.running.len()).sum();
        assert_eq!(running, 5 * (1 + standbys));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 4))]

    /// `PROPTEST_CASES` makes the search longer.
    #[test]
    fn no_task_has_two_active_owners(
        steps in prop::collection::vec((0..16_u8, 0..THREADS.len(), any::<u8>()), 0..200),
        standbys in 0..3_usize,
        delay in 0..2_u64,
    ) {
        let mut walk = Walk::new(standbys, Duration::from_secs(delay));
        for (kind, who, number) in steps {
            walk.step(kind, who, number);
        }
        walk.settle(standbys);
    }
}

#[test]
fn the_walk_of_streams_notices_two_active_owners() {
    let walk = || Walk::new(0, Duration::ZERO).settle(0);
    walk();
    assert_noticed("the_walk_of_streams_notices_two_active_owners", &[(Mutation::GiveUnreleasedTask, walk)]);
}
