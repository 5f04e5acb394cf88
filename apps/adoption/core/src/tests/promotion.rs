//! Promotions, fences and new copies.

use futures_util::future::join;
use millrace_fake::TopicAcl::{AllowAll, DenyWrite};
use millrace_host::{Clock, ClusterAccess};
use millrace_metadata::adoption::{AdoptionCommand, Returned, Stop};
use millrace_metadata::{Command, CreateTopics, NewTopic};
use millrace_types::TopicPartition;

use super::kafka::Cluster;
use super::world::World;
use crate::change::propose;
use crate::promotion::{Dropped, PromotionOrder, force, promote, recopy};
use crate::timing::Timing;

/// Promotes `t`. Returns the whole seconds that it took, and the error or the cut.
async fn timed(world: &World, fence: bool) -> (i64, String) {
    let start = world.now().wall;
    let result = promote(
        &world.kafka,
        world,
        Timing::default(),
        PromotionOrder { topics: Some(&["t".to_owned()]), fence, waived: &[] },
    )
    .await;
    let text = result.map_or_else(|error| error.to_string(), |promoted| promoted.partitions[0].cut.to_string());
    ((world.now().wall - start) / 1000, text)
}

#[test]
fn a_promotion_imports_the_last_offsets_in_a_new_epoch_and_can_be_repeated() {
    let world = World::new();
    world.run(async {
        world.ends("out", 20, 10);
        world.pass(5).await;
        world.kafka.borrow_mut().commit("g", "t", 10);
        let epoch = world.image().epoch();
        assert_eq!(timed(&world, false).await, (10, "10".to_owned()));
        assert!(world.imported() == Some(10) && world.imported_epoch() > epoch);
        assert_eq!(timed(&world, false).await, (0, "10".to_owned()));
        assert_eq!(world.adopted("out").promotion, None);
    });
}

#[test]
fn a_hopeless_check_names_every_condition_at_once() {
    let world = World::new();
    world.run(async {
        world.kafka.borrow_mut().group_state = Some("PreparingRebalance");
        world.kafka.borrow_mut().log("t", 0).open_at = Some(7);
        let write = async { world.kafka.borrow_mut().log("t", 0).end = 11 };
        let ((seconds, error), ()) = join(timed(&world, false), write).await;
        for part in ["[written]", "t-0 from offset 7", "t-0 is at offset 10 of 11", "g reads t"] {
            assert!(error.contains(part), "{error}");
        }
        assert_eq!((seconds, world.adopted("t").promotion), (1, None));
    });
}

#[test]
fn a_late_write_fails_the_check_and_lifts_only_the_fences_own_acls() {
    for own in [vec![], vec![("t".to_owned(), AllowAll)], vec![("t".to_owned(), DenyWrite)]] {
        let world = World::new();
        world.kafka.borrow_mut().configure(&[("allow.everyone.if.no.acl.found", "true")]);
        world.kafka.borrow_mut().acls.extend(own.clone());
        let write = async {
            world.pass(9).await;
            assert!(world.kafka.borrow().acls.contains(&("t".to_owned(), DenyWrite)));
            world.ends("t", 11, 11);
        };
        world.run(async { assert!(join(timed(&world, true), write).await.0.1.contains("[written]")) });
        assert!(world.kafka.borrow().acls.iter().eq(&own) && world.adopted("t").fence.is_empty());
    }
}

#[test]
fn a_silent_source_ends_the_check_in_time_and_does_not_delay_a_forced_promotion() {
    let world = World::new();
    world.run(async {
        world.kafka.borrow_mut().is_silent = true;
        assert_eq!(timed(&world, true).await.0, 14);
        world.copied.borrow_mut().remove("out");
        assert!(force(&world, Timing::default(), None).await.unwrap_err().to_string().contains("replicas: out-0."));
        world.ends("out", 10, 10);
        assert_eq!(force(&world, Timing::default(), None).await.unwrap().partitions.len(), 2);
    });
}

#[test]
fn a_recopy_first_names_the_offsets_that_the_source_has_lost() {
    let world = World::new();
    let ours = Cluster::new(&["t"], 10);
    let id = || world.image().topic("t").unwrap().id;
    world.run(async {
        let old = id();
        propose(&world, AdoptionCommand::Stop(vec![(TopicPartition::new(old, 0), Stop::Truncated(6))])).await.unwrap();
        assert!(timed(&world, false).await.1.contains("truncated its log to offset 6"));
        for confirmed in [false, true] {
            let dropped = recopy(&world.kafka, &world, "t", &ours, confirmed).await.unwrap().dropped;
            assert_eq!((dropped, id() != old), (vec![Dropped { partition: 0, from: 6, to: 10 }], confirmed));
        }
    });
}

#[test]
fn a_returned_topic_is_not_promoted_again() {
    let world = World::new();
    world.run(async {
        force(&world, Timing::default(), None).await.unwrap();
        let at = TopicPartition::new(world.image().topic("t").unwrap().id, 0);
        propose(&world, AdoptionCommand::Returned(vec![(at, Returned::default())])).await.unwrap();
        assert!(timed(&world, false).await.1.contains("recopy"));
    });
}

#[test]
fn a_name_that_exists_here_fails_the_promotion_of_all_topics() {
    let world = World::new();
    let topics = vec![NewTopic::with_defaults("out")];
    drop(world.submit(Command::CreateTopics(CreateTopics { topics, validate_only: false })));
    world.copied.borrow_mut().remove("out");
    world.run(async {
        let error =
            promote(&world.kafka, &world, Timing::default(), PromotionOrder::default()).await.unwrap_err().to_string();
        assert!(error.contains("names exist here: out."), "{error}");
        assert_eq!(timed(&world, false).await.1, "10");
    });
}
