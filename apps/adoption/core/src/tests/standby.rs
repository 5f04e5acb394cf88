//! The offsets and the fence of a standby, and the transactions that its promotion names.

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join, join4};
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use kafka_protocol::messages::{DescribeProducersResponse, RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_fake::TopicAcl;
use millrace_host::{Brokers, ClusterAccess};
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl, ReturnStage, Stop};
use millrace_types::TopicPartition;

use super::kafka::Cluster;
use super::world::World;
use crate::change::propose;
use crate::change::scope::Scope;
use crate::change::security::follow_acls;
use crate::error::Error;
use crate::fence::{lift_fence, refence};
use crate::mutation::{Mutation, assert_noticed};
use crate::promotion::{PromotionOrder, force, promote, recopy, review};
use crate::readiness::Condition;
use crate::timing::Timing;

#[test]
fn a_stopped_mirror_holds_back_all_offsets_until_its_new_copy_is_level() {
    for stop in [Stop::Truncated(6), Stop::Differs(6), Stop::Stale(6)] {
        let world = World::new();
        let ours = Cluster::new(&["out"], 10);
        world.run(async {
            world.pass(5).await;
            let at = TopicPartition::new(world.image().topic("out").unwrap().id, 0);
            propose(&world, AdoptionCommand::Stop(vec![(at, stop)])).await.unwrap();
            world.kafka.borrow_mut().commit("g", "t", 8);
            world.pass(15).await;
            assert_eq!(world.findings.borrow().offsets_wait_for.as_deref(), Some("out"));
            recopy(&world.kafka, &world, "out", &ours, true).await.unwrap();
            for (end, offset) in [(0, 4), (10, 8)] {
                world.ends("out", 10, end);
                world.pass(15).await;
                assert_eq!(world.imported(), Some(offset), "{stop:?}");
            }
        });
    }
}

#[test]
fn a_stopped_mirror_holds_back_nothing_while_the_source_has_no_records_under_its_name() {
    for stop in [Stop::Truncated(6), Stop::Stale(6), Stop::Recreated] {
        let world = World::new();
        world.run(async {
            world.pass(5).await;
            let at = TopicPartition::new(world.image().topic("out").unwrap().id, 0);
            propose(&world, AdoptionCommand::Stop(vec![(at, stop)])).await.unwrap();
            for (end, committed, imported) in [(None, 5, 5), (Some(0), 6, 6), (Some(1), 7, 6), (None, 8, 8)] {
                match end {
                    Some(end) => world.ends("out", end, 10),
                    None => world.kafka.borrow_mut().delete("out"),
                }
                world.kafka.borrow_mut().commit("g", "t", committed);
                world.pass(15).await;
                let is_named = world.findings.borrow().offsets_wait_for.is_some();
                assert_eq!((world.imported(), is_named), (Some(imported), imported < committed), "{stop:?}");
            }
        });
    }
}

#[test]
fn an_import_past_a_stop_is_noticed() {
    let scenario = a_stopped_mirror_holds_back_all_offsets_until_its_new_copy_is_level as fn();
    assert_noticed("an_import_past_a_stop_is_noticed", &[(Mutation::ImportPastStop, scenario)]);
}

#[test]
fn a_checked_promotion_stores_a_floor_above_all_earlier_imports() {
    let world = World::new();
    world.finalize();
    world.run(async {
        let earlier = world.image().epoch();
        promote(&world.kafka, &world, Timing::default(), PromotionOrder::default()).await.unwrap();
        assert!((earlier + 1..=world.imported_epoch()).contains(&world.image().import_floor()));
    });
}

#[test]
fn a_checked_promotion_names_the_deleted_records_that_stay_in_a_topic_that_can_be_trimmed() {
    for (policy, is_named) in [("delete", true), ("", true), ("compact", false)] {
        let world = World::new();
        let ours = Cluster::new(&["t", "out"], 10);
        world.kafka.borrow_mut().configure(&[("cleanup.policy", policy)]);
        world.run(async {
            let promoted = promote(&world.kafka, &world, Timing::default(), PromotionOrder::default()).await.unwrap();
            world.kafka.borrow_mut().log("out", 0).start = 3;
            let unmet = review(Some(&world.kafka), &ours, &world, &promoted).await;
            let names_them = unmet.iter().any(|one| one.details.contains("of out-0, which the source has deleted"));
            assert_eq!(names_them, is_named, "{policy:?}: {unmet:?}");
        });
    }
}

/// Each partition has an old transactional producer, a recent one, and a recent one without transactions.
struct WithProducers(Cluster);

impl Brokers for WithProducers {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        if !matches!(request, RequestKind::DescribeProducers(_)) {
            return self.0.ask(to, request);
        }
        let states = [(1_i64, 0, 0), (2, 0, 99_000), (3, -1, 99_000)].map(|(id, epoch, at)| {
            ProducerState::default().with_producer_id(id.into()).with_coordinator_epoch(epoch).with_last_timestamp(at)
        });
        let rows = vec![PartitionResponse::default().with_active_producers(states.into())];
        let topics = vec![TopicResponse::default().with_partitions(rows)];
        Box::pin(std::future::ready(Ok(DescribeProducersResponse::default().with_topics(topics).into())))
    }
}

#[test]
fn a_forced_promotion_names_the_producers_whose_transactions_may_be_torn() {
    let world = World::new();
    let ours = WithProducers(Cluster::new(&["t", "out"], 10));
    world.run(async {
        world.pass(100).await;
        let promoted = force(&world, Timing::default(), None).await.unwrap();
        assert_eq!(review(None, &ours, &world, &promoted).await[0].details, "producer 2 (in out-0, t-0)");
        let unknown = review(None, &Cluster::new(&[], 0), &world, &promoted).await;
        assert_eq!(unknown[0].condition, Condition::TornTransactions);
    });
}

#[test]
fn a_topic_that_was_promoted_earlier_has_no_torn_transactions() {
    let world = World::new();
    let ours = WithProducers(Cluster::new(&["t", "out"], 10));
    let topics = ["t".to_owned()];
    world.run(async {
        let order = PromotionOrder { topics: Some(&topics), ..PromotionOrder::default() };
        promote(&world.kafka, &world, Timing::default(), order).await.unwrap();
        world.pass(70).await;
        for _ in 0..2 {
            let promoted = force(&world, Timing::default(), None).await.unwrap();
            assert_eq!(review(None, &ours, &world, &promoted).await[0].details, "producer 2 (in out-0)");
        }
    });
}

#[test]
fn the_executor_raises_the_fence_of_an_abandoned_return_once() {
    for (fence, last_stage, is_raised) in
        [(true, ReturnStage::Begun, true), (true, ReturnStage::Done, false), (false, ReturnStage::Begun, false)]
    {
        let world = World::new();
        let timing = Timing::default();
        let take_fence = || world.kafka.borrow_mut().acls.remove(&("t".to_owned(), TopicAcl::DenyWrite));
        world.finalize();
        world.run(async {
            promote(&world.kafka, &world, timing, PromotionOrder { fence, ..PromotionOrder::default() }).await.unwrap();
            let ids = [world.image().topic("t").unwrap().id];
            world.is_returning.set(true);
            for stage in [ReturnStage::Begun, last_stage] {
                propose(&world, AdoptionCommand::Stage(ids.into(), stage)).await.unwrap();
                lift_fence(&world.kafka, &world, timing, &ids).await.unwrap();
            }
            for (is_returning, expected) in [(true, false), (false, is_raised), (false, false)] {
                world.is_returning.set(is_returning);
                world.pass(25).await;
                assert_eq!(take_fence(), expected, "{fence} {last_stage:?}");
            }
        });
    }
}

#[test]
fn the_tasks_of_one_broker_use_the_fence_of_a_topic_in_turn() {
    let world = World::new();
    let timing = Timing::default();
    let promotion = async |topic: &str| {
        let order = PromotionOrder { topics: Some(&[topic.to_owned()]), fence: true, waived: &[] };
        promote(&world.kafka, &world, timing, order).await.err()
    };
    world.finalize();
    world.run(async {
        let ids = [world.image().topic("t").unwrap().id];
        let executor = refence(&world.kafka, &world, timing, &ids);
        let errors = join4(promotion("t"), promotion("t"), executor, promotion("out")).await;
        assert_eq!(errors, (None, Some(Error::UnderWay), Err(Error::UnderWay), None));
        assert_eq!(promotion("t").await, None);
    });
}

/// A source whose responses arrive a second after it has made them.
struct Distant<'a>(&'a World);

impl Brokers for Distant<'_> {
    fn ask(&self, target: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        let response = self.0.kafka.ask(target, request);
        Box::pin(self.0.pass(1).then(|()| response))
    }
}

#[test]
fn a_fence_that_comes_and_goes_during_a_read_is_not_copied() {
    for (kind, name, acl) in [
        (FenceAcl::AllowAll, "t", TopicAcl::AllowAll),
        (FenceAcl::DenyWrite, "t", TopicAcl::DenyWrite),
        (FenceAcl::Probe, "t.millrace-probe", TopicAcl::DenyWrite),
    ] {
        // In the second run, the operator has created the same ACL.
        for stays in [false, true] {
            let world = World::new();
            // The executor cannot reach its source, so it corrects nothing.
            let silent = Cluster::new(&[], 0);
            silent.borrow_mut().is_silent = true;
            world.run_with(&silent, async {
                let before = Scope::of_link(&world).unwrap();
                let id = world.image().topic("t").unwrap().id;
                let note = async |kinds| propose(&world, AdoptionCommand::Fence(vec![(id, kinds)])).await.unwrap();
                note([kind].into()).await;
                world.kafka.borrow_mut().acls.insert((name.to_owned(), acl));
                let lift = async {
                    world.kafka.borrow_mut().acls.retain(|_| stays);
                    note([].into()).await;
                };
                join(follow_acls(&Distant(&world), &world, &before), lift).await.0.unwrap();
                assert_eq!(world.image().security().acls().iter().count(), usize::from(stays), "{kind:?}");
            });
        }
    }
}

#[test]
fn an_acl_that_is_not_followed_causes_no_second_read() {
    let world = World::new();
    let silent = Cluster::new(&[], 0);
    silent.borrow_mut().is_silent = true;
    world.kafka.borrow_mut().acls.insert(("t".to_owned(), TopicAcl::DenyWrite));
    world.run_with(&silent, async {
        let before = Scope::of_link(&world).unwrap();
        force(&world, Timing::default(), None).await.unwrap();
        let asked = world.kafka.borrow().asked;
        follow_acls(&world.kafka, &world, &before).await.unwrap();
        assert_eq!(world.kafka.borrow().asked, asked + 1);
        assert_eq!(world.image().security().acls().iter().count(), 0);
    });
}

#[test]
fn a_copied_fence_is_noticed() {
    let scenario = a_fence_that_comes_and_goes_during_a_read_is_not_copied as fn();
    assert_noticed("a_copied_fence_is_noticed", &[(Mutation::CopyPassingFence, scenario)]);
}

#[test]
fn an_abandoned_return_is_noticed() {
    let scenario = the_executor_raises_the_fence_of_an_abandoned_return_once as fn();
    assert_noticed("an_abandoned_return_is_noticed", &[(Mutation::KilledReturnLiftsFence, scenario)]);
}
