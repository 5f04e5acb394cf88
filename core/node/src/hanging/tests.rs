//! Tests of the search for hanging transactions, on a real replica.

use millrace_coordinator::transaction::TransactionResponse;
use millrace_metadata::Command;
use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_replica::Acks;
use millrace_storage::CrashKind;

use super::*;
use crate::call::Answer;
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::World;

const TIMEOUT_MS: u64 = 4_000;
const NOT_FOUND: RoutedAnswer = RoutedAnswer::Failed(ErrorCode::TransactionalIdNotFound);

/// A broker with one partition, in which a transaction is open.
struct Fixture {
    world: World,
    partition: TopicPartition,
    core: HangingTransactions,
    /// The number of questions to coordinators that have no answer yet.
    asked: usize,
    aborted: usize,
}

impl Fixture {
    fn new() -> Self {
        let mut world = World::new(1);
        world.finalize();
        world.change(Command::EnsureInternalTopic { name: TRANSACTION_STATE.to_owned() });
        let partition = TopicPartition::new(world.topic("t", 1, &[]), 0);
        let directory = Arc::clone(&world.shared.directory);
        let core = HangingTransactions::new(world.now.instant, directory, Duration::from_millis(TIMEOUT_MS));
        let mut fixture = Self { world, partition, core, asked: 0, aborted: 0 };
        fixture.produce(0);
        fixture
    }

    /// Returns the broker after a restart, so that the transaction began under an earlier leader.
    fn restarted() -> Self {
        let before = Self::new();
        let mut world = before.world.reopen(CrashKind::Process, |_| {});
        world.run();
        let directory = Arc::clone(&world.shared.directory);
        let core = HangingTransactions::new(world.now.instant, directory, Duration::from_millis(TIMEOUT_MS));
        Self { world, core, ..before }
    }

    fn produce(&mut self, sequence: i32) {
        let batch = BatchBuilder::new(self.world.now.wall, Codec::None).producer(7, 0, sequence).transactional();
        let batch = batch.push(None, Some(b"x")).build().unwrap();
        let batches = ValidBatches::check(batch, &BatchLimits::default(), self.world.now.wall).unwrap();
        let token = self.world.view(self.partition).verification_token(TransactionFlow::V1);
        let op =
            PartitionOp::Produce { batches, token: Some(token), at: None, acks: Acks::All, deadline: Instant::NEVER };
        self.world.call(self.partition, 0, op);
        self.world.answers.clear();
    }

    fn step(&mut self, event: HangingEvent) {
        let mut effects = Vec::new();
        self.core.step(self.world.now, event, &mut effects);
        for effect in effects {
            match effect {
                HangingEffect::Call(Call::Partition(partition, op)) => {
                    self.world.call(partition, 0, op);
                    let answer = self.world.answers.remove(&0).expect("the marker is answered");
                    self.step(HangingEvent::Answer(Answer::Partition(answer).routed()));
                }
                HangingEffect::Call(_) => self.asked += 1,
                HangingEffect::Aborted => self.aborted += 1,
            }
        }
    }

    /// Runs the timer until the coordinators are asked. Returns the milliseconds that have passed.
    fn await_questions(&mut self) -> u64 {
        for waited in (1_000..=3 * TIMEOUT_MS).step_by(1_000) {
            self.world.advance(1_000);
            if self.core.deadline() <= self.world.now.instant {
                self.step(HangingEvent::Timer);
            }
            if self.asked > 0 {
                return waited;
            }
        }
        panic!("the coordinators are not asked")
    }

    /// Answers all questions: the first one with `first`, the others with "not found".
    fn answer(&mut self, first: RoutedAnswer) {
        let answers = std::iter::once(first).chain(std::iter::repeat(NOT_FOUND)).take(std::mem::take(&mut self.asked));
        for answer in answers {
            self.step(HangingEvent::Answer(answer));
        }
    }

    fn is_open(&self) -> bool {
        self.world.view(self.partition).log.last_stable_offset() == 0
    }
}

#[test]
fn a_transaction_is_aborted_once_every_coordinator_has_disowned_it() {
    let mut fixture = Fixture::new();
    assert!(fixture.await_questions() > TIMEOUT_MS);
    for first in [RoutedAnswer::Done, ErrorCode::CoordinatorNotAvailable.into()] {
        fixture.answer(first.clone());
        assert!(fixture.is_open(), "after {first:?}");
        fixture.await_questions();
    }
    fixture.answer(NOT_FOUND);
    assert!(!fixture.is_open() && fixture.aborted == 1);
    assert_eq!(fixture.world.view(fixture.partition).log.aborted_transactions(0..1).len(), 1);
}

#[test]
fn a_transaction_whose_producer_writes_during_the_inquiry_is_not_aborted() {
    let mut fixture = Fixture::new();
    fixture.await_questions();
    fixture.produce(1);
    fixture.answer(NOT_FOUND);
    assert!(fixture.is_open() && fixture.aborted == 0);
}

#[test]
fn a_lost_marker_is_restored_with_its_outcome_before_the_timeout() {
    for (outcome, listed) in [(TransactionOutcome::Commit, 0), (TransactionOutcome::Abort, 1)] {
        let mut fixture = Fixture::restarted();
        fixture.step(HangingEvent::Examine(fixture.partition, 7));
        assert!(fixture.asked > 0, "a write does not wait for the next search");
        fixture.answer(NOT_FOUND);
        assert!(fixture.is_open(), "without an outcome, it waits for the timeout");
        fixture.await_questions();
        fixture.answer(Answer::Transaction(TransactionResponse::Ended(outcome)).routed());
        assert!(!fixture.is_open() && fixture.aborted == 0);
        assert_eq!(fixture.world.view(fixture.partition).log.aborted_transactions(0..1).len(), listed);
    }
}

#[test]
fn the_next_marker_waits_only_for_one_that_followed_the_open_transaction() {
    let fixture = Fixture::restarted();
    let view = fixture.world.view(fixture.partition);
    let first = view.place(0);
    assert!(lacks_marker(&view, 7, &LogPlace { offset: 1, ..first }));
    assert!(!lacks_marker(&view, 7, &LogPlace { epoch: first.epoch - 1, offset: 1, ..first }));
    assert!(!lacks_marker(&view, 8, &LogPlace { offset: 1, ..first }));
}

#[test]
fn the_transaction_of_a_mirror_is_left_alone() {
    let mut fixture = Fixture::new();
    fixture.world.adopt(fixture.partition.topic);
    for _ in 0..3 {
        fixture.world.advance(TIMEOUT_MS);
        fixture.step(HangingEvent::Timer);
    }
    assert!(fixture.asked == 0 && fixture.is_open());
}

#[test]
fn a_broken_rule_of_hanging_transactions_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_hanging_transactions_is_noticed",
        &[
            (Mutation::AbortWithoutAllCoordinators, a_transaction_is_aborted_once_every_coordinator_has_disowned_it),
            (Mutation::AbortLostCommit, a_lost_marker_is_restored_with_its_outcome_before_the_timeout),
            (Mutation::TakeMarkerBehindLostOne, the_next_marker_waits_only_for_one_that_followed_the_open_transaction),
            (Mutation::AbortMirroredTransaction, the_transaction_of_a_mirror_is_left_alone),
        ],
    );
}
