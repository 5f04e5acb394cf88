//! Tests of offsets from a restore point, in the share group `g` and the consumer group `c`.

use std::sync::Arc;

use millrace_types::{ErrorCode, Offset, TopicId};
use uuid::Uuid;

use super::imports::commit;
use super::stage::{PARTITION, Stage, TOPIC, thirty};
use crate::*;

/// The versions of the metadata in which the topic `t` is deleted and returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    WithoutIds = 10,
    Original,
    Deleted,
    Copying,
    Created,
    Finished,
    DeletedAgain,
}

impl Catalog for Phase {
    fn version(&self) -> i64 {
        *self as i64
    }

    fn topic(&self, _name: &str) -> Option<(TopicId, i32)> {
        match self {
            Self::WithoutIds | Self::Original => Some((TopicId(Uuid::from_u128(7)), 1)),
            Self::Created | Self::Finished => Some((TOPIC, 1)),
            Self::Deleted | Self::Copying | Self::DeletedAgain => None,
        }
    }

    fn topic_name(&self, id: TopicId) -> Option<Arc<str>> {
        (self.topic("t") == Some((id, 1))).then(|| "t".into())
    }

    fn awaits_offsets(&self, name: &str) -> bool {
        name == "t" && matches!(self, Self::Copying | Self::Created)
    }

    fn has_offset_topic_ids(&self) -> bool {
        *self != Self::WithoutIds
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        ["t".into()].into()
    }

    fn timing(&self, _group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        defaults
    }
}

fn stage_in(phase: Phase) -> Stage {
    let mut stage = Stage::new(|_| {});
    enter(&mut stage, phase);
    stage
}

fn enter(stage: &mut Stage, phase: Phase) {
    stage.shard.set_catalog(Arc::new(phase));
}

/// Returns the offset that the group has afterwards.
fn restore(stage: &mut Stage, group: &str, offset: Offset) -> Result<Offset, ErrorCode> {
    let offsets = [(PARTITION, (offset, "".into()))].into();
    let import = Import { epoch: Phase::Created as u64, is_share: group.starts_with('g'), is_restore: true, offsets };
    match stage.ask(GroupRequest::Import(group.into(), Import::decode(&import.encode()).unwrap())) {
        GroupResponse::Failed(error) => Err(error),
        _ => Ok(stage.fetched(group).unwrap().offset),
    }
}

fn fetch(stage: &mut Stage, topic: &str, require_stable: bool) -> Result<(Offset, ErrorCode), ErrorCode> {
    let topics = Some(vec![TopicPartitions { name: topic.into(), partitions: vec![0] }]);
    match stage.ask(GroupRequest::Fetch(FetchOffsets { member: None, group: "c".into(), topics, require_stable })) {
        GroupResponse::Fetch(all) => Ok((all.topics[0].partitions[0].offset, all.topics[0].partitions[0].error)),
        GroupResponse::Failed(error) => Err(error),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_restore_waits_for_the_topic_and_never_moves_an_offset() {
    for group in ["c", "g", "g-new"] {
        let mut stage = stage_in(Phase::Copying);
        assert_eq!(restore(&mut stage, group, 10), Err(ErrorCode::CoordinatorNotAvailable));
        enter(&mut stage, Phase::Finished);
        // An adoption's list fences only the imports of adoptions.
        stage.ask(GroupRequest::ListImports(Phase::Finished as u64));
        assert_eq!([10, 5, 20].map(|offset| restore(&mut stage, group, offset)), [Ok(10); 3], "{group}");
    }
    let mut stage = stage_in(Phase::Finished);
    stage.ask(GroupRequest::Commit(commit(3)));
    assert_eq!(restore(&mut stage, "c", 10), Ok(3));
}

#[test]
fn restored_offsets_replace_those_of_the_deleted_topic_and_outlast_their_removal() {
    for first in [Phase::WithoutIds, Phase::Original] {
        let mut stage = stage_in(first);
        stage.ask(GroupRequest::Commit(commit(99)));
        enter(&mut stage, Phase::Created);
        assert_eq!(["c", "g"].map(|group| restore(&mut stage, group, 10)), [Ok(10); 2]);
        stage.restart();
        for (phase, expected) in [(Phase::Deleted, Some(10)), (Phase::Created, Some(10)), (Phase::DeletedAgain, None)] {
            enter(&mut stage, phase);
            stage.run(|shard, now, out| shard.forget_topics(now, &["t".into()].into(), out));
            enter(&mut stage, Phase::Finished);
            assert_eq!(["c", "g"].map(|group| stage.fetched(group).map(|at| at.offset)), [expected; 2], "{phase:?}");
        }
    }
}

#[test]
fn consumers_retry_until_an_undo_has_restored_their_offsets() {
    let mut stage = stage_in(Phase::Deleted);
    for phase in [Phase::Copying, Phase::Created] {
        enter(&mut stage, phase);
        assert_eq!(fetch(&mut stage, "t", true), Ok((-1, ErrorCode::UnstableOffsetCommit)));
        assert_eq!(fetch(&mut stage, "t", false), Err(ErrorCode::CoordinatorLoadInProgress));
        assert_eq!(fetch(&mut stage, "other", false), Ok((-1, ErrorCode::None)));
        let GroupResponse::Commit(topics) = stage.ask(GroupRequest::Commit(commit(0))) else { panic!() };
        assert_eq!(topics[0].partitions, [(0, ErrorCode::CoordinatorLoadInProgress)]);
        assert!(stage.fetch("a", 10, thirty()).is_empty());
    }
    assert_eq!(["c", "g"].map(|group| restore(&mut stage, group, 10)), [Ok(10); 2]);
    enter(&mut stage, Phase::Finished);
    assert_eq!(fetch(&mut stage, "t", true), Ok((10, ErrorCode::None)));
    assert_eq!(stage.fetch("a", 10, thirty()), [(10, 19, 1)]);
}
