//! Tests of the group APIs at every version, from the bytes of the request to those of the response, with the real
//! group coordinator logic (`GroupShard`).

mod consumer;
mod errors;
mod find_coordinator;
mod offsets;
mod oldest_commit;
mod repeated;
mod share;
mod streams;
mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Request};
use millrace_coordinator::{GroupConfig, GroupShard, Outcome};
use millrace_metadata::{
    Command, CommandResult, ConfigOperation, ConfigResource, ResourceChange, SetConfigs, TopicIds, plan,
};
use millrace_replica::ConnectionId;

use super::*;
use crate::api::{Event, Outbox, Waiting, api};
use crate::connection_state::{ConnectionState, Origin};
use crate::group::catalog::ImageCatalog;
use crate::testing::{LISTENER, World};

/// A test harness for the group handlers: one connection, and one `GroupShard` per `__consumer_offsets` partition,
/// which answers synchronously.
struct GroupApis {
    world: World,
    connection: ConnectionState,
    out: Outbox,
    shards: BTreeMap<i32, GroupShard>,
    /// The error that all coordinators return, if it is set.
    failure: Option<ErrorCode>,
}

impl GroupApis {
    fn new() -> Self {
        Self::with_config(&[])
    }

    fn with_config(config: &[(&str, &str)]) -> Self {
        Self::in_world(World::with_config(1, config))
    }

    fn in_world(mut world: World) -> Self {
        world.topic("t", 2, &[]);
        let origin = Origin::plaintext(LISTENER.into(), "127.0.0.1".into());
        let connection = ConnectionState::new(ConnectionId(1), origin);
        Self { world, connection, out: Outbox::default(), shards: BTreeMap::new(), failure: None }
    }

    fn with_offsets_topic() -> Self {
        let mut apis = Self::new();
        apis.create_offsets_topic();
        apis
    }

    fn create_offsets_topic(&mut self) {
        self.world.change(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
    }

    /// Replaces the settings of the group `g`.
    fn configure_group(&mut self, pairs: &[(&str, &str)]) {
        let values = pairs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
        let operation = ConfigOperation::Replace(values.collect());
        let resources = vec![ResourceChange { resource: ConfigResource::Group("g".into()), operation }];
        self.world.change(Command::SetConfigs(SetConfigs { resources, validate_only: false }));
    }

    fn context<'a>(
        world: &'a World,
        connection: &'a mut ConnectionState,
        out: &'a mut Outbox,
        version: i16,
    ) -> Context<'a> {
        let shared = &world.shared;
        let directory = &shared.directory;
        let settings = &*shared.settings;
        let now = world.now;
        let checks = crate::api::Checks::default();
        Context { now, directory, settings, connection, api_key: 0, version, client_id: "app", shared, out, checks }
    }

    /// Sends a request and returns its response.
    fn ask<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).expect("the request is encoded");
        let mut frame = self.send(R::KEY, version, body.freeze());
        let response = R::Response::decode(&mut frame, version).expect("the response is decoded");
        assert!(frame.is_empty(), "nothing follows the response");
        response
    }

    /// Passes an encoded request body to the handler of API `key`, and returns the encoded response body.
    fn send(&mut self, key: i16, version: i16, body: Bytes) -> Bytes {
        let api = api(key).expect("it is served");
        assert!((api.min..=api.max).contains(&version));
        let cx = &mut Self::context(&self.world, &mut self.connection, &mut self.out, version);
        match (api.handle)(cx, body).expect("the request is understood") {
            Step::Reply(frame) => frame.to_bytes(),
            Step::Wait(mut waiting) => self.wait(version, &mut *waiting),
            Step::Build(_) | Step::Silent | Step::Close(_) => panic!("a response is due"),
        }
    }

    fn wait(&mut self, version: i16, waiting: &mut dyn Waiting) -> Bytes {
        let mut calls = VecDeque::from(std::mem::take(&mut self.out.calls));
        while let Some((token, call)) = calls.pop_front() {
            let answer = self.answer(token, call);
            let cx = &mut Self::context(&self.world, &mut self.connection, &mut self.out, version);
            match waiting.resume(cx, Event::Answer { token, answer }).expect("the response is encoded") {
                Poll::Pending => calls.extend(self.out.calls.drain(..)),
                Poll::Ready(Step::Reply(frame)) => return frame.to_bytes(),
                Poll::Ready(Step::Wait(mut next)) => return self.wait(version, &mut *next),
                Poll::Ready(_) => panic!("a response is due"),
            }
        }
        panic!("the request still waits")
    }

    fn answer(&mut self, token: u64, call: Call) -> Answer {
        let (partition, request) = match call {
            Call::Group(partition, request) => (partition, request),
            Call::Metadata(Command::EnsureInternalTopic { .. }) if self.failure.is_none() => {
                self.create_offsets_topic();
                let image = self.world.shared.directory.image();
                let topic = image.topic(CONSUMER_OFFSETS).expect("it is created");
                let partitions = topic.partition_count();
                return Answer::Metadata(CommandResult::InternalTopic { id: topic.id, partitions });
            }
            Call::Metadata(command @ (Command::CreateTopics(_) | Command::CreateTopicsInReserve(_)))
                if self.failure.is_none() =>
            {
                let trial = plan(&self.world.shared.directory.image(), &mut TopicIds::new(9), command.clone());
                if trial.entry.is_none() {
                    return Answer::Metadata(trial.result);
                }
                self.world.change(command);
                return Answer::Metadata(CommandResult::CreatedTopics(Vec::new()));
            }
            Call::Metadata(_) => return Answer::Gone(self.failure.expect("set")),
            Call::Routed(_) if self.failure.is_some() => return Answer::Gone(self.failure.expect("set")),
            Call::Partition(..) | Call::Elect { .. } | Call::Transaction(..) | Call::Routed(_) => {
                panic!("no partition is asked")
            }
        };
        if let Some(error) = self.failure {
            return Answer::Group(GroupResponse::Failed(error));
        }
        let mut config = GroupConfig { initial_rebalance_delay: Duration::ZERO, ..GroupConfig::default() };
        config.streams.initial_delay = Duration::ZERO;
        config.streams.timing.assignment_interval = Duration::ZERO;
        let shard = self.shards.entry(partition).or_insert_with(|| GroupShard::new(config, 1));
        shard.set_catalog(Arc::new(ImageCatalog::new(self.world.shared.directory.image())));
        let mut out = Outcome::default();
        shard.handle(self.world.now, token, request, &mut out);
        shard.on_timer(self.world.now, &mut out);
        let reply = out.replies.into_iter().find(|(answered, _)| *answered == token);
        Answer::Group(reply.expect("it is answered at once").1)
    }
}

fn group(id: &str) -> GroupId {
    GroupId(string(id))
}

fn topic(name: &str) -> TopicName {
    TopicName(string(name))
}

fn join(version: i16, member_id: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default().with_name(string("range"));
    let metadata = Bytes::from_static(&[0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 0]);
    JoinGroupRequest::default()
        .with_group_id(group("g"))
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(if version >= 1 { 60_000 } else { -1 })
        .with_member_id(string(member_id))
        .with_protocol_type(string("consumer"))
        .with_protocols(vec![protocol.with_metadata(metadata)])
}

fn commit(version: i16, member_id: &StrBytes, generation: i32, topics: &[(&str, i32)]) -> OffsetCommitRequest {
    let of_topic = |(name, partition): &(&str, i32)| {
        let offset = OffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(42)
            .with_committed_leader_epoch(if version >= 6 { 3 } else { -1 })
            .with_committed_metadata(Some(string("note")));
        OffsetCommitRequestTopic::default().with_name(topic(name)).with_partitions(vec![offset])
    };
    OffsetCommitRequest::default()
        .with_group_id(group("g"))
        .with_member_id(member_id.clone())
        .with_generation_id_or_member_epoch(generation)
        .with_topics(topics.iter().map(of_topic).collect())
}

fn fetch_old(topics: Option<&[&str]>) -> OffsetFetchRequest {
    let of_topic =
        |name: &&str| OffsetFetchRequestTopic::default().with_name(topic(name)).with_partition_indexes(vec![0, 1]);
    OffsetFetchRequest::default()
        .with_group_id(group("g"))
        .with_topics(topics.map(|topics| topics.iter().map(of_topic).collect()))
}

fn fetch_new(groups: &[&str], topics: Option<&[&str]>) -> OffsetFetchRequest {
    let of_topic =
        |name: &&str| OffsetFetchRequestTopics::default().with_name(topic(name)).with_partition_indexes(vec![0, 1]);
    let of_group = |id: &&str| {
        OffsetFetchRequestGroup::default()
            .with_group_id(group(id))
            .with_topics(topics.map(|topics| topics.iter().map(of_topic).collect()))
    };
    OffsetFetchRequest::default().with_groups(groups.iter().map(of_group).collect())
}

/// Joins and syncs as the only member, at these versions; returns the member id.
fn become_member(apis: &mut GroupApis, join_version: i16, sync_version: i16) -> StrBytes {
    let mut joined = apis.ask(join_version, &join(join_version, ""));
    if join_version >= 4 {
        assert_eq!(joined.error_code, ErrorCode::MemberIdRequired.code());
        joined = apis.ask(join_version, &join(join_version, &joined.member_id));
    }
    assert_eq!((joined.error_code, joined.generation_id), (0, 1));
    assert_eq!(joined.protocol_name.as_deref(), Some("range"));
    assert_eq!(joined.protocol_type.as_deref(), (join_version >= 7).then_some("consumer"));
    assert_eq!((&joined.leader, joined.members.len()), (&joined.member_id, 1));
    assert!(joined.member_id.starts_with("app-"));
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(Bytes::from_static(b"all"));
    let expects = |name| (sync_version >= 5).then(|| string(name));
    let sync = SyncGroupRequest::default()
        .with_group_id(group("g"))
        .with_generation_id(1)
        .with_member_id(joined.member_id.clone())
        .with_protocol_type(expects("consumer"))
        .with_protocol_name(expects("range"))
        .with_assignments(vec![assignment]);
    let synced = apis.ask(sync_version, &sync);
    assert_eq!((synced.error_code, &synced.assignment[..]), (0, &b"all"[..]));
    joined.member_id
}

#[test]
fn groups_are_assigned_to_partitions_as_in_java() {
    // "polygenelubricants".hashCode() is Integer.MIN_VALUE, which Kafka's abs turns into 0.
    assert_eq!(coordinator_partition("polygenelubricants", 50), Some(0));
    // "test".hashCode() = 3556498 and "ä".hashCode() = 228.
    assert_eq!(coordinator_partition("test", 50), Some(48));
    assert_eq!(coordinator_partition("ä", 50), Some(28));
    assert_eq!(coordinator_partition("", 50), Some(0));
    // Java hashes UTF-16 code units, so U+1F600 counts as the surrogate pair 0xd83d, 0xde00.
    assert_eq!(coordinator_partition("\u{1f600}", 50), Some((0xd83d * 31 + 0xde00) % 50));
    // "hello world".hashCode() = 1794106052 and "zzzzzz".hashCode() = -685785664, whose absolute value is used.
    assert_eq!(coordinator_partition("hello world", 50), Some(2));
    assert_eq!(coordinator_partition("zzzzzz", 50), Some(14));
    assert_eq!(coordinator_partition("test", 0), None);
}

#[test]
fn a_member_joins_and_leaves_at_every_version() {
    for version in 0..=9 {
        let mut apis = GroupApis::with_offsets_topic();
        let member = become_member(&mut apis, version, version.min(5));
        let heartbeat =
            HeartbeatRequest::default().with_group_id(group("g")).with_generation_id(1).with_member_id(member.clone());
        assert_eq!(apis.ask(version.min(4), &heartbeat).error_code, 0);
        let leave_version = version.min(5);
        let mut leave = LeaveGroupRequest::default().with_group_id(group("g"));
        if leave_version >= 3 {
            let outsider = MemberIdentity::default().with_member_id(string("nobody"));
            leave.members = vec![MemberIdentity::default().with_member_id(member.clone()), outsider];
        } else {
            leave.member_id = member.clone();
        }
        let left = apis.ask(leave_version, &leave);
        assert_eq!(left.error_code, 0);
        let errors: Vec<_> = left.members.iter().map(|member| member.error_code).collect();
        assert_eq!(errors, if leave_version >= 3 { vec![0, ErrorCode::UnknownMemberId.code()] } else { vec![] });
        let again = apis.ask(leave_version, &leave);
        let of_members: Vec<_> = again.members.iter().map(|member| member.error_code).collect();
        let gone = ErrorCode::UnknownMemberId.code();
        assert!(again.error_code == gone || of_members == [gone, gone], "{version}");
        assert_eq!(apis.ask(version.min(4), &heartbeat).error_code, gone);
    }
}

#[test]
fn an_instance_id_is_returned_where_the_version_has_one() {
    for version in 5..=9 {
        let mut apis = GroupApis::with_offsets_topic();
        let request = join(version, "").with_group_instance_id(Some(string("i")));
        let joined = apis.ask(version, &request);
        assert_eq!(joined.error_code, 0);
        assert_eq!(joined.members[0].group_instance_id.as_deref(), Some("i"));
        assert!(joined.member_id.starts_with("i-"));
        let described = apis.ask(5, &DescribeGroupsRequest::default().with_groups(vec![group("g")]));
        assert_eq!(described.groups[0].members[0].group_instance_id.as_deref(), Some("i"));
        let described = apis.ask(3, &DescribeGroupsRequest::default().with_groups(vec![group("g")]));
        assert_eq!(described.groups[0].members[0].group_instance_id, None, "version 3 has no such field");
    }
}

#[test]
fn a_missing_group_is_an_error_from_version_6_on() {
    let mut apis = GroupApis::with_offsets_topic();
    become_member(&mut apis, 9, 5);
    apis.ask(9, &commit(9, &string(""), -1, &[("t", 0)]).with_group_id(group("idle")));
    let groups = ["none", "g", "idle"].map(group).to_vec();
    let described = apis.ask(6, &DescribeGroupsRequest::default().with_groups(groups)).groups;
    let seen = described.iter().map(|group| (ErrorCode::from_code(group.error_code), &*group.group_state));
    let seen: Vec<_> = seen.collect();
    assert_eq!(seen, [(ErrorCode::GroupIdNotFound, "Dead"), (ErrorCode::None, "Stable"), (ErrorCode::None, "Empty")]);
    assert_eq!(described[0].error_message.as_deref(), Some("Group none not found."));
    assert_eq!(described[1].error_message, None);
}

#[test]
fn groups_are_described_listed_and_deleted_at_every_version() {
    for version in 0..=5 {
        let mut apis = GroupApis::with_offsets_topic();
        become_member(&mut apis, 9, 5);
        let groups = ["none", "g", "other"].map(group).to_vec();
        let mut request = DescribeGroupsRequest::default().with_groups(groups);
        request.include_authorized_operations = version >= 3;
        let described = apis.ask(version, &request);
        let seen: Vec<_> = described.groups.iter().map(|g| (&**g.group_id, &*g.group_state, g.members.len())).collect();
        assert_eq!(seen, [("none", "Dead", 0), ("g", "Stable", 1), ("other", "Dead", 0)]);
        let operations = described.groups[1].authorized_operations;
        assert_eq!(operations, if version >= 3 { (1 << 3) | (1 << 6) | (1 << 8) | (3 << 10) } else { i32::MIN });
        let member = &described.groups[1].members[0];
        assert_eq!((&*member.client_id, &*member.client_host), ("app", "/127.0.0.1"));
        assert_eq!(&member.member_assignment[..], b"all");
    }
    for version in 0..=5 {
        let mut apis = GroupApis::with_offsets_topic();
        become_member(&mut apis, 9, 5);
        let mut other = commit(9, &string(""), -1, &[("t", 0)]);
        other.group_id = group("a");
        apis.ask(9, &other);
        let listed = apis.ask(version, &ListGroupsRequest::default());
        let seen: Vec<_> = listed.groups.iter().map(|g| (&**g.group_id, &*g.protocol_type, &*g.group_state)).collect();
        let state = |name| if version >= 4 { name } else { "" };
        assert_eq!(seen, [("a", "", state("Empty")), ("g", "consumer", state("Stable"))], "in the order of the ids");
        if version >= 4 {
            let stable = ListGroupsRequest::default().with_states_filter(vec![string("stable")]);
            assert_eq!(apis.ask(version, &stable).groups.len(), 1);
        }
        if version >= 5 {
            assert!(listed.groups.iter().all(|group| &*group.group_type == "classic"));
            for (kind, count) in [("Classic", 2), ("consumer", 0)] {
                let request = ListGroupsRequest::default().with_types_filter(vec![string(kind)]);
                assert_eq!(apis.ask(version, &request).groups.len(), count);
            }
        }
    }
    for version in 0..=3 {
        let mut apis = GroupApis::with_offsets_topic();
        become_member(&mut apis, 9, 5);
        let mut other = commit(9, &string(""), -1, &[("t", 0)]);
        other.group_id = group("a");
        apis.ask(9, &other);
        let names = ["g", "a", "none", "a"].map(group).to_vec();
        let deleted = apis.ask(version, &DeleteGroupsRequest::default().with_groups_names(names));
        let seen: Vec<_> =
            deleted.results.iter().map(|r| (&**r.group_id, ErrorCode::from_code(r.error_code))).collect();
        let full = ErrorCode::NonEmptyGroup;
        let missing = ErrorCode::GroupIdNotFound;
        assert_eq!(seen, [("a", ErrorCode::None), ("g", full), ("none", missing)]);
    }
}

#[test]
fn a_member_of_version_5_must_send_its_protocol() {
    let mut apis = GroupApis::with_offsets_topic();
    let synced = apis.ask(5, &SyncGroupRequest::default().with_group_id(group("g")));
    assert_eq!(synced.error_code, ErrorCode::InconsistentGroupProtocol.code());
}
