//! Tests of the coordinator on a real replica with a simulated disk.

mod checkpoint;
mod compacted;
mod consumer;
mod deleted_topics;
mod loading;
mod members;
mod moving;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_coordinator::{CommitOffset, CommitOffsets, CommitTopic, FetchOffsets, FetchedOffsets, JoinGroup};
use millrace_coordinator::{GroupRequest, GroupResponse, Heartbeat, JoinProtocol, SyncGroup};
use millrace_metadata::{Command, ConfigOperation, ConfigResource, ResourceChange, SetConfigs};
use millrace_replica::{
    Caller, ConnectionId, Core, PartitionAnswer, PartitionOp, ReplicaEvent, Replication, ReplyTo, log_config,
};
use millrace_storage::CrashKind;
use millrace_types::{ErrorCode, Instant, TopicPartition};

use super::{GroupCoordinator, GroupEffect, GroupEvent};
use crate::call::{Answer, Call};
use crate::mutation::{Mutation, assert_noticed, with_broken};
use crate::testing::World;

/// A failure that the test injects into the next append or probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The append fails, and nothing is in the log.
    Refused(ErrorCode),
    /// The records are in the log, but the coordinator gets a timeout.
    TimedOut,
    /// The probe fails.
    Unconfirmed(ErrorCode),
}

/// A coordinator and the broker around it.
struct Host {
    world: World,
    partition: TopicPartition,
    core: GroupCoordinator,
    responses: BTreeMap<u64, GroupResponse>,
    timer: Instant,
    fault: Option<Fault>,
    /// The tokens of the calls that the test answers with a timeout instead of their real result.
    timed_out: Vec<u64>,
    stopped: bool,
    next: u64,
    /// The numbers of requested appends and deletions.
    appends: usize,
    deletions: usize,
}

impl Host {
    fn new() -> Self {
        let mut world = World::new(1);
        let topic = world.topic("offsets", 1, &[]);
        Self::over(world, TopicPartition::new(topic, 0))
    }

    /// Starts a new coordinator on the replica of `partition` in `world`.
    fn over(world: World, partition: TopicPartition) -> Self {
        let view = world.shared.directory.partition(&partition).expect("the replica is there");
        let core = GroupCoordinator::new(view, &world.shared.settings, 7);
        let mut host = Self {
            world,
            partition,
            core,
            responses: BTreeMap::new(),
            timer: Instant::NEVER,
            fault: None,
            timed_out: Vec::new(),
            stopped: false,
            next: 0,
            appends: 0,
            deletions: 0,
        };
        host.step(GroupEvent::Start);
        host
    }

    fn crash(&self, kind: CrashKind) -> Self {
        Self::over(self.world.crash(kind), self.partition)
    }

    fn step(&mut self, event: GroupEvent) {
        let mut effects = Vec::new();
        self.core.step(self.world.now, event, &mut effects);
        for effect in effects {
            match effect {
                GroupEffect::Answer { to, response } => {
                    assert!(self.responses.insert(to.token, response).is_none(), "one answer each");
                }
                GroupEffect::Call { token, call: Call::Partition(partition, op) } => self.call(token, partition, op),
                GroupEffect::Call { call, .. } => panic!("{call:?} is not for a partition"),
                GroupEffect::Warm { token, job } => {
                    job.run();
                    self.step(GroupEvent::Warmed { token });
                }
                GroupEffect::Timer(at) => self.timer = at,
                GroupEffect::Stopped => self.stopped = true,
            }
        }
        self.settle();
    }

    fn call(&mut self, token: u64, partition: TopicPartition, op: PartitionOp) {
        self.deletions += usize::from(matches!(op, PartitionOp::DeleteRecords { .. }));
        if matches!(op, PartitionOp::Produce { .. }) {
            self.appends += 1;
            match self.fault.take() {
                Some(Fault::Refused(error)) => {
                    let answer = Answer::Partition(PartitionAnswer::Failed(error));
                    return self.step(GroupEvent::Answer { token, answer });
                }
                Some(Fault::TimedOut) => self.timed_out.push(token),
                Some(Fault::Unconfirmed(_)) | None => {}
            }
        } else if let (PartitionOp::Measure, Some(Fault::Unconfirmed(error))) = (&op, self.fault) {
            let answer = Answer::Partition(PartitionAnswer::Failed(error));
            return self.step(GroupEvent::Answer { token, answer });
        }
        self.world.call(partition, token, op);
    }

    /// Delivers answers and due timers until there are none.
    fn settle(&mut self) {
        while let Some((token, answer)) = self.world.answers.pop_first() {
            let answer = if self.timed_out.contains(&token) {
                PartitionAnswer::Failed(ErrorCode::RequestTimedOut)
            } else {
                answer
            };
            self.step(GroupEvent::Answer { token, answer: Answer::Partition(answer) });
        }
        if self.timer <= self.world.now.instant {
            self.timer = Instant::NEVER;
            self.step(GroupEvent::Timer);
        }
    }

    /// Runs one storage job that the test has held back; returns false if there is none.
    fn work(&mut self) -> bool {
        let worked = self.world.work_once();
        self.settle();
        worked
    }

    fn advance(&mut self, ms: u64) {
        self.world.advance(ms);
        self.settle();
    }

    /// Changes the settings of the partition's topic.
    fn configure(&mut self, configs: &[(&str, &str)]) {
        let changes = configs.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
        let resource = ResourceChange {
            resource: ConfigResource::Topic("offsets".to_owned()),
            operation: ConfigOperation::Replace(changes.collect()),
        };
        self.world.change(Command::SetConfigs(SetConfigs { resources: vec![resource], validate_only: false }));
        let image = self.world.shared.directory.image();
        let log = log_config(&image.topic("offsets").expect("the topic").settings, &image);
        let event = ReplicaEvent::Configure { log: Box::new(log), replication: Replication::default() };
        self.world.event(self.partition, event);
    }

    fn ask(&mut self, request: GroupRequest) -> u64 {
        self.next += 1;
        let from = ReplyTo { caller: Caller::Connection(ConnectionId(1)), token: self.next };
        self.step(GroupEvent::Request { from, request });
        self.next
    }

    fn answer(&mut self, request: GroupRequest) -> GroupResponse {
        let token = self.ask(request);
        self.responses.remove(&token).expect("it is answered at once")
    }

    /// The committed offsets by partition.
    fn offsets(&mut self) -> BTreeMap<i32, i64> {
        let GroupResponse::Fetch(FetchedOffsets { topics, .. }) = self.answer(fetch()) else { panic!("a fetch") };
        let offsets = topics.into_iter().flat_map(|topic| topic.partitions);
        offsets.map(|offset| (offset.partition, offset.offset)).collect()
    }

    fn offset(&mut self, partition: i32) -> i64 {
        self.offsets().get(&partition).copied().unwrap_or(-1)
    }
}

fn commit(offsets: &[(i32, i64)], metadata: &str) -> GroupRequest {
    let offset = |(partition, offset): &(i32, i64)| CommitOffset {
        partition: *partition,
        offset: *offset,
        leader_epoch: -1,
        metadata: metadata.into(),
        commit_timestamp: None,
    };
    GroupRequest::Commit(CommitOffsets {
        group: "g".into(),
        member_id: "".into(),
        instance_id: None,
        generation: -1,
        retention: None,
        knows_missing_group: false,
        topics: vec![CommitTopic { name: "t".into(), partitions: offsets.iter().map(offset).collect() }],
    })
}

fn fetch() -> GroupRequest {
    GroupRequest::Fetch(FetchOffsets { member: None, group: "g".into(), topics: None, require_stable: true })
}

fn is_committed(response: &GroupResponse) -> bool {
    let GroupResponse::Commit(topics) = response else { return false };
    topics.iter().flat_map(|topic| &topic.partitions).all(|(_, error)| *error == ErrorCode::None)
}

#[test]
fn commits_and_the_fetches_that_see_them_wait_for_the_flush() {
    let mut host = Host::new();
    host.world.hold = true;
    let committed = host.ask(commit(&[(0, 5)], ""));
    let fetched = host.ask(fetch());
    assert!(host.responses.is_empty(), "neither the commit nor a fetch that sees it is answered before the flush");
    while host.work() {}
    assert!(is_committed(&host.responses[&committed]));
    assert!(matches!(host.responses[&fetched], GroupResponse::Fetch(_)));
}

/// Commits an offset while the flush is held back, then simulates a power loss. Returns false if the commit was
/// acknowledged but did not survive.
fn answered_commits_are_durable() -> bool {
    let mut host = Host::new();
    host.world.hold = true;
    let token = host.ask(commit(&[(0, 5)], "m"));
    let answered = host.responses.contains_key(&token);
    // Crash repeatedly, because the simulated disk keeps different unflushed pages each time.
    !answered || (0..20).all(|_| host.crash(CrashKind::Power).offset(0) == 5)
}

#[test]
fn an_answer_before_its_record_is_committed_is_noticed() {
    assert!(answered_commits_are_durable());
    let durable = with_broken(Some(Mutation::AnswerGroupBeforeCommit), answered_commits_are_durable);
    assert!(!durable, "the broken rule is not noticed");
    println!("noticed AnswerGroupBeforeCommit: an_answer_before_its_record_is_committed_is_noticed");
}

#[test]
fn commits_that_arrive_during_an_append_share_the_next() {
    let mut host = Host::new();
    host.world.hold = true;
    for offset in 0..20 {
        host.ask(commit(&[(0, offset)], ""));
    }
    while host.work() {}
    assert_eq!(host.responses.len(), 20);
    assert_eq!(host.appends, 2, "one append for the first commit, one for all others");
}

fn join() -> GroupRequest {
    GroupRequest::Join(JoinGroup {
        group: "members".into(),
        member_id: "".into(),
        instance_id: None,
        client_id: "app".into(),
        client_host: "/127.0.0.1".into(),
        principal: None,
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(60),
        protocol_type: "consumer".into(),
        protocols: vec![JoinProtocol { name: "range".into(), metadata: bytes::Bytes::new() }],
        requires_known_member_id: false,
        supports_skipping_assignment: true,
    })
}

/// Builds a commit of offset `round` for 100 partitions. Each offset has 4,000 bytes of metadata, so that a checkpoint
/// of them spans several batches.
fn many(round: i64) -> GroupRequest {
    let offsets: Vec<_> = (1..101).map(|partition| (partition, round)).collect();
    commit(&offsets, &"x".repeat(4_000))
}

#[test]
fn a_stop_answers_all_requests_and_waits_for_the_append_in_progress() {
    let mut host = Host::new();
    let joining = host.ask(join());
    host.world.hold = true;
    let committed = host.ask(commit(&[(0, 5)], ""));
    let queued = host.ask(commit(&[(0, 6)], ""));
    host.step(GroupEvent::Stop);
    assert!(!host.stopped, "an append is in progress");
    let gone = GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable);
    assert_eq!(host.responses.get(&joining), Some(&gone));
    assert_eq!(host.responses.get(&queued), Some(&gone), "its record was never appended");
    assert_eq!(host.answer(fetch()), GroupResponse::Failed(ErrorCode::NotCoordinator));
    while host.work() {}
    assert!(is_committed(&host.responses[&committed]));
    assert!(host.stopped);
}

#[test]
fn the_same_history_has_the_same_effects() {
    let run = || {
        let mut host = Host::new();
        let joining = host.ask(join());
        host.advance(3_000);
        host.ask(commit(&[(0, 1)], "m"));
        format!("{:?} {:?} {:?}", host.responses, host.timer, joining)
    };
    assert_eq!(run(), run());
}

#[test]
fn a_slow_disk_causes_rejections() {
    let mut host = Host::new();
    host.world.hold = true;
    let rejected = loop {
        let token = host.ask(many(1));
        if let Some(response) = host.responses.remove(&token) {
            break response;
        }
        assert!(host.core.stats().queued_bytes < 80 << 20, "the queue has a bound");
    };
    assert_eq!(rejected, GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable));
    while host.work() {}
    assert!(host.responses.values().all(is_committed), "accepted requests are answered");
    assert_eq!(host.core.stats().waiting_requests, 0);
    host.world.hold = false;
    assert!(is_committed(&host.answer(many(2))));
}

#[test]
fn a_deposed_coordinator_tells_no_offsets() {
    let story = || {
        let mut host = Host::new();
        host.core.may_probe = true;
        assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
        assert_eq!(host.offset(0), 5);
        host.fault = Some(Fault::Unconfirmed(ErrorCode::NotLeaderOrFollower));
        assert_eq!(host.answer(fetch()), GroupResponse::Failed(ErrorCode::NotCoordinator));
    };
    story();
    assert_noticed("a_deposed_coordinator_tells_no_offsets", &[(Mutation::FetchFromDeposedCoordinator, story)]);
}

#[test]
fn a_sole_replica_tells_offsets_after_its_log_has_failed() {
    let mut host = Host::new();
    host.core.may_probe = true;
    assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
    host.fault = Some(Fault::Unconfirmed(ErrorCode::KafkaStorageError));
    assert_eq!(host.offset(0), 5);
}

#[test]
fn retention_gets_its_answer_while_every_write_fails() {
    use millrace_coordinator::{BacklogQuery, ShareRequest};
    let mut host = Host::new();
    host.core.may_probe = true;
    // The third write waits for the next load.
    for offset in 0..3 {
        host.fault = Some(Fault::Refused(ErrorCode::KafkaStorageError));
        host.ask(commit(&[(0, offset)], ""));
    }
    let epochs = Vec::new();
    let nonces = Vec::new();
    let query = BacklogQuery { partition: host.partition, leader_epoch: 1, process: 1, epochs, nonces, unread: [0; 3] };
    let token = host.ask(GroupRequest::Share(ShareRequest::Backlog("q".into(), Box::new(query))));
    host.advance(100);
    assert!(matches!(host.responses.get(&token), Some(GroupResponse::Share(_))));
}
