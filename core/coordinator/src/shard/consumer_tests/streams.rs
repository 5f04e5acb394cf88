//! One story for each rule of streams groups (KIP-1071).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, Producer, TransactionFlow, VerificationToken};

use super::migration;
use super::stage::{Stage, commit_of, full};
use crate::mutation::{Mutation, assert_noticed};
use crate::streams::{
    Copartition, DescribedStreamsGroup, Endpoint, InternalTopic, Role, StatusCode, StreamsHeartbeat,
    StreamsHeartbeatResult, StreamsState, Subtopology, Task, Topology,
};
use crate::{
    CommitInTransaction, CommitOffsets, DeleteOffsets, FetchOffsets, GroupConfig, GroupPools, GroupRequest,
    GroupResponse, GroupType, TopicPartitions,
};

impl Stage {
    /// A stage without delays for streams groups, on which the topics of [`counting`] exist.
    pub(super) fn for_streams(configure: impl FnOnce(&mut GroupConfig)) -> Self {
        let mut stage = Self::new(|config| {
            config.streams.initial_delay = Duration::ZERO;
            config.streams.timing.assignment_interval = Duration::ZERO;
            configure(config);
        });
        stage.set_topic("log", 4);
        stage
    }

    pub(super) fn stream(&mut self, request: StreamsHeartbeat) -> Result<StreamsHeartbeatResult, ErrorCode> {
        let response = self.ask(GroupRequest::StreamsHeartbeat(Box::new(request)));
        let GroupResponse::StreamsHeartbeat(result) = response else { panic!("no heartbeat") };
        result.map(|beat| *beat).map_err(|refusal| refusal.error)
    }

    pub(super) fn streams_group(&self) -> Option<DescribedStreamsGroup> {
        self.shard.describe_streams_group("g").ok()
    }

    /// The epoch of the response, and its tasks as in `3: a0 s1`. A dash stands for unchanged tasks.
    fn told(&mut self, request: StreamsHeartbeat) -> String {
        let beat = self.stream(request).expect("the heartbeat is accepted");
        let name = |task: &Task| format!(" {}{}", if task.role == Role::Active { 'a' } else { 's' }, task.partition);
        let tasks: Option<String> = beat.tasks.map(|tasks| tasks.iter().map(name).collect());
        format!("{}:{}", beat.epoch, tasks.as_deref().unwrap_or(" -"))
    }

    fn statuses(&mut self, request: StreamsHeartbeat) -> Vec<(StatusCode, String)> {
        let beat = self.stream(request).expect("the heartbeat is accepted");
        beat.statuses.into_iter().map(|status| (status.code, status.detail)).collect()
    }

    fn codes(&mut self, request: StreamsHeartbeat) -> Vec<StatusCode> {
        self.statuses(request).into_iter().map(|(code, _)| code).collect()
    }

    fn streams_state(&self) -> StreamsState {
        self.streams_group().expect("it is a streams group").state
    }
}

fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic { name: name.into(), partitions, ..InternalTopic::default() }
}

fn reading(sources: &[&str]) -> Subtopology {
    Subtopology { sources: sources.iter().map(|name| Arc::from(*name)).collect(), ..Subtopology::default() }
}

fn topology(parts: Vec<Subtopology>) -> Topology {
    let parts = parts.into_iter().enumerate().map(|(id, part)| (Arc::from(id.to_string()), part));
    Topology { epoch: 0, subtopologies: parts.collect() }
}

/// A topology that reads `a` into a store with the changelog `log`.
fn counting() -> Topology {
    topology(vec![Subtopology { changelogs: vec![internal("log", 0)], ..reading(&["a"]) }])
}

/// A topology that repartitions `a` into `r`, joins that with `b`, and has a store.
fn joining(partitions: i32) -> Topology {
    let join = Subtopology {
        repartition_sources: vec![internal("r", partitions)],
        changelogs: vec![internal("store", 0)],
        copartitions: vec![Copartition { sources: vec![0], repartition_sources: vec![0] }],
        ..reading(&["b"])
    };
    topology(vec![Subtopology { repartition_sinks: vec!["r".into()], ..reading(&["a"]) }, join])
}

/// A heartbeat without changes.
pub(super) fn beat(member: &str, epoch: i32) -> StreamsHeartbeat {
    StreamsHeartbeat { group: "g".into(), member_id: member.into(), epoch, ..StreamsHeartbeat::default() }
}

/// The first heartbeat of a thread of `process`, with the topology [`counting`].
pub(super) fn join(member: &str, process: &str) -> StreamsHeartbeat {
    StreamsHeartbeat {
        rebalance_timeout: Some(Duration::from_secs(30)),
        topology: Some(counting()),
        owned: Some(BTreeSet::new()),
        process_id: Some(process.into()),
        ..beat(member, 0)
    }
}

fn join_with(member: &str, topology: Topology) -> StreamsHeartbeat {
    StreamsHeartbeat { topology: Some(topology), ..join(member, member) }
}

/// A heartbeat of a member that runs only these active tasks.
fn running(member: &str, epoch: i32, partitions: &[i32]) -> StreamsHeartbeat {
    let task = |partition: &i32| Task { role: Role::Active, subtopology: "0".into(), partition: *partition };
    StreamsHeartbeat { owned: Some(partitions.iter().map(task).collect()), ..beat(member, epoch) }
}

/// The member `x` has been told to give the tasks 2 and 3 up, for which `y` waits.
fn revoking() -> Stage {
    let mut stage = Stage::for_streams(|_| {});
    assert_eq!(stage.told(join("x", "p")), "2: a0 a1 a2 a3");
    assert_eq!(stage.told(join("y", "q")), "3:");
    assert_eq!(stage.told(beat("x", 2)), "2: a0 a1");
    stage
}

#[test]
fn a_task_moves_only_after_its_owner_has_given_it_up() {
    let mut stage = revoking();
    assert_eq!(stage.told(beat("x", 2)), "2: -");
    assert_eq!(stage.told(running("x", 2, &[0, 1, 2])), "2: a0 a1");
    assert_eq!(stage.told(beat("y", 3)), "3: -");
    assert_eq!(stage.streams_state(), StreamsState::Reconciling);
    assert_eq!(stage.told(running("x", 2, &[0, 1])), "3: a0 a1");
    assert_eq!(stage.told(beat("y", 3)), "3: a2 a3");
    assert_eq!(stage.streams_state(), StreamsState::Stable);
    assert_eq!(stage.stream(beat("y", 4)), Err(ErrorCode::FencedMemberEpoch));
    assert_eq!(stage.stream(beat("z", 3)), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn a_thread_waits_until_its_process_has_closed_the_standby_task() {
    let mut stage = Stage::for_streams(|config| config.streams.standbys = 1);
    stage.told(join("w", "p"));
    assert_eq!(stage.told(join("x", "q")), "3: s0 s1");
    assert_eq!(stage.told(running("w", 2, &[0, 1])), "3: a0 a1 s2 s3");
    assert_eq!(stage.told(beat("x", 3)), "3: a2 a3 s0 s1");
    stage.told(join("y", "q"));
    assert_eq!(stage.told(join("z", "q")), "5:");
    assert_eq!(stage.told(running("w", 3, &[0])), "5: a0 s1 s2 s3");
    assert_eq!(stage.told(beat("z", 5)), "5: -");
    assert_eq!(stage.told(running("x", 3, &[2])), "5: a2 s0");
    assert_eq!(stage.told(beat("z", 5)), "5: a1");
}

#[test]
fn a_task_changes_its_role_in_one_response() {
    let mut stage = Stage::for_streams(|config| config.streams.standbys = 1);
    stage.told(join("x", "p"));
    assert_eq!(stage.told(join("y", "q")), "3: s0 s1");
    assert_eq!(stage.told(beat("x", 2)), "2: a0 a1 s2 s3");
    assert_eq!(stage.told(beat("y", 3)), "3: -", "x has not closed its active tasks yet");
    stage.told(running("x", 2, &[0, 1]));
    let before = stage.stream(beat("y", 3)).unwrap().tasks.unwrap();

    stage.told(beat("x", -1));
    assert_eq!(stage.told(beat("y", 3)), "4: a0 a1 a2 a3");
    let has_missed_it = StreamsHeartbeat { owned: Some(before.into_iter().collect()), ..beat("y", 3) };
    assert_eq!(stage.told(has_missed_it), "4: a0 a1 a2 a3");
}

#[test]
fn a_standby_task_runs_until_the_active_one_is_free() {
    let mut stage = Stage::for_streams(|config| config.streams.standbys = 1);
    stage.told(join("x", "p"));
    stage.told(join("y", "q"));
    stage.told(running("x", 2, &[0, 1]));
    assert_eq!(stage.told(beat("y", 3)), "3: a2 a3 s0 s1");

    stage.set_topic("a", 2);
    stage.set_topic("log", 2);
    assert_eq!(stage.told(running("y", 3, &[])), "4: s0 s1", "x still has the active task 1");
    assert_eq!(stage.told(running("x", 3, &[0])), "4: a0 s1");
    assert_eq!(stage.told(beat("y", 4)), "4: a1 s0");
}

#[test]
fn tasks_without_state_have_no_standby() {
    let mut stage = Stage::for_streams(|config| config.streams.standbys = 1);
    stage.told(join_with("x", topology(vec![reading(&["a"])])));
    assert_eq!(stage.told(join_with("y", topology(vec![reading(&["a"])]))), "3:");
}

#[test]
fn an_old_epoch_may_commit_only_for_tasks_that_the_member_has_kept() {
    let mut stage = revoking();
    assert_eq!(stage.commit("x", 2, 3), ErrorCode::None, "a member commits before it gives a task up");
    stage.told(running("x", 2, &[0, 1]));
    stage.told(beat("y", 3));
    stage.restart();
    assert_eq!(stage.commit("x", 2, 0), ErrorCode::None);
    assert_eq!(stage.commit("x", 2, 3), ErrorCode::StaleMemberEpoch);
    assert_eq!(stage.commit("y", 2, 3), ErrorCode::StaleMemberEpoch);
    assert_eq!(stage.commit("y", 4, 3), ErrorCode::StaleMemberEpoch);
    assert_eq!(stage.commit("y", 3, 3), ErrorCode::None);
    assert_eq!(stage.commit("", -1, 0), ErrorCode::UnknownMemberId);
}

#[test]
fn a_transaction_commits_by_the_epochs_of_the_tasks() {
    let mut stage = revoking();
    stage.told(running("x", 2, &[0, 1]));
    let mut stage_offset = |member: &str, partition: i32, knows_group_errors: bool| {
        let request = CommitInTransaction {
            commit: CommitOffsets { instance_id: Some("other".into()), ..commit_of(member, 2, partition) },
            producer: Producer { id: 7, epoch: 0 },
            verified: VerificationToken { leader_epoch: 1, log_end: 0, flow: TransactionFlow::V2 },
            connection: None,
            knows_group_errors,
        };
        let token = stage.send(GroupRequest::CommitInTransaction(request));
        // The reply to an accepted commit waits for its write.
        let reply = stage.replies.remove(&token)?;
        let GroupResponse::Commit(topics) = reply else { panic!("{reply:?}") };
        Some(topics[0].partitions[0].1)
    };
    assert_eq!(stage_offset("x", 3, true), Some(ErrorCode::StaleMemberEpoch));
    assert_eq!(stage_offset("x", 3, false), Some(ErrorCode::IllegalGeneration));
    assert_eq!(stage_offset("z", 0, true), Some(ErrorCode::UnknownMemberId));
    assert_eq!(stage_offset("x", 0, true), None);
}

#[test]
fn a_member_fetches_offsets_only_in_its_current_epoch() {
    let mut stage = revoking();
    let mut refusal = |member: Option<(&str, i32)>| {
        let member = member.map(|(id, epoch)| (Arc::from(id), epoch));
        let request = FetchOffsets { group: "g".into(), topics: None, require_stable: false, member };
        let GroupResponse::Failed(error) = stage.ask(GroupRequest::Fetch(request)) else { return None };
        Some(error)
    };
    assert_eq!(refusal(None), None);
    assert_eq!(refusal(Some(("y", 3))), None);
    assert_eq!(refusal(Some(("y", 2))), Some(ErrorCode::StaleMemberEpoch));
    assert_eq!(refusal(Some(("z", 3))), Some(ErrorCode::UnknownMemberId));
}

#[test]
fn the_offsets_of_a_source_are_deleted_or_expire_only_without_members() {
    let mut stage = Stage::for_streams(|config| {
        config.offsets_retention = Duration::from_secs(10);
        config.offsets_retention_check_interval = Duration::from_secs(1);
    });
    let delete = |stage: &mut Stage| {
        let topics = vec![TopicPartitions { name: "a".into(), partitions: vec![0] }];
        let response = stage.ask(GroupRequest::DeleteOffsets(DeleteOffsets { group: "g".into(), topics }));
        let GroupResponse::DeleteOffsets(topics) = response else { panic!("{response:?}") };
        topics[0].partitions[0].1
    };
    stage.told(join("x", "p"));
    stage.commit("x", 2, 0);
    stage.commit("x", 2, 1);
    stage.pass(20_000);
    assert_eq!(delete(&mut stage), ErrorCode::GroupSubscribedToTopic);
    assert_eq!(stage.shard.offsets(), 2);

    stage.told(beat("x", -1));
    assert_eq!(delete(&mut stage), ErrorCode::None);
    stage.pass(9_000);
    assert_eq!(stage.shard.offsets(), 1, "the retention begins when the last member leaves");
    stage.pass(2_000);
    stage.restart();
    assert!(stage.shard.is_empty());
}

#[test]
fn a_new_coordinator_shows_the_same_group_before_any_heartbeat() {
    let mut stage = Stage::for_streams(|config| config.streams.standbys = 2);
    let endpoint = Some(Endpoint { host: "h".into(), port: 50_000 });
    let tags = Some(BTreeMap::from([("zone".into(), "1".into())]));
    stage.told(StreamsHeartbeat { endpoint, tags, rack: Some("r".into()), ..join("x", "p") });
    let before = stage.streams_group();
    let written = stage.log.len();
    stage.restart();
    assert_eq!(stage.streams_state(), StreamsState::Stable);
    assert_eq!(stage.streams_group(), before);
    assert_eq!(stage.told(beat("x", 2)), "2: -");
    assert_eq!(stage.log.len(), written, "a failover causes no rebalance");
    assert!(!stage.shard.allows_checkpoint());
}

#[test]
fn a_group_changes_its_protocol_only_while_it_is_empty() {
    let mut stage = Stage::for_streams(|_| {});
    let GroupResponse::Join(classic) = stage.ask(GroupRequest::Join(migration::join("", &[]))) else { panic!() };
    assert_eq!(stage.stream(join("x", "p")), Err(ErrorCode::GroupIdNotFound));
    stage.pass(100_000);
    assert_eq!(stage.commit("", -1, 0), ErrorCode::None, "{classic:?} has timed out");

    assert_eq!(stage.told(join("x", "p")), "2: a0 a1 a2 a3");
    let GroupResponse::Join(refused) = stage.ask(GroupRequest::Join(migration::join("", &[]))) else { panic!() };
    assert_eq!(refused.error, ErrorCode::InconsistentGroupProtocol);
    assert_eq!(stage.beat(full("c", 0, &[])), Err(ErrorCode::GroupIdNotFound));
    stage.restart();
    let GroupResponse::List(listed) = stage.ask(GroupRequest::List { states: vec![] }) else { panic!() };
    assert_eq!((listed[0].group_type, &*listed[0].protocol_type), (GroupType::Streams, "streams"));

    stage.told(beat("x", -1));
    let GroupResponse::Join(joined) = stage.ask(GroupRequest::Join(migration::join("", &[]))) else { panic!() };
    assert_eq!(joined.error, ErrorCode::None);
    stage.restart();
    assert_eq!((stage.streams_group(), stage.shard.offsets()), (None, 1));
}

#[test]
fn the_stories_of_streams_notice_broken_rules() {
    assert_noticed(
        "the_stories_of_streams_notice_broken_rules",
        &[
            (Mutation::GiveUnreleasedTask, a_task_moves_only_after_its_owner_has_given_it_up),
            (Mutation::SilenceReleasesPartitions, a_task_moves_only_after_its_owner_has_given_it_up),
            (Mutation::TwoCopiesInProcess, a_thread_waits_until_its_process_has_closed_the_standby_task),
            (Mutation::CommitOnlyInOwnEpoch, an_old_epoch_may_commit_only_for_tasks_that_the_member_has_kept),
            (Mutation::IgnoreTaskEpoch, an_old_epoch_may_commit_only_for_tasks_that_the_member_has_kept),
            (Mutation::CommitByFormerOwner, an_old_epoch_may_commit_only_for_tasks_that_the_member_has_kept),
            (Mutation::ForgetValidation, a_new_coordinator_shows_the_same_group_before_any_heartbeat),
            (Mutation::ConvertGroupWithMembers, a_group_changes_its_protocol_only_while_it_is_empty),
        ],
    );
}

#[test]
fn a_group_becomes_ready_when_its_topics_exist() {
    let mut stage = Stage::for_streams(|_| {});
    let missing = (StatusCode::MissingSourceTopics, "Source topics b are missing.".to_owned());
    assert_eq!(stage.statuses(join_with("x", joining(0))), [missing]);
    assert_eq!(stage.streams_state(), StreamsState::NotReady);

    stage.set_topic("b", 2);
    let result = stage.stream(beat("x", 2)).unwrap();
    assert_eq!(result.statuses[0].detail, "Internal topics are missing: r, store");
    assert_eq!(result.missing_topics, [internal("r", 2), internal("store", 2)], "the join overrides the width of `a`");
    assert_eq!(result.interval, Duration::from_secs(5));

    stage.set_topic("r", 2);
    stage.set_topic("store", 2);
    assert_eq!(stage.told(beat("x", 3)), "4: a0 a1 a2 a3 a0 a1");
    assert_eq!(stage.streams_group().unwrap().topology.subtopologies["1"].changelogs, [internal("store", 2)]);

    stage.set_topic("b", 3);
    let text = "Existing topic r has different number of partitions: expected 3, found 2".to_owned();
    assert_eq!(stage.statuses(beat("x", 4)), [(StatusCode::IncorrectlyPartitionedTopics, text)]);
    assert!(stage.streams_group().unwrap().members[0].assignment.is_empty());
}

#[test]
fn joined_topics_need_equally_many_partitions() {
    let copartitions = vec![Copartition { sources: vec![0, 1], repartition_sources: vec![] }];
    let sources = topology(vec![Subtopology { copartitions, ..reading(&["a", "b"]) }]);
    for (topology, text) in [
        (sources, "Following topics do not have the same number of partitions: [{a=4, b=2}]"),
        (
            joining(6),
            "Number of partitions [6] of repartition topic [r] doesn't match number of partitions [2] of the source \
             topic.",
        ),
    ] {
        let mut stage = Stage::for_streams(|_| {});
        stage.set_topic("b", 2);
        let expected = (StatusCode::IncorrectlyPartitionedTopics, text.to_owned());
        assert_eq!(stage.statuses(join_with("x", topology)), [expected]);
    }
}

#[test]
fn a_join_of_repartition_topics_goes_on_when_their_source_grows() {
    let write = Subtopology { repartition_sinks: vec!["l".into(), "r".into()], ..reading(&["a"]) };
    let read = Subtopology {
        repartition_sources: vec![internal("l", 0), internal("r", 0)],
        copartitions: vec![Copartition { sources: vec![], repartition_sources: vec![0, 1] }],
        ..reading(&[])
    };
    let mut stage = Stage::for_streams(|_| {});
    stage.set_topic("l", 2);
    stage.set_topic("r", 2);
    assert_eq!(stage.told(join_with("x", topology(vec![write, read]))), "2: a0 a1 a2 a3 a0 a1");
}

#[test]
fn counts_are_derived_through_a_cycle_and_against_the_order_of_the_ids() {
    let relay = |from: &str, to: &str, sources: &[&str]| Subtopology {
        repartition_sources: vec![internal(from, 0)],
        repartition_sinks: vec![to.into()],
        ..reading(sources)
    };
    let cycle = topology(vec![relay("ask", "answer", &[]), relay("answer", "ask", &["a"])]);
    let result = Stage::for_streams(|_| {}).stream(join_with("x", cycle)).unwrap();
    assert_eq!(result.missing_topics, [internal("answer", 4), internal("ask", 4)]);
}

#[test]
fn a_refused_join_leaves_nothing_behind() {
    let unfed = Subtopology { repartition_sources: vec![internal("r", 0)], ..reading(&[]) };
    let sized = Subtopology { changelogs: vec![internal("log", 4)], ..reading(&["a"]) };
    let copartitions = vec![Copartition { sources: vec![1], repartition_sources: vec![] }];
    let outside = Subtopology { copartitions, ..reading(&["a"]) };
    let long = "x".repeat(2_000);
    let mut stage = Stage::for_streams(|config| config.max_record_bytes = 1_000);
    for part in [reading(&[]), unfed, sized, outside, reading(&[long.as_str()])] {
        assert_eq!(stage.stream(join_with("x", topology(vec![part]))), Err(ErrorCode::StreamsInvalidTopology));
    }
    for request in [
        StreamsHeartbeat { topology: None, ..join("x", "p") },
        StreamsHeartbeat { owned: None, ..join("x", "p") },
        StreamsHeartbeat { epoch: 1, ..join("x", "p") },
        join("", "p"),
        join(" ", "p"),
        beat("x", -2),
    ] {
        assert_eq!(stage.stream(request), Err(ErrorCode::InvalidRequest));
    }
    assert_eq!(stage.stream(join("x", &long)), Err(ErrorCode::GroupMaxSizeReached));
    assert_eq!(stage.stream(beat("x", 1)), Err(ErrorCode::GroupIdNotFound));
    assert!(stage.log.is_empty() && stage.shard.is_empty());
}

#[test]
fn the_first_topology_stays_until_the_group_is_deleted() {
    let mut stage = Stage::for_streams(|_| {});
    let other = |epoch| Topology { epoch, ..topology(vec![reading(&["a"])]) };
    let delete = || GroupRequest::DeleteGroups(vec!["g".into()]);
    stage.told(join_with("x", Topology { epoch: 1, ..counting() }));
    assert_eq!(stage.ask(delete()), GroupResponse::DeleteGroups(vec![("g".into(), ErrorCode::NonEmptyGroup)]));
    assert_eq!(stage.codes(join_with("y", other(0))), [StatusCode::StaleTopology]);
    stage.pass(45_000);
    assert_eq!(stage.streams_state(), StreamsState::Empty);
    assert_eq!(stage.stream(join_with("z", other(1))), Err(ErrorCode::InvalidRequest));
    assert_eq!(stage.ask(delete()), GroupResponse::DeleteGroups(vec![("g".into(), ErrorCode::None)]));
    stage.restart();
    assert!(stage.shard.is_empty());
    assert_eq!(stage.told(join_with("z", other(1))), "2: a0 a1 a2 a3");
}

#[test]
fn the_first_assignment_waits_for_more_members() {
    let mut stage = Stage::for_streams(|config| {
        config.streams.initial_delay = Duration::from_secs(3);
        config.streams.timing.assignment_interval = Duration::from_secs(1);
    });
    assert_eq!(stage.told(join("x", "p")), "1:");
    stage.pass(2_999);
    assert_eq!(stage.codes(join("y", "q")), [StatusCode::AssignmentDelayed]);
    assert_eq!(stage.streams_state(), StreamsState::Assigning);
    stage.pass(1);
    assert_eq!(stage.told(beat("x", 1)), "3: a0 a2");
    assert_eq!(stage.codes(join("z", "r")), [StatusCode::AssignmentDelayed]);
    stage.pass(1_000);
    assert!(stage.codes(beat("z", 3)).is_empty());
}

#[test]
fn a_member_that_waits_for_tasks_comes_back_sooner_unless_that_is_switched_off() {
    for shortens in [true, false] {
        let mut stage = Stage::for_streams(|config| config.streams.shortens_heartbeats = shortens);
        stage.told(join("x", "p"));
        assert_eq!(stage.stream(join("y", "q")).unwrap().interval < Duration::from_secs(5), shortens);
    }
}

#[test]
fn a_shutdown_reaches_all_members_and_ends_with_the_last_one() {
    let mut stage = revoking();
    stage.told(StreamsHeartbeat { shuts_down: true, ..beat("x", -1) });
    assert_eq!(stage.codes(beat("y", 3)), [StatusCode::ShutdownApplication]);
    stage.told(beat("y", -1));
    assert!(stage.codes(join("x", "p")).is_empty());
}

#[test]
fn members_learn_the_partitions_behind_each_endpoint_when_they_change() {
    let mut stage = Stage::for_streams(|_| {});
    let at =
        |member: &str| StreamsHeartbeat { endpoint: Some(Endpoint { host: "h".into(), port: 1 }), ..join(member, "p") };
    let first = stage.stream(at("x")).unwrap();
    assert_eq!(first.endpoints.unwrap()[0].active, [(Arc::<str>::from("a"), vec![0, 1, 2, 3])]);
    let again = StreamsHeartbeat { endpoint_epoch: first.endpoint_epoch, ..beat("x", 2) };
    assert_eq!(stage.stream(again.clone()).unwrap().endpoints, None);
    stage.told(at("y"));
    let endpoints = stage.stream(again).unwrap().endpoints.unwrap();
    assert_eq!(endpoints.len(), 1, "the threads of a process have one entry");
    assert_eq!(endpoints[0].active, [(Arc::<str>::from("a"), vec![0, 1])]);
}

#[test]
fn a_static_member_keeps_its_tasks_for_its_next_process() {
    let mut stage = Stage::for_streams(|_| {});
    let fixed = |request: StreamsHeartbeat| StreamsHeartbeat { instance_id: Some("i".into()), ..request };
    stage.told(fixed(join("old", "p")));
    assert_eq!(stage.stream(fixed(join("new", "p"))), Err(ErrorCode::UnreleasedInstanceId));
    stage.told(fixed(beat("old", -2)));
    assert_eq!(stage.told(fixed(join("new", "p"))), "2: a0 a1 a2 a3");
    assert_eq!(stage.stream(fixed(beat("old", 2))), Err(ErrorCode::FencedInstanceId));
}

#[test]
fn a_member_that_does_not_give_up_its_tasks_is_removed_even_after_a_failover() {
    let mut stage = revoking();
    stage.restart();
    stage.pass(30_000);
    assert_eq!(stage.stream(beat("x", 2)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(stage.told(beat("y", 3)), "4: a0 a1 a2 a3");
}

#[test]
fn members_join_again_if_the_log_has_lost_the_topology() {
    let mut stage = revoking();
    stage.log.retain(|record| !record.key.starts_with(&23_i16.to_be_bytes()));
    stage.restart();
    assert_eq!(stage.stream(beat("x", 2)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(stage.told(join("x", "p")), "5: a0 a1 a2 a3");
}

#[test]
fn an_undo_fences_the_members_that_read_its_topic() {
    let mut stage = revoking();
    stage.topics.replaced = vec!["a".into()];
    stage.set_topic("a", 4);
    assert_eq!(stage.commit("y", 3, 0), ErrorCode::UnknownMemberId);
    assert_eq!(stage.stream(beat("x", 2)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(stage.stream(join("x", "p")), Err(ErrorCode::CoordinatorLoadInProgress));
}

#[test]
fn topologies_members_and_tasks_need_room() {
    let pools = GroupPools::new(&millrace_pools::Pools::default(), 1 << 20, 0);
    let mut stage = Stage::for_streams(|config| {
        config.pools = pools.clone();
        config.streams.max_size = 1;
    });
    let large = topology(vec![reading(&["a"]); 2_000]);
    assert_eq!(stage.stream(join_with("x", large)), Err(ErrorCode::PolicyViolation));
    stage.told(join("x", "p"));
    assert_eq!(stage.stream(join("y", "q")), Err(ErrorCode::GroupMaxSizeReached));

    stage.set_topic("a", 10_000);
    stage.set_topic("log", 10_000);
    assert_eq!(stage.codes(beat("x", 2)), [StatusCode::AssignmentDelayed]);
    assert_eq!(stage.streams_group().unwrap().members[0].assignment.len(), 4);

    stage.told(beat("x", -1));
    assert!(pools.members.used() == 0 && pools.stored.used() > 0);
    stage.ask(GroupRequest::DeleteGroups(vec!["g".into()]));
    assert_eq!(pools.stored.used(), 0);
}

#[test]
fn the_records_have_the_layouts_of_kafka() {
    let mut stage = Stage::for_streams(|_| {});
    stage.set_topic("a", 1);
    stage.set_topic("log", 1);
    stage.told(join("x", "p"));
    let last = |key: &[u8]| stage.log.iter().rev().find(|record| record.key == key).unwrap().value.clone().unwrap();
    let expected: [(&[u8], &[u8]); 4] = [
        (b"\0\x17\0\x01g", b"\0\0\0\0\0\0\x02\x020\x02\x02a\x01\x02\x04log\0\0\0\0\0\0\x01\0\x01\x01\x01\0\0"),
        (b"\0\x13\0\x01g\0\x01x", b"\0\0\0\0\x01\x01\0\0\x75\x30\0\0\0\0\x02p\xff\x01\0"),
        (b"\0\x15\0\x01g\0\x01x", b"\0\0\x02\x020\x02\0\0\0\0\0\x01\x01\0"),
        (
            b"\0\x16\0\x01g\0\x01x",
            b"\0\0\0\0\0\x02\0\0\0\0\x01\x02\x020\x02\0\0\0\0\x01\0\x05\x02\0\0\0\x02\x01\x01\x01\x01\x01\0",
        ),
    ];
    for (key, value) in expected {
        assert_eq!(last(key), value, "{key:?}");
    }
}
