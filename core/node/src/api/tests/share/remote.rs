//! Tests of share fetches for records that are only in the store.

use millrace_types::{ErrorCode, TopicPartition};

use super::{EARLIEST, Scene, acquired};
use crate::api::tests::remote::{TIERED, evict};

fn scene(reset: (&str, &str)) -> Scene {
    let mut scene = Scene::with_topic(&[reset], TIERED);
    scene.produce(0, &["a", "b"]);
    evict(&mut scene.world, TopicPartition::new(scene.topic, 0));
    scene.coordinate();
    scene.join("a");
    scene
}

#[test]
fn a_group_begins_in_the_store() {
    for reset in ["earliest", "by_duration:PT1H"] {
        let mut scene = scene((EARLIEST.0, reset));
        scene.send("a", |_| {});
        assert_eq!(acquired(&scene.received("a").expect(reset)), [(0, 1, 1)]);
    }
}

#[test]
fn a_failing_store_is_reported_at_the_end_of_the_wait_and_skips_no_record() {
    let mut scene = scene(EARLIEST);
    let intact = std::mem::take(&mut scene.world.store);
    scene.send("a", |_| {});
    scene.pass(400);
    assert_eq!(scene.received("a"), None);
    scene.pass(100);
    assert_eq!(scene.received("a").unwrap().responses[0].partitions[0].error_code, ErrorCode::KafkaStorageError.code());
    scene.world.store = intact;
    scene.send("a", |_| {});
    scene.pass(400);
    assert_eq!(acquired(&scene.received("a").unwrap()), [(0, 1, 1)]);
}
