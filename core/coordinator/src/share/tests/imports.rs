//! Tests of imported offsets (rule E10), in the share group `g` and the consumer group `c`.

use std::sync::Arc;

use millrace_types::{
    ErrorCode, Marker, Offset, Producer, TopicId, TransactionFlow, TransactionOutcome, VerificationToken,
};
use uuid::Uuid;

use super::stage::{PARTITION, Stage, TOPIC, thirty};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

const PUBLIC: TopicId = TopicId(Uuid::from_u128(9));
pub(super) const MIRROR: AdoptedTopic = AdoptedTopic { id: TOPIC, is_mirror: true };
const PROMOTED: AdoptedTopic = AdoptedTopic { is_mirror: false, ..MIRROR };
const OTHER_COPY: AdoptedTopic = AdoptedTopic { id: TopicId(Uuid::from_u128(2)), ..MIRROR };

/// The metadata of epoch 10, with the topic `t`.
impl Catalog for AdoptedTopic {
    fn version(&self) -> i64 {
        10
    }

    fn topic(&self, _name: &str) -> Option<(TopicId, i32)> {
        Some((self.id, 1))
    }

    fn topic_name(&self, id: TopicId) -> Option<Arc<str>> {
        (id == self.id).then(|| "t".into())
    }

    fn public_topic(&self, _name: &str) -> Option<(TopicId, i32)> {
        Some((PUBLIC, 1))
    }

    fn adopted(&self, _name: &str) -> Option<AdoptedTopic> {
        Some(*self)
    }

    fn import_floor(&self) -> u64 {
        if self.is_mirror { 1 } else { 5 }
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        ["t".into()].into()
    }

    fn timing(&self, _group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        defaults
    }
}

pub(super) fn commit(offset: Offset) -> CommitOffsets {
    let offset = CommitOffset { partition: 0, offset, leader_epoch: 3, metadata: "".into(), commit_timestamp: None };
    CommitOffsets {
        group: "c".into(),
        member_id: "".into(),
        instance_id: None,
        generation: -1,
        retention: None,
        knows_missing_group: true,
        topics: vec![CommitTopic { name: "t".into(), partitions: vec![offset] }],
    }
}

impl Stage {
    fn mirror() -> Self {
        let mut stage = Self::new(|_| {});
        stage.reload(MIRROR);
        stage
    }

    fn reload(&mut self, topic: AdoptedTopic) {
        self.restart();
        self.shard.set_catalog(Arc::new(topic));
    }

    /// Returns the numbers of written records and of kept offsets.
    fn import(&mut self, group: &str, epoch: u64, offset: Offset) -> Result<(usize, usize), ErrorCode> {
        let import = Import {
            epoch,
            is_share: group == "g",
            is_restore: false,
            offsets: [(PARTITION, (offset, "time".into()))].into(),
        };
        let before = self.log.len();
        match self.ask(GroupRequest::Import(group.into(), Import::decode(&import.encode()).unwrap())) {
            GroupResponse::Import(done) => {
                Ok((self.log.len() - before, ImportResult::decode(&done.encode()).unwrap().kept.len()))
            }
            GroupResponse::Failed(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    fn held(&mut self, epoch: u64) -> Vec<HeldImports> {
        let GroupResponse::ListImports(held) = self.ask(GroupRequest::ListImports(epoch)) else { panic!() };
        HeldImports::decode(&HeldImports::encode(&held)).unwrap()
    }

    pub(super) fn fetched(&mut self, group: &str) -> Option<FetchedOffset> {
        let fetch = FetchOffsets { member: None, group: group.into(), topics: None, require_stable: false };
        let GroupResponse::Fetch(mut fetched) = self.ask(GroupRequest::Fetch(fetch)) else { panic!() };
        fetched.topics.pop()?.partitions.pop()
    }

    fn pass_days(&mut self, days: u32) {
        self.now.wall += i64::from(days) * 86_400_000;
        self.pass(u64::from(days) * 86_400_000);
    }
}

#[test]
fn an_import_replaces_only_imports_that_are_not_newer() {
    let mut stage = Stage::mirror();
    let steps = [(6, 20, 1, 20), (6, 20, 0, 20), (6, 15, 1, 15), (8, 15, 1, 15), (7, 30, 0, 15)];
    for (epoch, offset, records, expected) in steps {
        for group in ["c", "g"] {
            assert_eq!(stage.import(group, epoch, offset), Ok((records, 0)), "{group} {epoch} {offset}");
            stage.reload(MIRROR);
            assert_eq!(stage.fetched(group).unwrap().offset, expected);
        }
    }
    let FetchedOffset { leader_epoch, metadata, .. } = stage.fetched("c").unwrap();
    assert_eq!((leader_epoch, &*metadata), (-1, "time"));
    stage.log.clear();
    assert_eq!(stage.shard.checkpoint(&CheckpointCursor::default(), usize::MAX, &mut stage.log), None);
    stage.reload(MIRROR);
    assert_eq!(stage.import("c", 7, 30), Ok((0, 0)), "a checkpoint keeps the mark");
}

#[test]
fn a_group_that_has_moved_here_is_not_rewound() {
    let mut stage = Stage::mirror();
    assert_eq!(["c", "g"].map(|group| stage.import(group, 6, 10)), [Ok((1, 0)); 2]);
    stage.ask(GroupRequest::Commit(commit(10)));
    assert_eq!(stage.fetch("a", 10, thirty()), [(10, 19, 1)]);
    stage.reload(MIRROR);
    assert_eq!(["c", "g"].map(|group| stage.import(group, 7, 5)), [Ok((0, 1)); 2]);
    assert_eq!(["c", "g"].map(|group| stage.import(group, 7, -1)), [Ok((0, 0)); 2]);
    assert_eq!(stage.held(7), []);
}

#[test]
fn a_removal_takes_only_older_imports_of_mirrors() {
    let mut stage = Stage::mirror();
    assert_eq!(["c", "g"].map(|group| stage.import(group, 6, 10)), [Ok((1, 0)); 2]);
    for (topic, epoch) in [(PROMOTED, 7), (OTHER_COPY, 7), (MIRROR, 5), (MIRROR, 6)] {
        stage.reload(topic);
        assert_eq!(["c", "g"].map(|group| stage.import(group, epoch, -1)), [Ok((0, 0)); 2]);
    }
    let held = |id: &str| HeldImports { group: id.into(), is_share: id == "g", epochs: [(PARTITION, 6)].into() };
    assert_eq!(stage.held(7), ["c", "g"].map(held));
    assert_eq!(["c", "g"].map(|group| stage.import(group, 7, -1)), [Ok((1, 0)); 2]);
    stage.reload(MIRROR);
    assert_eq!(["c", "g"].map(|group| stage.fetched(group)), [None, None]);
}

#[test]
fn a_group_without_members_goes_with_its_last_import() {
    let mut stage = Stage::mirror();
    let others = stage.shard.len();
    for is_share in [false, true] {
        for (epoch, offset, groups) in [(6, 5, 1), (7, -1, 0), (8, -1, 0)] {
            let import =
                Import { epoch, is_share, is_restore: false, offsets: [(PARTITION, (offset, "".into()))].into() };
            stage.ask(GroupRequest::Import("brief".into(), import));
            assert_eq!(stage.shard.len(), others + groups);
        }
    }
}

#[test]
fn an_import_from_before_a_list_adds_no_offset() {
    let mut stage = Stage::mirror();
    assert_eq!(stage.ask(GroupRequest::ListImports(11)), GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable));
    assert!(stage.held(7).is_empty() && stage.held(5).is_empty());
    assert_eq!(["c", "g"].map(|group| stage.import(group, 6, 5)), [Err(ErrorCode::FencedStateEpoch); 2]);
    assert_eq!(["c", "g"].map(|group| stage.import(group, 7, 5)), [Ok((1, 0)); 2]);
}

#[test]
fn a_new_coordinator_adds_no_offset_from_below_the_floor_in_the_metadata() {
    let mut stage = Stage::mirror();
    assert_eq!(["c", "g"].map(|group| stage.import(group, 0, 5)), [Err(ErrorCode::FencedStateEpoch); 2]);
    assert_eq!(["c", "g"].map(|group| stage.import(group, 1, 5)), [Ok((1, 0)); 2]);
}

#[test]
fn a_new_coordinator_with_old_metadata_has_the_floor_from_its_log() {
    let mut stage = Stage::mirror();
    stage.reload(PROMOTED);
    stage.log.clear();
    assert!(stage.held(5).is_empty() && stage.held(6).is_empty());
    let stored: Vec<_> = stage.log.iter().map(|one| [&one.key[..], one.value.as_deref().unwrap()].concat()).collect();
    for _ in 0..2 {
        stage.reload(MIRROR);
        assert_eq!(stage.import("c", 4, 5), Err(ErrorCode::FencedStateEpoch));
        stage.log.clear();
        assert_eq!(stage.shard.checkpoint(&CheckpointCursor::default(), usize::MAX, &mut stage.log), None);
    }
    assert_eq!(stage.import("c", 5, 5), Ok((1, 0)));
    assert_eq!(stored, [[3, 236, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5, 0]]);
}

#[test]
fn a_revived_offset_is_noticed() {
    let scenarios: [(_, fn()); 2] = [
        (Mutation::ImportBelowFloor, a_new_coordinator_adds_no_offset_from_below_the_floor_in_the_metadata),
        (Mutation::ForgetImportFloor, a_new_coordinator_with_old_metadata_has_the_floor_from_its_log),
    ];
    assert_noticed("a_revived_offset_is_noticed", &scenarios);
}

#[test]
fn an_open_transaction_keeps_its_offset() {
    for (outcome, afterwards) in [(TransactionOutcome::Commit, (0, 1)), (TransactionOutcome::Abort, (1, 0))] {
        let mut stage = Stage::mirror();
        let producer = Producer { id: 1, epoch: 0 };
        let flow = TransactionFlow::V1;
        let verified = VerificationToken { leader_epoch: 1, log_end: 0, flow };
        let staged =
            CommitInTransaction { commit: commit(9), producer, verified, connection: None, knows_group_errors: false };
        let marker = Marker { producer, outcome, flow, coordinator_epoch: 0, decided_at: None };
        for (request, expected) in
            [(GroupRequest::CommitInTransaction(staged), (0, 1)), (GroupRequest::WriteMarker(marker, None), afterwards)]
        {
            stage.run(|shard, now, out| shard.handle(now, 0, request, out));
            stage.run(|shard, _, out| shard.on_written(WriteResult::Committed, out));
            assert_eq!(stage.import("c", 6, 5), Ok(expected));
        }
    }
}

#[test]
fn commits_of_an_earlier_topic_give_way() {
    let mut stage = Stage::new(|_| {});
    for _ in ["an ordinary topic", "an earlier copy"] {
        stage.ask(GroupRequest::Commit(commit(99)));
        stage.reload(MIRROR);
        assert_eq!(stage.import("c", 6, 5), Ok((1, 0)));
        stage.reload(OTHER_COPY);
    }
}

#[test]
fn a_late_import_does_nothing_and_an_early_one_is_repeated() {
    let mut stage = Stage::mirror();
    for topic in [PROMOTED, OTHER_COPY] {
        stage.reload(topic);
        assert_eq!(["c", "g"].map(|group| stage.import(group, 6, 5)), [Ok((0, 0)); 2]);
    }
    assert_eq!(stage.import("c", 11, 5), Err(ErrorCode::CoordinatorNotAvailable));
}

#[test]
fn an_import_needs_no_room_and_obeys_the_kind_of_its_group() {
    let mut stage = Stage::new(|_| {});
    stage.reload(MIRROR);
    assert_eq!(stage.import("c", 6, 5), Ok((1, 0)));
    stage.config.pools.stored.sized(0);
    assert_eq!(stage.import("d", 6, 5), Ok((1, 0)));
    for (group, is_share, length, error) in [
        ("c", true, 0, ErrorCode::InconsistentGroupProtocol),
        ("g", false, 0, ErrorCode::InconsistentGroupProtocol),
        ("c", false, 40_000, ErrorCode::OffsetMetadataTooLarge),
    ] {
        let import = Import {
            epoch: 6,
            is_share,
            is_restore: false,
            offsets: [(PARTITION, (5, "m".repeat(length).into()))].into(),
        };
        assert_eq!(stage.ask(GroupRequest::Import(group.into(), import)), GroupResponse::Failed(error));
    }
}

#[test]
fn retention_begins_after_the_promotion() {
    let mut stage = Stage::mirror();
    assert_eq!(stage.import("c", 6, 5), Ok((1, 0)));
    // The metadata of this coordinator are behind the import.
    stage.restart();
    stage.pass_days(30);
    for (topic, days) in [(MIRROR, 30), (MIRROR, 30), (PROMOTED, 1), (PROMOTED, 6)] {
        stage.reload(topic);
        stage.pass_days(days);
        assert!(stage.fetched("c").is_some(), "{topic:?} {days}");
    }
    stage.pass_days(1);
    assert_eq!(stage.fetched("c"), None);
}

#[test]
fn an_assignment_has_the_public_id() {
    let topics = Some(vec!["t".into()]);
    let beat = ShareHeartbeat { group: "g".into(), member_id: "a".into(), topics, ..Default::default() };
    let ShareResponse::Heartbeat(Ok(beat)) = Stage::mirror().share(ShareRequest::Heartbeat(beat)) else { panic!() };
    assert_eq!(beat.assignment, Some(vec![(PUBLIC, vec![0])]));
}

#[test]
fn an_import_over_a_commit_is_noticed() {
    assert_noticed(
        "an_import_over_a_commit_is_noticed",
        &[(Mutation::ImportOverCommit, a_group_that_has_moved_here_is_not_rewound)],
    );
}

#[test]
fn an_import_without_offsets_checks_the_kind_and_writes_nothing() {
    let mut stage = Stage::mirror();
    assert_eq!(["c", "g"].map(|group| stage.import(group, 6, 10)), [Ok((1, 0)); 2]);
    let before = (stage.log.len(), stage.shard.len());
    for (group, expected) in [("c", [true, false]), ("g", [false, true]), ("new", [true, true])] {
        let passes = [false, true].map(|is_share| {
            let import = Import { epoch: 0, is_share, is_restore: false, offsets: [].into() };
            matches!(stage.ask(GroupRequest::Import(group.into(), import)), GroupResponse::Import(_))
        });
        assert_eq!((passes, (stage.log.len(), stage.shard.len())), (expected, before), "{group}");
    }
    stage.config.pools.stored.sized(0);
    let import = Import { epoch: 6, is_share: true, is_restore: false, offsets: [(PARTITION, (5, "".into()))].into() };
    let response = stage.ask(GroupRequest::Import("new".into(), import));
    assert!(matches!(response, GroupResponse::Import(_)), "a share group needs no room either");
}
