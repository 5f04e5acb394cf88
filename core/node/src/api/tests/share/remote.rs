//! Tests of share fetches for records that are only in the store.

use millrace_types::{ErrorCode, TopicPartition};

use super::{EARLIEST, Fixture, acquired};
use crate::api::tests::remote::{TIERED, evict};

fn fixture(reset: (&str, &str)) -> Fixture {
    let mut fixture = Fixture::with_topic(&[reset], TIERED);
    fixture.produce(0, &["a", "b"]);
    evict(&mut fixture.world, TopicPartition::new(fixture.topic, 0));
    fixture.coordinate();
    fixture.join("a");
    fixture
}

#[test]
fn a_group_begins_in_the_store() {
    for reset in ["earliest", "by_duration:PT1H"] {
        let mut fixture = fixture((EARLIEST.0, reset));
        fixture.send("a", |_| {});
        assert_eq!(acquired(&fixture.received("a").expect(reset)), [(0, 1, 1)]);
    }
}

#[test]
fn a_failing_store_is_reported_at_the_end_of_the_wait_and_skips_no_record() {
    let mut fixture = fixture(EARLIEST);
    let intact = std::mem::take(&mut fixture.world.store);
    fixture.send("a", |_| {});
    fixture.pass(400);
    assert_eq!(fixture.received("a"), None);
    fixture.pass(100);
    assert_eq!(
        fixture.received("a").unwrap().responses[0].partitions[0].error_code,
        ErrorCode::KafkaStorageError.code()
    );
    fixture.world.store = intact;
    fixture.send("a", |_| {});
    fixture.pass(400);
    assert_eq!(acquired(&fixture.received("a").unwrap()), [(0, 1, 1)]);
}
