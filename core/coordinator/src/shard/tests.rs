//! Random sequences of requests, delays, restarts and checkpoints. The invariants are checked after each step.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::outcome::Record;
use crate::request::*;
use crate::response::GroupResponse;

/// One step of a random test sequence: the kind of action, the group, and two numbers that select the details. Each
/// number is taken modulo the number of choices.
type Step = (u8, u8, u8, u16);

/// The shard under test, with its log and the state that its clients keep.
struct Stage {
    shard: GroupShard,
    config: GroupConfig,
    now: Now,
    log: Vec<Record>,
    /// The member ids that clients have received, with their groups.
    known: Vec<(Arc<str>, Arc<str>)>,
    waiting: BTreeSet<u64>,
    next_token: u64,
    /// The checkpoint in progress: the position in the log where it began, and its cursor.
    checkpoint: Option<(usize, CheckpointCursor)>,
    starts: u64,
}

fn config() -> GroupConfig {
    GroupConfig {
        initial_rebalance_delay: Duration::from_millis(100),
        offsets_retention: Duration::from_secs(60),
        offsets_retention_check_interval: Duration::from_secs(10),
        max_group_size: 3,
        pools: crate::GroupPools::new(&millrace_pools::Pools::default(), 33_600, 0),
        ..GroupConfig::default()
    }
}

fn whole(shard: &GroupShard) -> Vec<Record> {
    let mut records = Vec::new();
    assert_eq!(shard.checkpoint(&CheckpointCursor::default(), usize::MAX, &mut records), None);
    records
}

fn replayed(config: &GroupConfig, log: &[Record]) -> GroupShard {
    let mut shard = GroupShard::new(config.clone(), 99);
    for record in log {
        shard.replay(&record.key, record.value.as_deref()).unwrap();
    }
    shard
}

impl Stage {
    fn new() -> Self {
        let config = config();
        let mut stage = Self {
            shard: GroupShard::new(config.clone(), 1),
            config,
            now: Now { instant: Instant::from_micros(1), wall: 1_000_000 },
            log: Vec::new(),
            known: Vec::new(),
            waiting: BTreeSet::new(),
            next_token: 0,
            checkpoint: None,
            starts: 1,
        };
        stage.shard.loaded(stage.now, &mut Outcome::default());
        stage
    }

    fn step(&mut self, step: Step) {
        let (kind, client, which, number) = step;
        let group: Arc<str> = ["a", "b", "c", "d"][usize::from(client) % 4].into();
        let ids: Vec<_> = self.known.iter().filter(|(known, _)| *known == group).map(|(_, id)| id.clone()).collect();
        let member_id = match ids.len() {
            0 => "".into(),
            len if which % 5 > 0 => ids[usize::from(which) % len].clone(),
            _ => "".into(),
        };
        let instance_id = (which % 7 == 0).then(|| Arc::from(["i", "j"][usize::from(which) % 2]));
        let generation = self.shard.groups.get(&group).map_or(1, |group| match group.describe() {
            _ if number.is_multiple_of(9) => i32::from(number),
            _ => self.generation(group),
        });
        match kind % 12 {
            0..=2 => self.join(group, member_id, instance_id, number),
            3 | 4 => {
                let assignments = ids.iter().map(|id| (id.clone(), Bytes::from(number.to_string()))).collect();
                let protocol_type = None;
                let protocol = None;
                let sync =
                    SyncGroup { group, member_id, instance_id, generation, protocol_type, protocol, assignments };
                self.request(GroupRequest::Sync(sync));
            }
            5 => self.request(GroupRequest::Heartbeat(Heartbeat { group, member_id, instance_id, generation })),
            6 => {
                let members = vec![LeavingMember { member_id, instance_id }];
                self.request(GroupRequest::Leave(LeaveGroup { group, members }));
            }
            7 => self.commit(group, member_id, generation, which, number),
            8 => {
                let topics = vec![TopicPartitions { name: topic(which), partitions: vec![0, 1] }];
                self.request(GroupRequest::DeleteOffsets(DeleteOffsets { group, topics }));
            }
            9 if which % 4 == 0 => self.request(GroupRequest::DeleteGroups(vec![group])),
            9 if which % 4 == 1 => self.restart(),
            9 if which % 4 == 2 => {
                let mut outcome = Outcome::default();
                self.shard.forget_topics(self.now, &BTreeSet::from([topic(which)]), &mut outcome);
                self.take(outcome);
            }
            9 | 10 => self.pass(u64::from(number) * 5),
            _ => self.checkpoint(usize::from(which)),
        }
        self.check();
    }

    fn generation(&self, group: &Group) -> i32 {
        let record = group.metadata_record().and_then(|record| record.value);
        let written = record.map_or(0, |value| crate::record::GroupValue::decode(&value).unwrap().generation);
        // A new generation is written to the log only with its assignments. So in `CompletingRebalance` the group is
        // one generation ahead of its record.
        written + i32::from(group.state() == GroupState::CompletingRebalance)
    }

    fn join(&mut self, group: Arc<str>, member_id: Arc<str>, instance_id: Option<Arc<str>>, number: u16) {
        let offers = [&["range"][..], &["range", "sticky"], &["sticky", "range"], &["sticky"]];
        let offered = offers[usize::from(number) % offers.len()];
        let metadata = Bytes::from_static(&[0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 0]);
        self.request(GroupRequest::Join(JoinGroup {
            group,
            member_id,
            instance_id,
            client_id: "app".into(),
            client_host: "/h".into(),
            principal: None,
            session_timeout: Duration::from_secs(10 + u64::from(number % 30)),
            rebalance_timeout: Duration::from_secs(u64::from(number % 40)),
            protocol_type: "consumer".into(),
            protocols: offered
                .iter()
                .map(|name| JoinProtocol { name: (*name).into(), metadata: metadata.clone() })
                .collect(),
            requires_known_member_id: number.is_multiple_of(3),
            supports_skipping_assignment: number.is_multiple_of(2),
        }));
    }

    fn commit(&mut self, group: Arc<str>, member_id: Arc<str>, generation: i32, which: u8, number: u16) {
        let generation = if member_id.is_empty() { -1 } else { generation };
        let partition = i32::from(number % 3);
        let commit_timestamp = number.is_multiple_of(5).then_some(self.now.wall - 1_000);
        let offset = i64::from(number);
        let metadata = "m".into();
        let offset = CommitOffset { partition, offset, leader_epoch: 1, metadata, commit_timestamp };
        self.request(GroupRequest::Commit(CommitOffsets {
            group,
            member_id,
            instance_id: None,
            generation,
            retention: number.is_multiple_of(4).then(|| Duration::from_secs(20)),
            knows_missing_group: false,
            topics: vec![CommitTopic { name: topic(which), partitions: vec![offset] }],
        }));
    }

    fn request(&mut self, request: GroupRequest) {
        let token = self.next_token;
        self.next_token += 1;
        self.waiting.insert(token);
        let group = match &request {
            GroupRequest::Join(join) => Some(join.group.clone()),
            _ => None,
        };
        let mut out = Outcome::default();
        self.shard.handle(self.now, token, request, &mut out);
        for (_, response) in &out.replies {
            if let (GroupResponse::Join(joined), Some(group)) = (response, &group)
                && !joined.member_id.is_empty()
            {
                self.known.push((group.clone(), joined.member_id.clone()));
            }
        }
        self.take(out);
    }

    fn take(&mut self, out: Outcome) {
        self.log.extend(out.records);
        for (token, _) in out.replies {
            assert!(self.waiting.remove(&token), "request {token} is answered twice");
        }
    }

    fn pass(&mut self, millis: u64) {
        let until = self.now.instant.after(Duration::from_millis(millis));
        while self.shard.next_deadline() <= until {
            let at = self.shard.next_deadline().max(self.now.instant);
            self.clock(at);
            let mut out = Outcome::default();
            self.shard.on_timer(self.now, &mut out);
            self.take(out);
        }
        self.clock(until);
    }

    fn clock(&mut self, to: Instant) {
        let passed = to.since(self.now.instant).as_millis();
        self.now = Now { instant: to, wall: self.now.wall + i64::try_from(passed).unwrap() };
    }

    /// Simulates a restart: rebuilds the shard from the log and drops all waiting requests.
    fn restart(&mut self) {
        self.starts += 1;
        let before = whole(&self.shard);
        self.shard = replayed(&self.config, &self.log);
        assert_eq!(whole(&self.shard), before, "the log determines the state");
        self.shard.ids = MemberIds::new(self.starts);
        self.waiting.clear();
        self.checkpoint = None;
        let mut out = Outcome::default();
        self.shard.loaded(self.now, &mut out);
        self.take(out);
    }

    /// Writes the next piece of a checkpoint. After the last piece, deletes the records that precede the checkpoint.
    fn checkpoint(&mut self, bytes: usize) {
        let (start, cursor) = self.checkpoint.take().unwrap_or_else(|| (self.log.len(), CheckpointCursor::default()));
        match self.shard.checkpoint(&cursor, bytes, &mut self.log) {
            Some(next) => self.checkpoint = Some((start, next)),
            None => drop(self.log.drain(..start)),
        }
    }

    fn check(&self) {
        let mut sum = Usage::default();
        for group in self.shard.groups.values() {
            group.assert_invariants();
            assert!(!group.is_unused(), "a group without state is removed");
            sum.change(Usage::default(), group.usage());
        }
        assert_eq!(self.shard.usage, sum);
        let pools = &self.config.pools;
        assert!(pools.stored.used() <= pools.stored.size() * 5 / 4, "only running groups exceed the limit");
        assert_eq!((pools.stored.used() == 0, pools.members.used() == 0), (self.shard.is_empty(), sum.members == 0));
        let timers = self.shard.members() + 2 * self.shard.len() + 1;
        assert!(self.shard.timers.len() <= timers, "a removed member or group has no timer: {:?}", self.shard.timers);
        let waiting: usize = self.shard.groups.values().map(Group::waiting_requests).sum();
        assert_eq!(self.waiting.len(), waiting, "every request is answered or waits in its group");
        let state = whole(&self.shard);
        assert_eq!(whole(&replayed(&self.config, &self.log)), state, "the log determines the state");
        let bytes: usize = state.iter().map(|record| record.size() + 16).sum();
        assert_eq!(self.shard.live_bytes(), bytes, "live_bytes is the size of the records");
    }
}

fn topic(which: u8) -> Arc<str> {
    ["t", "u", "v"][usize::from(which) % 3].into()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn invariants_hold_in_every_sequence(steps in proptest::collection::vec(any::<Step>(), 1..120)) {
        let mut stage = Stage::new();
        for step in steps {
            stage.step(step);
        }
    }

    #[test]
    fn arbitrary_records_are_replayed_or_refused(
        keys in proptest::collection::vec((0_u8..4, proptest::collection::vec(any::<u8>(), 0..12), 0_u8..5,
            proptest::collection::vec(any::<u8>(), 0..60)), 0..20)
    ) {
        let mut shard = GroupShard::new(config(), 1);
        for (kind, key, version, value) in keys {
            let key: Vec<_> = [0, kind].into_iter().chain([0, 1, b'g']).chain(key).collect();
            let value: Vec<_> = [0, version].into_iter().chain(value).collect();
            let _ = shard.replay(&key, Some(&value));
            shard.groups.values().for_each(Group::assert_invariants);
        }
        let mut out = Outcome::default();
        shard.loaded(Now::default(), &mut out);
        shard.on_timer(Now { instant: Instant::from_micros(u64::MAX - 1), wall: i64::MAX }, &mut out);
        shard.groups.values().for_each(Group::assert_invariants);
    }
}

/// A client keeps requesting member ids (KIP-394) but never joins. It must not use up its owner's room: a member of
/// another group can still join.
#[test]
fn unused_member_ids_cannot_fill_a_shard() {
    let mut stage = Stage::new();
    // With a multiple of three as its last argument, `join` asks for a member id (KIP-394) and does not join.
    for number in 0..20 {
        stage.join("hog".into(), "".into(), None, 3 * number);
        stage.check();
    }
    stage.join("hog-orders".into(), "".into(), None, 1);
    stage.check();
    assert_eq!(stage.shard.groups["hog-orders"].state(), GroupState::PreparingRebalance);
}

#[test]
fn abandoned_groups_leave_room_for_other_owners_also_after_a_restart() {
    let mut stage = Stage::new();
    let pool = stage.config.pools.stored.sized(200_000);
    for round in 0..3 {
        for number in 0..200 {
            stage.commit(format!("red-{round}-{number}").into(), "".into(), -1, 0, 1);
        }
        assert!(pool.usage().is_full && pool.used() <= pool.size());
        let blue: Arc<str> = format!("blue-{round}").into();
        stage.commit(blue.clone(), "".into(), -1, 0, 1);
        assert!(stage.shard.groups.contains_key(&blue));
        let used = pool.used();
        stage.restart();
        assert_eq!(pool.used(), used);
    }
    stage.join("red-0-0".into(), "".into(), None, 1);
    assert_eq!(stage.shard.members(), 1, "an existing group takes members");
}

#[test]
fn random_names_of_one_client_leave_room_for_those_of_another() {
    let mut stage = Stage::new();
    stage.config.pools.stored.sized(200_000);
    let creates = |stage: &mut Stage, address: &str, number: u32| {
        let group: Arc<str> = format!("{number:08x}-1b").into();
        let offset =
            CommitOffset { partition: 0, offset: 0, leader_epoch: 1, metadata: "".into(), commit_timestamp: None };
        let request = Box::new(GroupRequest::Commit(CommitOffsets {
            group: group.clone(),
            member_id: "".into(),
            instance_id: None,
            generation: -1,
            retention: None,
            knows_missing_group: false,
            topics: vec![CommitTopic { name: topic(0), partitions: vec![offset] }],
        }));
        let client = millrace_pools::Owner::Address(address.into());
        stage.request(GroupRequest::OfClient { client, group: group.clone(), request });
        stage.shard.groups.contains_key(&group)
    };
    for round in 0..10 {
        assert!((0..200).any(|number| !creates(&mut stage, "red", number)));
        assert!(stage.config.pools.is_crowded() && creates(&mut stage, "blue", 1_000 + round));
        stage.restart();
    }
}

#[test]
fn a_group_with_offsets_takes_members_in_an_overfull_pool() {
    let mut stage = Stage::new();
    stage.commit("old".into(), "".into(), -1, 0, 1);
    let pool = stage.config.pools.members.clone();
    let _loaded = ["x", "y"].map(|name| pool.account(&millrace_pools::Owner::of_name(name)).charge(10_000));
    stage.restart();
    for (group, members) in [("new", 0), ("old", 1)] {
        stage.join(group.into(), "".into(), None, 1);
        assert_eq!(stage.shard.members(), members);
    }
}

/// A corrupt record can list a member twice, or two members with the same instance id. Replay must not count such
/// duplicates twice.
#[test]
fn a_contradictory_record_gives_a_consistent_group() {
    use crate::record::{GroupValue, MemberValue, group_key};
    let member = |id: &str| MemberValue {
        member_id: id.into(),
        instance_id: Some("i".into()),
        client_id: "c".into(),
        client_host: "h".into(),
        rebalance_timeout_ms: -1,
        session_timeout_ms: -1,
        subscription: Bytes::new(),
        assignment: Bytes::new(),
    };
    let value = GroupValue {
        protocol_type: "consumer".into(),
        generation: i32::MAX,
        protocol: Some("range".into()),
        leader: Some("nobody".into()),
        state_timestamp: -1,
        members: vec![member("a"), member("a"), member("b")],
    };
    let mut shard = GroupShard::new(config(), 1);
    shard.replay(&group_key("g"), Some(&value.encode())).unwrap();
    shard.groups.values().for_each(Group::assert_invariants);
    let mut out = Outcome::default();
    shard.loaded(Now::default(), &mut out);
    shard.on_timer(Now { instant: Instant::from_micros(1_000_000_000), wall: 0 }, &mut out);
    assert_eq!(shard.members(), 0, "the sessions have expired");
    assert!(shard.is_empty(), "a group without members and offsets is deleted by the next search");
    assert_eq!(out.records.last().map(|record| &record.value), Some(&None));
}
