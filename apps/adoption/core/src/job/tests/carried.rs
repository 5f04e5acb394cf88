//! Both jobs after a transaction that each cluster has decided for itself (rule E17).

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState as Described};
use kafka_protocol::messages::{DescribeTransactionsResponse, RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_fake::Fault;
use millrace_host::{Brokers, Clock, text};
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_types::ErrorCode;

use super::world::{World, script};
use crate::job::{Job, Progress, give_back, verify};
use crate::mutation::{Mutation, assert_noticed};
use crate::readiness::Condition;
use crate::timing::Timing;

const COMMITTED: &str = "a1 ?b1+c1 b2 ?d1+e1 ?f1 $ g1";
const ABORTED: &str = "a1 !b1+c1 b2 !d1+e1 |";

fn world(policy: &str, ours: &str, theirs: &str) -> World {
    World::new(policy, ours, theirs, None).carrying(1, 6)
}

/// Runs a return, and tells the source's records above the cut.
fn returned(world: &World) -> String {
    assert_eq!(world.run(give_back), Some(Ok(())));
    script(&world.theirs.borrow()).replace("a1 b1 c1 b2 d1 e1 ", "")
}

#[test]
fn a_commit_returns_whole_and_once_after_any_fault() {
    for fault in [Fault::KilledBefore, Fault::KilledAfter, Fault::KilledInFlight, Fault::ResponseLost] {
        for at in 1.. {
            let mut world = world("delete", COMMITTED, ABORTED);
            (0..10).for_each(|at| world.ours.get_mut().commit(&format!("g{at}"), "t", at));
            world.theirs.get_mut().fault = Some((at, fault));
            drop(world.run(give_back));
            if world.theirs.get_mut().asked < at {
                break;
            }
            assert_eq!(returned(&world), "b1 c1 d1 e1 f1 g1", "{fault:?} at {at}");
            let source = world.theirs.borrow();
            let offsets: Vec<i64> = source.groups.values().flatten().map(|(_, (offset, _))| *offset).collect();
            assert_eq!(offsets, [0, 1, 2, 3, 9, 10, 11, 12, 12, 13], "{fault:?} at {at}");
            assert!(world.has_warned("g3 may read some records of") && !world.has_warned("g1 may"));
        }
    }
}

#[test]
fn only_the_records_that_the_source_lacks_return() {
    assert_eq!(returned(&world("compact", COMMITTED, ABORTED)), "c1 d1 e1 f1 g1");
    assert_eq!(returned(&world("delete", &format!("{ABORTED} g1"), ABORTED)), "g1");
    let mut twice = world("delete", COMMITTED, "a1 ?b1+c1 b2 ?d1+e1 $");
    twice.waived.push(Condition::Stray);
    assert_eq!(returned(&twice), "f1 g1");
}

#[test]
fn a_torn_return_is_noticed() {
    let scenarios = [(Mutation::ReturnOnlyAboveCut, only_the_records_that_the_source_lacks_return as fn())];
    assert_noticed("a_torn_return_is_noticed", &scenarios);
}

#[test]
fn an_open_copy_deleted_records_and_too_many_keys_stop_a_return() {
    let open = |ours: &str| {
        let mut open = world("delete", ours, "a1 ?b1+c1 b2 ?d1+e1");
        open.theirs.get_mut().log("t", 0).open_at = Some(1);
        // This source lists no transactions, so the return cannot abort its copy.
        open.theirs.get_mut().is_strict = false;
        open
    };
    let mut deleted = world("delete", COMMITTED, ABORTED);
    deleted.ours.get_mut().log("t", 0).start = 3;
    let many = "a1+b1+c1+d1+e1+f1+g1+h1+i1 i2";
    let large = World::new("compact", &format!("?{many} $"), &format!("!{many} |"), None).carrying(0, 10);
    for (world, case) in [
        (open(COMMITTED), "producer 1 at the source"),
        (open(ABORTED), "producer 1 at the source"),
        (deleted, "has lost offsets 1 to 2"),
        (large, "may replace newer values"),
    ] {
        let error = world.run(give_back).unwrap().unwrap_err().to_string();
        assert!(error.contains(case), "{error}");
    }
}

#[test]
fn verify_compares_the_batches_of_a_carried_transaction_but_not_its_outcome() {
    for (theirs, differs) in
        [(ABORTED, false), ("a1 . . b2 . . |", false), ("a1 !b1+c2 b2 !d1+e1 |", true), (". !b1+c1 b2 !d1+e1 |", true)]
    {
        let world = world("compact", COMMITTED, theirs);
        assert_eq!(world.run(verify), Some(Ok(())));
        let steps = world.steps.borrow();
        assert_eq!(steps.iter().any(|step| matches!(step, Progress::Difference(_))), differs, "{theirs}: {steps:?}");
    }
}

/// A source at which the transaction of `filter` holds all offsets.
struct Held<'a>(&'a World);

impl Brokers for Held<'_> {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        Box::pin(async move {
            if matches!(request, RequestKind::DescribeTransactions(_)) {
                let topics = vec![TopicData::default().with_topic(text(CONSUMER_OFFSETS).into())];
                let row = Described::default().with_transactional_id(text("filter").into()).with_topics(topics);
                return Ok(DescribeTransactionsResponse::default().with_transaction_states(vec![row]).into());
            }
            let mut response = self.0.theirs.ask(to, request).await?;
            if let ResponseKind::OffsetFetch(all) = &mut response {
                for row in all.groups.iter_mut().flat_map(|one| &mut one.topics).flat_map(|one| &mut one.partitions) {
                    row.error_code = ErrorCode::UnstableOffsetCommit.code();
                }
            }
            Ok(response)
        })
    }
}

#[test]
fn a_lost_transaction_that_holds_offsets_at_the_source_stops_a_return_soon_and_by_name() {
    let mut world = World::new("delete", "a1 b1", "a1", Some(1));
    world.theirs.get_mut().commit("g", "t", 1);
    world.theirs.get_mut().committing.push("filter");
    let source = Held(&world);
    let start = world.now().instant;
    let timing = Timing::default();
    let job = Job { source: &source, ours: &world.ours, here: &world, progress: &|_| {}, timing, waived: &[] };
    let error = give_back(job, None).now_or_never().unwrap().unwrap_err().to_string();
    assert!(error.contains("id filter"), "{error}");
    assert!(world.now().instant < start.after(2 * timing.retry_budget));
    assert_eq!(returned(&world), "a1 b1");
}
