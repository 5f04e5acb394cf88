//! The removal of imports that the source no longer has.

use millrace_fake::Kafka;
use millrace_host::ClusterAccess;
use millrace_metadata::adoption::{AdoptionCommand, Stop};
use millrace_types::{ErrorCode, TopicPartition};

use super::world::World;
use crate::change::propose;
use crate::promotion::{PromotionOrder, force, promote};
use crate::timing::Timing;

/// An earlier executor has imported the offset in the present epoch, and now the source shows none.
fn without_offset() -> World {
    let world = World::new();
    world.run(world.pass(10));
    assert_eq!((world.imported(), world.imported_epoch()), (Some(4), world.image().epoch()));
    world.kafka.borrow_mut().commit("g", "t", -1);
    world
}

#[test]
fn a_new_executor_removes_a_deleted_offset_or_group_with_one_entry() {
    for is_unlisted in [false, true] {
        let world = without_offset();
        let epoch = world.image().epoch();
        world.kafka.borrow_mut().is_unlisted = is_unlisted;
        world.run(world.pass(20));
        assert_eq!((world.imported(), world.image().epoch()), (None, epoch + 1));
    }
}

#[test]
fn an_absence_that_the_coordinator_does_not_confirm_changes_nothing() {
    let causes: [fn(&mut Kafka); 5] = [
        |kafka| {
            kafka.is_unlisted = true;
            kafka.commit("g", "t", 4);
        },
        |kafka| kafka.offset_error = ErrorCode::CoordinatorLoadInProgress.code(),
        |kafka| kafka.offset_error = ErrorCode::NotCoordinator.code(),
        |kafka| kafka.offset_error = ErrorCode::TopicAuthorizationFailed.code(),
        |kafka| kafka.delete("t"),
    ];
    for cause in causes {
        let world = without_offset();
        let epoch = world.image().epoch();
        cause(&mut world.kafka.borrow_mut());
        world.run(world.pass(20));
        assert_eq!((world.imported(), world.image().epoch()), (Some(4), epoch));
    }
}

#[test]
fn a_stopped_or_promoted_topic_keeps_its_offsets() {
    for is_stopped in [false, true] {
        let world = World::new();
        world.run(async {
            if is_stopped {
                let at = TopicPartition::new(world.image().topic("t").unwrap().id, 0);
                propose(&world, AdoptionCommand::Stop(vec![(at, Stop::Truncated(6))])).await.unwrap();
            } else {
                force(&world, Timing::default(), Some(&["t".to_owned()])).await.unwrap();
            }
            world.kafka.borrow_mut().commit("g", "t", -1);
            world.pass(20).await;
        });
        assert_eq!(world.imported(), Some(4));
    }
}

#[test]
fn a_checked_promotion_removes_a_deleted_offset_or_refuses() {
    let world = World::new();
    let topics = ["t".to_owned()];
    let check = || {
        promote(
            &world.kafka,
            &world,
            Timing::default(),
            PromotionOrder { topics: Some(&topics), ..PromotionOrder::default() },
        )
    };
    world.run(async {
        // The executor reads no offsets while it waits for these records.
        world.ends("out", 20, 10);
        world.pass(5).await;
        world.kafka.borrow_mut().commit("g", "t", -1);
        world.kafka.borrow_mut().offset_error = ErrorCode::GroupAuthorizationFailed.code();
        assert!(check().await.unwrap_err().to_string().contains("DESCRIBE on group g"));
        assert_eq!(world.imported(), Some(4));
        world.kafka.borrow_mut().offset_error = 0;
        check().await.unwrap();
        assert_eq!(world.imported(), None);
    });
}
