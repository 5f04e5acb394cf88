//! The scrub of several logs on one disk.

use millrace_storage::{LogConfig, Scrubber};
use millrace_types::Instant;

use super::Fixture;
use crate::call::Acks;
use crate::testing::batch;

#[test]
fn a_disk_that_is_slower_than_the_scrub_has_one_step_in_its_queue() {
    let mut fixture = Fixture::new(&[]);
    let scrubber = Scrubber::new(100 << 20);
    for _ in 0..5 {
        let config = LogConfig { integrity: scrubber.clone(), ..LogConfig::default() };
        fixture.partition = fixture.world.partition_with(config);
        fixture.produce_with(batch(&["a"]), Acks::All, Instant::NEVER);
    }
    fixture.world.hold = true;
    for _ in 0..3 {
        let before = scrubber.snapshot().scrubbed_bytes;
        fixture.world.advance(200);
        let queue = format!("{:?}", fixture.world.storage.work);
        assert_eq!(queue.matches("\"integrity\"").count(), 1, "{queue}");
        while fixture.world.work_once() {}
        assert!(scrubber.snapshot().scrubbed_bytes > before, "the scrub goes on");
    }
}
