//! A client that tries to write, read and see topics, whether it may or not. It ignores every `throttle_time_ms`.
//!
//! The checkers inside the brokers judge the responses. The client itself checks only that the guest's final rights
//! come into force on every broker.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, DescribeLogDirsRequest, DescribeTopicPartitionsRequest, FetchRequest, FetchResponse, MetadataRequest,
    MetadataResponse, ProduceRequest, ResponseKind, TopicName,
};
use kafka_protocol::protocol::Request;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_support::SeededRng;
use millrace_types::{Instant, Offset};
use uuid::Uuid;

use super::requests::{ACLS, create_acls, text};
use super::rules::{self, CLOSED, OPEN, SECURED_TOPICS};
use crate::accounts::{Account, FINAL_PASSWORD, GUEST, GUEST_PASSWORDS, OUTSIDER};
use crate::observed::Part;
use crate::options::{Options, SecurityOptions};
use crate::workload::raw::{Raw, Reply};
use crate::workload::sasl::Sasl;
use crate::workload::{Client, Context, Wire, encode};

const METADATA: i16 = 12;

/// The user as whom a [`Visitor`] usually logs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The user whose rights and password come and go.
    Guest,
    /// The user without rights. It also sends requests without a login, and guesses the passwords of others.
    Outsider,
}

/// A result that the guest must get after the faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// The broker with this index accepts the final password, lists [`OPEN`] and hides [`CLOSED`].
    Rights(u64),
    /// A record is acknowledged in [`OPEN`].
    Write,
    /// A record is read from [`OPEN`].
    Read,
}

/// A guest or an outsider.
#[derive(Debug)]
pub struct Visitor {
    raw: Raw,
    role: Role,
    own: SecurityOptions,
    /// The API and the version of the request in progress.
    asked: Option<(ApiKey, i16)>,
    /// The id and the next epoch of the client's fetch session.
    fetch_session: (i32, i32),
    /// The index of the broker that has led [`OPEN`] most recently.
    leader: u64,
    goals: VecDeque<Goal>,
    /// Whether the faults have ended, so that requests serve the first goal.
    is_calm: bool,
    next: Instant,
    every: u64,
    rng: SeededRng,
}

impl Visitor {
    /// Creates the client.
    #[must_use]
    pub fn new(role: Role, options: &Options, own: SecurityOptions, mut rng: SeededRng) -> Self {
        let goals = (0..options.cluster.brokers as u64).map(Goal::Rights).chain([Goal::Write, Goal::Read]);
        Self {
            raw: Raw::new(options.cluster.brokers),
            role,
            own,
            asked: None,
            fetch_session: (0, 0),
            leader: 0,
            goals: goals.filter(|_| role == Role::Guest).collect(),
            is_calm: false,
            next: Instant::ZERO,
            every: options.interval(rng.pick(&[5_000, 20_000, 60_000]), 150_000),
            rng,
        }
    }

    fn ask<R: Request>(&mut self, cx: &Context<'_>, version: i16, request: &R) {
        self.asked = ApiKey::try_from(R::KEY).ok().map(|key| (key, version));
        // Copies wait inside the broker, where a mute or the end of the session can overtake them.
        let copies = if self.is_calm { 0 } else { self.rng.pick(&[0, 0, 0, 2]) };
        self.raw.ask_with_copies(cx.now, version, request, copies);
    }

    /// Draws how the next connection logs in.
    fn draw_login(&mut self, cx: &Context<'_>) -> Option<Sasl> {
        let guess = self.rng.pick(&GUEST_PASSWORDS);
        let account = match (self.role, self.rng.below(10)) {
            (Role::Outsider, 0..3) => return None,
            (Role::Outsider, 3) => Account { user: self.rng.pick(&["admin", "nobody"]), password: guess },
            (Role::Outsider, _) => OUTSIDER,
            (Role::Guest, 0) => Account { user: GUEST, password: guess },
            (Role::Guest, _) => Account { user: GUEST, password: cx.history.guest.password.unwrap_or(guess) },
        };
        let mut sasl = Sasl::new(account, self.own.mechanism);
        sasl.is_plain = self.rng.chance(2);
        sasl.renews = self.rng.chance(70);
        Some(sasl)
    }

    fn try_anything(&mut self, cx: &mut Context<'_>) {
        if self.rng.chance(5) || !self.raw.is_connected() {
            let any = self.rng.below(cx.options.cluster.brokers as u64);
            self.raw.move_to(if self.rng.chance(50) { cx.history.guest.leader } else { any });
            self.raw.sasl = self.draw_login(cx);
        } else if let Some(sasl) = self.raw.sasl.as_mut().filter(|_| self.rng.chance(1)) {
            // The next renewal of the session is that of another user.
            sasl.account = OUTSIDER;
        }
        let topic = self.rng.pick(&[OPEN, OPEN, OPEN, CLOSED, CLOSED, rules::VAULT]);
        let id = cx.history.guest.topic_ids.get(topic).copied().filter(|_| self.rng.chance(50));
        match self.rng.below(20) {
            0..7 => self.produce(cx, topic, id),
            7..14 => self.fetch_in_session(cx),
            14..16 => self.ask(cx, METADATA, &MetadataRequest::default().with_topics(None)),
            16 | 17 => {
                let name = id.is_none().then(|| TopicName(text(topic)));
                let topic = MetadataRequestTopic::default().with_name(name).with_topic_id(id.unwrap_or_default());
                self.ask(cx, METADATA, &MetadataRequest::default().with_topics(Some(vec![topic])));
            }
            18 => self.ask(cx, 0, &DescribeTopicPartitionsRequest::default()),
            _ if self.rng.chance(50) => self.ask(cx, 4, &DescribeLogDirsRequest::default().with_topics(None)),
            _ => self.ask(cx, ACLS, &create_acls(&[rules::usurped()])),
        }
    }

    fn produce(&mut self, cx: &Context<'_>, topic: &str, id: Option<Uuid>) {
        let value = encode(0, self.rng.below(cx.options.padding + 1));
        let batch = BatchBuilder::new(cx.now.wall, Codec::None).push(None, Some(&value)).build();
        let partition = PartitionProduceData::default().with_records(batch.ok());
        let data = TopicProduceData::default().with_partition_data(vec![partition]);
        let (version, data) = match id {
            Some(id) => (13, data.with_topic_id(id)),
            None => (11, data.with_name(TopicName(text(topic)))),
        };
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(500).with_topic_data(vec![data]);
        self.ask(cx, version, &request);
    }

    /// Continues a fetch session, or opens one. The outsider tries to continue that of a guest.
    fn fetch_in_session(&mut self, cx: &Context<'_>) {
        let (id, epoch) = if self.role == Role::Outsider { cx.history.guest.fetch_session } else { self.fetch_session };
        let wait = self.rng.pick(&[0, 20, 400]);
        let request = FetchRequest::default().with_max_wait_ms(wait).with_min_bytes(self.rng.pick(&[1, 1, 100_000]));
        if id != 0 && self.rng.chance(80) {
            return self.ask(cx, 12, &request.with_session_id(id).with_session_epoch(epoch));
        }
        self.fetch_session = (0, 0);
        let topics = SECURED_TOPICS.into_iter().chain(cx.options.topics.first().map(|topic| topic.name));
        self.ask(cx, 12, &request.with_session_epoch(0).with_topics(topics.map(from_the_start).collect()));
    }

    fn pursue(&mut self, cx: &mut Context<'_>, goal: Goal) {
        self.raw.move_to(if let Goal::Rights(broker) = goal { broker } else { self.leader });
        self.raw.log_in(Account { user: GUEST, password: FINAL_PASSWORD }, self.own.mechanism);
        match goal {
            Goal::Rights(_) => self.ask(cx, METADATA, &MetadataRequest::default().with_topics(None)),
            Goal::Write => self.produce(cx, OPEN, None),
            Goal::Read => self.ask(cx, 12, &FetchRequest::default().with_topics(vec![from_the_start(OPEN)])),
        }
    }

    /// Learns from a response. Returns whether the response meets the goal that a request of its API serves.
    fn learn(&mut self, cx: &mut Context<'_>, response: &ResponseKind) -> bool {
        match response {
            ResponseKind::Metadata(response) => self.learn_topics(cx, response),
            ResponseKind::Fetch(response) => self.learn_session(cx, response),
            ResponseKind::Produce(response) => {
                response.responses.iter().flat_map(|topic| &topic.partition_responses).any(|one| one.error_code == 0)
            }
            _ => false,
        }
    }

    fn learn_topics(&mut self, cx: &mut Context<'_>, response: &MetadataResponse) -> bool {
        let listed = |name: &str| {
            response.topics.iter().find(|topic| topic.error_code == 0 && topic.name == Some(TopicName(text(name))))
        };
        // The ids are shared with the outsider, and kept after the right to see them is gone.
        cx.history
            .guest
            .topic_ids
            .extend(SECURED_TOPICS.into_iter().filter_map(|name| Some((name, listed(name)?.topic_id))));
        let leader = listed(OPEN).and_then(|topic| {
            let id = topic.partitions.first()?.leader_id;
            let host = &response.brokers.iter().find(|broker| broker.node_id == id)?.host;
            host.strip_prefix('b')?.parse::<u64>().ok()?.checked_sub(1)
        });
        if let Some(leader) = leader {
            self.leader = leader;
            cx.history.guest.leader = leader;
        }
        listed(OPEN).is_some() && listed(CLOSED).is_none()
    }

    fn learn_session(&mut self, cx: &mut Context<'_>, response: &FetchResponse) -> bool {
        self.fetch_session = (response.session_id, self.fetch_session.1 + 1);
        if self.role == Role::Guest {
            cx.history.guest.fetch_session = self.fetch_session;
        }
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.any(|partition| partition.records.as_ref().is_some_and(|records| !records.is_empty()))
    }
}

/// Asks for the first batches of a topic's first partition.
fn from_the_start(topic: &str) -> FetchTopic {
    let partition = FetchPartition::default().with_partition_max_bytes(300);
    FetchTopic::default().with_topic(TopicName(text(topic))).with_partitions(vec![partition])
}

impl Client for Visitor {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.raw
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(reply) = self.raw.reply()
            && let Some((key, version)) = self.asked.take()
        {
            let response = match reply {
                Reply::Body(mut body) => ResponseKind::decode(key, &mut body, version).ok(),
                Reply::Unknown => None,
            };
            let is_met = response.is_some_and(|response| self.learn(cx, &response));
            match self.goals.front().filter(|_| self.is_calm) {
                Some(Goal::Rights(broker)) if is_met && *broker != self.raw.broker() => {}
                Some(_) if is_met => drop(self.goals.pop_front()),
                // The leader may have changed, and Metadata tells the new one.
                Some(Goal::Write | Goal::Read) => self.goals.push_front(Goal::Rights(self.leader)),
                Some(Goal::Rights(_)) | None => {}
            }
            self.next = cx.now.instant.after(Duration::from_micros(1 + self.rng.below(self.every)));
        }
        if self.asked.is_some() || self.next > cx.now.instant {
            return false;
        }
        self.is_calm = cx.calm;
        let absent = &cx.history.guest.absent;
        self.goals.retain(|goal| !cx.calm || !matches!(goal, Goal::Rights(at) if absent.contains(at)));
        if absent.contains(&self.leader) {
            self.leader = (0..).find(|at| !absent.contains(at)).unwrap_or(0);
        }
        match self.goals.front() {
            _ if !cx.calm => self.try_anything(cx),
            Some(goal) => self.pursue(cx, *goal),
            None => self.next = Instant::NEVER,
        }
        self.asked.is_some()
    }

    fn wake(&self) -> Instant {
        if self.asked.is_some() { Instant::NEVER } else { self.next }
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        self.goals.front().map(|goal| format!("the guest has not reached {goal:?}"))
    }
}
