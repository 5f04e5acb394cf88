//! Tests of coordinators that have missed the deletion of a topic.

use super::*;
use crate::mutation::{Mutation, assert_noticed};
use crate::{
    Catalog, CommitOffset, CommitOffsets, CommitTopic, ConsumerTiming, FetchOffsets, GroupConfig, GroupResponse,
};

/// A version of the metadata, and the id that `t` has in it. The upgrade is finalized from version 1 on, and
/// only version 9 records a deletion.
#[derive(Debug, Clone, Copy)]
struct Metadata(i64, Option<u128>);

impl Catalog for Metadata {
    fn version(&self) -> i64 {
        self.0
    }

    fn topic(&self, _name: &str) -> Option<(TopicId, i32)> {
        self.1.map(|id| (TopicId::from_u128(id), 1))
    }

    fn topic_name(&self, _id: TopicId) -> Option<Arc<str>> {
        None
    }

    fn has_deleted(&self, _id: TopicId) -> bool {
        self.0 == 9
    }

    fn has_offset_topic_ids(&self) -> bool {
        self.0 > 0
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        Arc::default()
    }

    fn timing(&self, _group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        defaults
    }
}

/// A log. A new coordinator loads it for each step, so none of them hears of a deletion.
#[derive(Default)]
struct Log(Vec<Record>);

impl Log {
    fn step(&mut self, metadata: Metadata, act: impl FnOnce(&mut GroupShard, &mut Outcome)) -> Option<GroupResponse> {
        let mut shard = GroupShard::new(GroupConfig::default(), 0);
        let mut out = Outcome::default();
        shard.set_catalog(Arc::new(metadata));
        self.0.iter().for_each(|record| shard.replay(&record.key, record.value.as_deref()).unwrap());
        shard.loaded(Now::default(), &mut out);
        act(&mut shard, &mut out);
        self.0.extend(out.records);
        out.replies.pop().map(|(_, response)| response)
    }

    fn commit(&mut self, metadata: Metadata, group: &str, offset: i64) {
        let offset =
            CommitOffset { partition: 0, offset, leader_epoch: -1, metadata: "".into(), commit_timestamp: None };
        let request = CommitOffsets {
            group: group.into(),
            member_id: "".into(),
            instance_id: None,
            generation: -1,
            retention: None,
            knows_missing_group: true,
            topics: vec![CommitTopic { name: "t".into(), partitions: vec![offset] }],
        };
        self.step(metadata, |shard, out| shard.handle(Now::default(), 0, GroupRequest::Commit(request), out));
    }

    fn fetch(&mut self, metadata: Metadata, group: &str) -> Option<i64> {
        let fetch = FetchOffsets { member: None, group: group.into(), topics: None, require_stable: false };
        let response =
            self.step(metadata, |shard, out| shard.handle(Now::default(), 0, GroupRequest::Fetch(fetch), out));
        let Some(GroupResponse::Fetch(fetched)) = response else { panic!("{response:?}") };
        fetched.topics.first().map(|topic| topic.partitions[0].offset)
    }

    fn scan(&mut self, metadata: Metadata) {
        self.step(metadata, |shard, out| shard.on_timer(Now { instant: shard.next_deadline(), wall: 0 }, out));
    }
}

const FIRST: Metadata = Metadata(1, Some(1));
const MISSING: Metadata = Metadata(2, None);
const SECOND: Metadata = Metadata(3, Some(2));

#[test]
fn a_new_topic_does_not_get_the_offsets_of_a_deleted_one() {
    for later in [SECOND, Metadata(9, None)] {
        let mut log = Log::default();
        log.commit(FIRST, "a", 7);
        assert_eq!(log.fetch(later, "a"), None);
    }

    let mut log = Log::default();
    log.commit(FIRST, "a", 7);
    log.commit(SECOND, "b", 1);
    assert_eq!((log.fetch(SECOND, "a"), log.fetch(SECOND, "b")), (None, Some(1)));
}

#[test]
fn metadata_that_is_behind_or_lacks_the_topic_deletes_nothing() {
    let mut log = Log::default();
    log.commit(SECOND, "a", 7);
    for metadata in [FIRST, MISSING, Metadata(4, None), SECOND] {
        log.scan(metadata);
        assert_eq!(log.fetch(metadata, "a"), Some(7), "{metadata:?}");
    }
}

#[test]
fn the_scan_for_expired_offsets_stores_missing_ids_and_deletes_unused_ones() {
    let mut log = Log::default();
    log.commit(Metadata(0, Some(1)), "a", 7);
    assert_eq!(log.0.len(), 1, "only the offset is written before the finalization");
    log.scan(FIRST);
    assert_eq!(log.fetch(SECOND, "a"), None);
    log.scan(SECOND);
    assert_eq!(log.0.last(), Some(&Record { key: encode_key("t"), value: None }));
}

#[test]
fn broken_rules_of_topic_ids_are_noticed() {
    assert_noticed(
        "broken_rules_of_topic_ids_are_noticed",
        &[
            (Mutation::KeepOffsetsOfReplacedTopic, a_new_topic_does_not_get_the_offsets_of_a_deleted_one),
            (Mutation::ReplaceTopicByOldMetadata, metadata_that_is_behind_or_lacks_the_topic_deletes_nothing),
        ],
    );
}
