//! Deterministic tests of replicas on simulated disks.

mod adoption;
mod commit;
mod compacting;
mod conditional;
mod copies;
mod corrupt_range;
mod corruption;
mod crash;
mod deleting;
mod failure;
mod faults;
mod forcing;
mod full_disk;
mod giving_up;
mod holding;
mod leaving;
mod lifecycle;
mod memory;
mod moving;
mod peers;
mod policy;
mod random_corruption;
mod records;
mod rejoin;
mod reopening;
mod repair;
mod reserve;
mod restored;
mod scrub;
mod stall;
mod streams;
mod tiering;
mod transactions;
mod violations;

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_protocol::{BatchLimits, ValidBatches};
use millrace_types::{ErrorCode, Instant, Offset, TopicPartition};

use crate::ReplicaEvent;
use crate::call::{Acks, Caller, PartitionAnswer, PartitionOp, ReplyTo};
use crate::testing::{START_WALL, World, batch};

/// A test fixture: one simulated broker with one partition.
struct Fixture {
    world: World,
    partition: TopicPartition,
    next_token: u64,
}

impl Fixture {
    fn new(configs: &[(&str, &str)]) -> Self {
        let mut world = World::new(1);
        let topic = world.topic(configs);
        Self { world, partition: TopicPartition::new(topic, 0), next_token: 0 }
    }

    /// Creates a fixture whose storage work only runs when the test calls [`World::work_once`].
    fn held(configs: &[(&str, &str)]) -> Self {
        let mut fixture = Self::new(configs);
        fixture.world.hold = true;
        fixture
    }

    fn produce_with(&mut self, records: Bytes, acks: Acks, deadline: Instant) -> u64 {
        let batches = ValidBatches::check(records, &BatchLimits::default(), START_WALL).expect("valid");
        self.call(PartitionOp::Produce { batches, token: None, at: None, acks, deadline })
    }

    /// Produces one record with acks=all and no deadline; returns the call's token.
    fn produce(&mut self, value: &str) -> u64 {
        self.produce_with(batch(&[value]), Acks::All, Instant::NEVER)
    }

    fn call(&mut self, op: PartitionOp) -> u64 {
        self.next_token += 1;
        self.world.call(self.partition, self.next_token, op);
        self.next_token
    }

    fn cancel(&mut self, token: u64) {
        let from = ReplyTo { caller: Caller::Metadata, token };
        self.world.event(self.partition, ReplicaEvent::Cancel { from });
    }

    /// Changes the settings of the log, as a change of the topic's settings does.
    fn configure(&mut self, configs: &[(&str, &str)]) {
        self.world.configure(self.partition, configs);
    }

    fn answer(&mut self, token: u64) -> Option<PartitionAnswer> {
        self.world.answers.remove(&token)
    }

    /// The base offset that was acknowledged.
    fn acked(&mut self, token: u64) -> Option<Offset> {
        match self.answer(token)? {
            PartitionAnswer::Produced { base_offset, .. } => Some(base_offset),
            other => panic!("not acknowledged: {other:?}"),
        }
    }

    /// The error code with which the call `token` failed, if it did.
    fn failed(&mut self, token: u64) -> Option<ErrorCode> {
        match self.answer(token)? {
            PartitionAnswer::Failed(code) => Some(code),
            PartitionAnswer::Refused { error, .. } => Some(error.error_code()),
            other => panic!("no failure: {other:?}"),
        }
    }

    fn high_watermark(&self) -> Offset {
        self.world.view(self.partition).log.high_watermark()
    }

    /// Does all storage work.
    fn work(&mut self) {
        while self.world.work_once() {}
    }
}

/// The values of all records below the high watermark, by offset, read through the published view.
fn records(world: &World, partition: TopicPartition) -> BTreeMap<Offset, String> {
    let view = world.view(partition);
    crate::testing::records(&view, view.log.high_watermark())
}
