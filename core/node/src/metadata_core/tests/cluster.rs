//! Tests with three stores that can reach each other: a change decided on one applies to all.

mod hole_23_same_name;
mod moving;

use std::collections::{BTreeMap, VecDeque};

use millrace_metadata::Proposer;
use millrace_metadata::log::Member;
use millrace_raft::{ReplicaKey, Voter, VoterRole};

use super::*;
use crate::metadata_core::SPREAD_WAIT;

struct Node {
    process: Proposer,
    core: MetadataCore,
    journal: Vec<Bytes>,
    replicas: BTreeMap<TopicPartition, Vec<Voter>>,
    witnesses: BTreeMap<TopicPartition, Vec<Voter>>,
    answers: Vec<(u64, CommandResult)>,
    timer: Instant,
    published: usize,
    /// The start numbers from `Registered` effects.
    registered: Vec<u64>,
    retargeted: Vec<TopicPartition>,
    /// The `RetireReplica` effects so far: `true` tells the replica to retire, `false` cancels that.
    retiring: Vec<(TopicPartition, bool)>,
    /// How many times a request to retire was repeated.
    reminded: usize,
    /// Topics whose committed offsets this broker's coordinators had to delete.
    forgotten: Vec<String>,
}

/// Brokers 1 to 3. The test controls time and messages.
struct Cluster {
    nodes: BTreeMap<i32, Node>,
    mailbox: VecDeque<(i32, MetadataEvent)>,
    /// Brokers whose messages are lost, in both directions.
    silent: BTreeSet<i32>,
    /// Input for the next broker that the test starts: the replicas and witnesses that it finds on disk although its
    /// metadata does not assign them to it.
    left: Vec<(TopicPartition, millrace_replica::ReplicaKind)>,
    /// Partitions that are on a disk without a running replica, until they are deleted.
    stored: Vec<TopicPartition>,
    /// The broker that hosts only witnesses, if there is one.
    witness: Option<i32>,
    /// The feature level with which the brokers register.
    level: u16,
    now: Now,
    token: u64,
}

fn directory(id: i32) -> DirectoryId {
    DirectoryId::from_u128(u128::try_from(id).unwrap() + 100)
}

fn core(process: Proposer, role: BrokerRole, level: u16, journal: &[Bytes]) -> MetadataCore {
    let id = process.broker.0;
    let incarnation = process.incarnation;
    let member = Member { host: "h".to_owned(), port: 1 };
    let mut options = options(u128::try_from(id).unwrap() << 64 | u128::from(incarnation), incarnation);
    options.broker.id = BrokerId(id);
    options.broker.directory = process.directory;
    options.broker.role = role;
    options.broker.feature_level = level;
    options.members = Members::new((1..=3).map(|id| (BrokerId(id), member.clone())).collect());
    MetadataCore::new(options, journal).unwrap()
}

impl Cluster {
    /// Starts three brokers that can reach each other, but have not created the cluster yet. `witness` is the broker
    /// that stores no records, if any.
    fn new(witness: Option<i32>) -> Self {
        Self::of_level(witness, 0)
    }

    fn of_level(witness: Option<i32>, level: u16) -> Self {
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            mailbox: VecDeque::new(),
            silent: BTreeSet::new(),
            left: Vec::new(),
            stored: Vec::new(),
            witness,
            level,
            now: Now::default(),
            token: 0,
        };
        for id in 1..=3 {
            cluster.start(id, 1, Vec::new());
        }
        cluster
    }

    fn founded() -> Self {
        Self::founded_with(None)
    }

    fn founded_with(witness: Option<i32>) -> Self {
        let mut cluster = Self::new(witness);
        cluster.pass(2_000);
        assert_eq!(cluster.nodes[&3].core.image().brokers().len(), 3);
        cluster
    }

    fn start(&mut self, id: i32, incarnation: u64, journal: Vec<Bytes>) {
        self.start_in(directory(id), id, incarnation, journal);
    }

    fn start_in(&mut self, directory: DirectoryId, id: i32, incarnation: u64, journal: Vec<Bytes>) {
        let role = if self.witness == Some(id) { BrokerRole::Witness } else { BrokerRole::Data };
        let process = Proposer { broker: BrokerId(id), directory, incarnation };
        let node = Node {
            process,
            core: core(process, role, self.level, &journal).with_left_behind(std::mem::take(&mut self.left)),
            journal,
            replicas: BTreeMap::new(),
            witnesses: BTreeMap::new(),
            answers: Vec::new(),
            timer: Instant::NEVER,
            published: 0,
            registered: Vec::new(),
            retargeted: Vec::new(),
            retiring: Vec::new(),
            reminded: 0,
            forgotten: Vec::new(),
        };
        self.nodes.insert(id, node);
        self.step(id, MetadataEvent::Start);
        let others: Vec<i32> = self.nodes.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            let there = self.nodes[&other].process;
            self.step(id, MetadataEvent::BrokerUp(there));
            self.step(other, MetadataEvent::BrokerUp(process));
        }
    }

    fn step(&mut self, id: i32, event: MetadataEvent) {
        let mut out = Vec::new();
        let node = self.nodes.get_mut(&id).unwrap();
        node.core.step(self.now, event, &mut out);
        for effect in out {
            match effect {
                MetadataEffect::Persist { token, records, snapshot } => {
                    node.journal.extend(records);
                    if let Some(snapshot) = snapshot {
                        node.journal = snapshot;
                    }
                    self.mailbox.push_back((id, MetadataEvent::Persisted { token, result: Ok(()) }));
                }
                MetadataEffect::Replace { token, snapshot } => {
                    node.journal = snapshot;
                    self.mailbox.push_back((id, MetadataEvent::Persisted { token, result: Ok(()) }));
                }
                MetadataEffect::SendPeer { to, bytes } => {
                    if !self.silent.contains(&id) && !self.silent.contains(&to.0) {
                        let from = node.process;
                        self.mailbox.push_back((to.0, MetadataEvent::PeerMessage { from, bytes }));
                    }
                }
                MetadataEffect::Registered { start } => node.registered.push(start),
                MetadataEffect::Expect(_) => {}
                MetadataEffect::Publish(_) => node.published += 1,
                MetadataEffect::CreateReplica { partition, voters, .. } => {
                    assert!(node.replicas.insert(partition, voters).is_none(), "created twice");
                }
                MetadataEffect::DeleteReplica { partition } => {
                    let gone = node.replicas.remove(&partition).or_else(|| node.witnesses.remove(&partition));
                    let is_stored = self.stored.pop_if(|stored| *stored == partition).is_some();
                    assert!(gone.is_some() || is_stored, "deleted a replica that does not exist");
                }
                MetadataEffect::CreateWitness { partition, voters } => {
                    assert!(node.witnesses.insert(partition, voters).is_none(), "created twice");
                }
                MetadataEffect::RetargetReplica { partition } => node.retargeted.push(partition),
                MetadataEffect::RetireReplica { partition, retire: true }
                    if node.retiring.last() == Some(&(partition, true)) =>
                {
                    node.reminded += 1;
                }
                MetadataEffect::RetireReplica { partition, retire } => node.retiring.push((partition, retire)),
                MetadataEffect::ForgetTopics(topics) => {
                    node.forgotten.extend(topics.iter().map(|name| name.to_string()));
                }
                MetadataEffect::ConfigureReplica { .. } | MetadataEffect::KeepReplica { .. } => {}
                MetadataEffect::Answer { to, result } => node.answers.push((to.token, result)),
                MetadataEffect::Timer(at) => node.timer = at,
            }
        }
    }

    fn settle(&mut self) {
        while let Some((id, event)) = self.mailbox.pop_front() {
            self.step(id, event);
        }
    }

    /// Advances the time by `millis` milliseconds, and fires every timer that is due.
    fn pass(&mut self, millis: u64) {
        let end = self.now.instant.after(std::time::Duration::from_millis(millis));
        self.settle();
        while let Some((id, at)) = self.nodes.iter().map(|(id, node)| (*id, node.timer)).min_by_key(|(_, at)| *at)
            && at <= end
        {
            self.now.instant = self.now.instant.max(at);
            self.nodes.get_mut(&id).unwrap().timer = Instant::NEVER;
            self.step(id, MetadataEvent::Timer);
            self.settle();
        }
        self.now.instant = end;
    }

    fn send(&mut self, id: i32, command: Command) -> u64 {
        self.token += 1;
        let from = ReplyTo { caller: Caller::Metadata, token: self.token };
        self.step(id, MetadataEvent::Command { from, command });
        self.token
    }

    fn create(&mut self, id: i32, topic: NewTopic) -> u64 {
        self.send(id, Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false }))
    }

    fn lead(&mut self) {
        for id in 1..=3 {
            let led: Vec<TopicPartition> = self.nodes[&id].replicas.keys().copied().collect();
            for partition in led {
                self.step(id, MetadataEvent::ReplicaLed { partition });
            }
        }
    }

    fn answer(&self, id: i32, token: u64) -> Option<&CommandResult> {
        self.nodes[&id].answers.iter().find(|(answered, _)| *answered == token).map(|(_, result)| result)
    }
}

fn voter(id: i32, role: VoterRole) -> Voter {
    Voter { key: ReplicaKey { broker: BrokerId(id), directory: directory(id) }, role }
}

fn topic(name: &str, partitions: i32, replication_factor: i16) -> NewTopic {
    NewTopic { partitions, replication_factor, ..NewTopic::with_defaults(name) }
}

#[test]
fn a_topic_created_on_one_broker_is_known_on_all() {
    let mut cluster = Cluster::founded();
    let token = cluster.create(2, topic("t", 3, 2));
    cluster.pass(100);
    assert!(cluster.answer(2, token).is_none(), "no partition has a leader");
    cluster.lead();
    assert!(is_ok(cluster.answer(2, token)));
    let mut held = 0;
    for (id, node) in &cluster.nodes {
        let image = node.core.image();
        let known = image.topic("t").expect("every broker knows it");
        for partition in known.partitions_on(BrokerId(*id)) {
            let assigned = &known.assignment(partition.partition).unwrap().replicas;
            let voters: Vec<Voter> = assigned.iter().map(|id| voter(id.0, VoterRole::Data)).collect();
            assert_eq!(node.replicas.get(&partition), Some(&voters));
            held += 1;
        }
        assert_eq!(node.replicas.len(), known.partitions_on(BrokerId(*id)).count(), "and nothing else");
    }
    assert_eq!(held, 6);
}

#[test]
fn a_witness_is_hosted_where_it_is_placed_until_its_topic_is_deleted() {
    let mut cluster = Cluster::founded_with(Some(3));
    let token = cluster.create(3, topic("t", 2, 2));
    cluster.pass(100);
    assert!(is_ok(cluster.answer(3, token)), "a witness waits for no leader of its own");
    let is_whole = |voters: &Vec<Voter>| {
        let (first, last) = voters.split_at(2);
        let data: BTreeSet<Voter> = first.iter().copied().collect();
        data == [1, 2].map(|id| voter(id, VoterRole::Data)).into() && last == [voter(3, VoterRole::Witness)]
    };
    let hosted = |cluster: &Cluster| {
        let both = |node: &Node| [node.replicas.clone(), node.witnesses.clone()];
        let all: Vec<_> = cluster.nodes.values().flat_map(both).collect();
        assert!(all.iter().flat_map(BTreeMap::values).all(is_whole), "{all:?}");
        all.iter().map(BTreeMap::len).collect::<Vec<_>>()
    };
    assert_eq!(hosted(&cluster), [2, 0, 2, 0, 0, 2]);
    let journal = cluster.nodes[&3].journal.clone();
    cluster.start(3, 2, journal);
    cluster.pass(1_000);
    assert_eq!(hosted(&cluster), [2, 0, 2, 0, 0, 2]);
    assert_eq!(cluster.nodes[&1].core.image().broker(BrokerId(3)).map(Broker::holds_data), Some(false));
    let topics = vec![TopicRef::Name("t".to_owned())];
    cluster.send(1, Command::DeleteTopics(DeleteTopics { topics }));
    cluster.pass(1_500);
    assert_eq!(hosted(&cluster), [0; 6]);
}

#[test]
fn every_broker_deletes_the_offsets_of_a_deleted_topic_before_the_answer() {
    let mut cluster = Cluster::founded();
    cluster.create(1, topic("t", 1, 2));
    cluster.pass(3_000);
    let topics = vec![TopicRef::Name("t".to_owned())];
    let token = cluster.send(2, Command::DeleteTopics(DeleteTopics { topics }));
    while cluster.answer(2, token).is_none() {
        let (id, event) = cluster.mailbox.pop_front().expect("the answer comes when all brokers have the entry");
        cluster.step(id, event);
    }
    assert!(cluster.nodes.values().all(|node| node.forgotten == ["t"]), "any broker may have coordinators");
}

#[test]
fn replicas_beside_a_wiped_broker_learn_its_directory() {
    let mut cluster = Cluster::founded();
    cluster.create(1, topic("t", 2, 3));
    cluster.pass(100);
    let wiped = DirectoryId::from_u128(0x99);
    cluster.start_in(wiped, 3, 1, Vec::new());
    cluster.pass(5_000);
    let image = Arc::clone(cluster.nodes[&1].core.image());
    let known = image.topic("t").expect("it is there");
    assert_eq!(image.broker(BrokerId(3)).map(|broker| broker.directory), Some(wiped));
    let partitions: Vec<TopicPartition> = (0..2).map(|number| TopicPartition::new(known.id, number)).collect();
    for id in [1, 2] {
        assert_eq!(cluster.nodes[&id].retargeted, partitions, "of broker {id}");
    }
    let there = &cluster.nodes[&3];
    assert_eq!((there.replicas.keys().copied().collect::<Vec<_>>(), &there.registered[..]), (partitions, &[2][..]));
    let target: BTreeSet<Voter> = crate::metadata_core::target(known, 0, &image).voters.into_iter().collect();
    let new = Voter { key: ReplicaKey { broker: BrokerId(3), directory: wiped }, role: VoterRole::Data };
    assert_eq!(target, BTreeSet::from([voter(1, VoterRole::Data), voter(2, VoterRole::Data), new]));
    let first: BTreeSet<Voter> = there.replicas.values().flatten().copied().collect();
    assert!(!first.contains(&new), "the new directory was not among the first voters");
}

#[test]
fn a_broken_rule_of_targets_is_noticed() {
    let story = replicas_beside_a_wiped_broker_learn_its_directory;
    assert_noticed(
        "a_broken_rule_of_targets_is_noticed",
        &[(Mutation::RetargetNobody, story), (Mutation::TargetOfFirstDirectories, story)],
    );
}

#[test]
fn replicas_are_placed_automatically_or_as_requested() {
    let mut cluster = Cluster::founded();
    let wide = cluster.create(1, topic("wide", 1, 4));
    let assignments = vec![(0, vec![BrokerId(3), BrokerId(1)])];
    let chosen = cluster.create(3, NewTopic { assignments, ..NewTopic::with_defaults("chosen") });
    cluster.pass(100);
    cluster.lead();
    let Some(CommandResult::CreatedTopics(results)) = cluster.answer(1, wide) else { panic!("no answer") };
    assert_eq!(results[0].1.as_ref().unwrap_err().code, ErrorCode::InvalidReplicationFactor);
    cluster.pass(3_000);
    assert!(is_ok(cluster.answer(3, chosen)));
    let image = cluster.nodes[&2].core.image();
    assert_eq!(image.topic("chosen").unwrap().partitions[0].replicas, [BrokerId(3), BrokerId(1)]);
}

#[test]
fn an_answer_waits_a_second_for_a_slow_broker() {
    let mut cluster = Cluster::founded();
    cluster.silent.insert(3);
    let operation = ConfigOperation::Replace(vec![("max.connections".to_owned(), Some("7".to_owned()))]);
    let resources = vec![ResourceChange { resource: ConfigResource::Broker(None), operation }];
    let token = cluster.send(1, Command::SetConfigs(SetConfigs { resources, validate_only: false }));
    cluster.pass(900);
    assert!(cluster.answer(1, token).is_none(), "broker 3 is reachable, and has not applied the entry");
    cluster.pass(u64::try_from(SPREAD_WAIT.as_millis()).unwrap());
    assert!(cluster.answer(1, token).is_some());
    cluster.silent.clear();
    cluster.pass(2_000);
    assert_eq!(cluster.nodes[&3].core.image().hash(), cluster.nodes[&1].core.image().hash());
}

/// Switches conditions on through broker 1, and returns the error.
fn enable_conditions(cluster: &mut Cluster, name: &str) -> Option<ErrorCode> {
    let operation = ConfigOperation::Replace(vec![("conditional.append.enable".to_owned(), Some("true".to_owned()))]);
    let resources = vec![ResourceChange { resource: ConfigResource::Topic(name.to_owned()), operation }];
    let token = cluster.send(1, Command::SetConfigs(SetConfigs { resources, validate_only: false }));
    cluster.pass(2_000);
    let Some(CommandResult::SetConfigs(results)) = cluster.answer(1, token) else { panic!("no answer") };
    results[0].1.as_ref().err().map(|error| error.code)
}

#[test]
fn conditions_are_confirmed_only_when_the_replicas_have_them() {
    let mut cluster = Cluster::of_level(None, millrace_metadata::membership::FEATURE_LEVEL);
    cluster.pass(10_000);
    for (name, broker) in [("fast", 2), ("slow", 3)] {
        cluster.create(1, NewTopic { assignments: vec![(0, vec![BrokerId(broker)])], ..NewTopic::with_defaults(name) });
    }
    cluster.pass(3_000);
    cluster.silent.insert(3);
    let late = Some(ErrorCode::RequestTimedOut);
    assert_eq!(["fast", "slow", "slow"].map(|name| enable_conditions(&mut cluster, name)), [None, late, late]);
    cluster.silent.clear();
    cluster.pass(3_000);
    assert_eq!(enable_conditions(&mut cluster, "slow"), None);
}

#[test]
fn the_confirmation_of_conditions_waits_for_a_degraded_broker() {
    let mut cluster = Cluster::of_level(None, millrace_metadata::membership::FEATURE_LEVEL);
    cluster.pass(10_000);
    cluster.create(1, NewTopic { assignments: vec![(0, vec![BrokerId(3)])], ..NewTopic::with_defaults("slow") });
    cluster.pass(3_000);
    cluster.nodes.get_mut(&1).unwrap().core.set_degraded(vec![BrokerId(3)]);
    assert_eq!(enable_conditions(&mut cluster, "slow"), None);
}

#[test]
fn an_early_confirmation_of_conditions_is_noticed() {
    let rule = (Mutation::ConfirmConditionsEarly, conditions_are_confirmed_only_when_the_replicas_have_them as fn());
    assert_noticed("an_early_confirmation_of_conditions_is_noticed", &[rule]);
}

#[test]
fn a_restart_without_a_majority_serves_the_known_partitions() {
    let mut cluster = Cluster::founded();
    cluster.create(1, topic("t", 3, 3));
    cluster.pass(100);
    let journal = cluster.nodes[&2].journal.clone();
    cluster.silent.insert(2);
    cluster.start(2, 2, journal);
    let node = &cluster.nodes[&2];
    assert_eq!((node.replicas.len(), node.published), (3, 1), "partitions need no registration");
    assert!(node.registered.is_empty(), "producer ids do");
    let token = cluster.create(2, topic("late", 1, 1));
    cluster.pass(9_000);
    assert!(cluster.answer(2, token).is_none());
    cluster.pass(2_000);
    assert!(failed_with(cluster.answer(2, token), ErrorCode::RequestTimedOut));
    cluster.silent.clear();
    cluster.pass(2_000);
    assert_eq!(cluster.nodes[&1].core.image().broker(BrokerId(2)).unwrap().incarnation, 2);
    assert_eq!(cluster.nodes[&2].registered, [2], "once, and not before");
}
