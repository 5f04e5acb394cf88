//! The simulated administrator. It creates the permanent topics, then creates, deletes and recreates other topics, and
//! reassigns partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, MetadataRequest,
    MetadataResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable, StrBytes};
use millrace_support::SeededRng;
use millrace_types::{ErrorCode, Instant, Offset};

use super::moves::{self, Moves};
use super::raw::{Raw, Reply};
use super::{CHURNED, Client, Context, Wire};
use crate::accounts::ADMIN;
use crate::invariant::metadata;
use crate::observed::Part;
use crate::options::{Options, STORE, TopicKind, TopicOptions};

pub(super) const CREATE: i16 = 5;
const DELETE: i16 = 4;
const METADATA: i16 = 9;

/// The request in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Doing {
    /// Creates a permanent topic.
    CreatePermanent(String),
    Create(String),
    Delete(String),
    ListTopics,
    Move,
    ListMoves,
}

/// A client that creates and deletes topics and reassigns partitions.
#[derive(Debug)]
pub struct Admin {
    raw: Raw,
    /// The permanent topics whose creation is not acknowledged yet.
    to_create: Vec<TopicOptions>,
    /// Number of brokers that hold replicas.
    brokers: u64,
    replicas_min: u64,
    doing: Option<Doing>,
    /// Whether each temporary topic exists. If a creation or deletion fails, the topic's state is unknown, so its name
    /// is removed from this map and never used again.
    churned: BTreeMap<String, bool>,
    names: u64,
    /// The maximum number of temporary topic names. It is small if clients use these topics, so that a deleted topic is
    /// soon recreated under the same name.
    names_max: u64,
    next: Instant,
    every: u64,
    moves: Moves,
    rng: SeededRng,
}

impl Admin {
    /// Creates the administrator.
    #[must_use]
    pub fn new(options: &Options, mut rng: SeededRng) -> Self {
        // A tiered topic must live long enough for an upload. A run with a store or a link has no other topics.
        let is_quiet =
            options.tiered.is_some() || options.keys.is_some() || options.adoption.is_some() || options.jobs.is_some();
        let every = if is_quiet { 600_000 } else { rng.pick(&[20_000, 200_000, 1_000_000]) };
        let unused_names = if is_quiet { 0 } else { 30 };
        let mut to_create = if options.adopts().is_some() { Vec::new() } else { options.topics.clone() };
        if let Some(own) = options.share {
            to_create[0].partitions = own.first_partitions;
        }
        Self {
            raw: Raw::of(ADMIN, options),
            to_create,
            brokers: options.data_brokers() as u64,
            replicas_min: options.replicas_min(),
            doing: None,
            churned: BTreeMap::new(),
            names: 0,
            names_max: if options.cluster.churned_clients { CHURNED.len() as u64 } else { unused_names },
            next: Instant::ZERO,
            every,
            moves: Moves::new(options),
            rng,
        }
    }

    /// Whether all permanent topics have been created.
    #[must_use]
    pub fn has_created_topics(&self) -> bool {
        self.to_create.is_empty()
    }

    fn begin(&mut self, cx: &mut Context<'_>) -> bool {
        let tiered = |kind| cx.options.tiered.map(|own| own.topic(kind)).unwrap_or_default();
        if let Some(topic) = self.to_create.last() {
            let mut configs = configs(topic);
            configs.extend(tiered(topic.kind).into_iter().filter(|_| topic.name != STORE));
            configs.extend(cx.options.delay_ms(topic.name).map(|_| ("delivery.mode", "scheduled".to_owned())));
            let request = create(topic.name, topic.partitions, topic.replicas as u64, &configs);
            self.doing = Some(Doing::CreatePermanent(topic.name.to_owned()));
            self.raw.ask(cx.now, CREATE, &request);
            return true;
        }
        if self.begin_move(cx) {
            return true;
        }
        if cx.calm || self.next > cx.now.instant {
            return false;
        }
        self.next = cx.now.instant.after(Duration::from_micros(1 + self.rng.below(self.every)));
        let known = self.rng.below(self.churned.len() as u64 + 1);
        let known = usize::try_from(known).ok().and_then(|at| self.churned.iter().nth(at));
        let known = known.map(|(name, existing)| (name.clone(), *existing));
        let doing = match known {
            _ if self.rng.chance(30) => Doing::ListTopics,
            Some((name, true)) => Doing::Delete(name),
            Some((name, false)) => Doing::Create(name),
            None if self.names < self.names_max => {
                self.names += 1;
                Doing::Create(format!("churn-{}", self.names))
            }
            None => Doing::ListTopics,
        };
        match &doing {
            Doing::Create(name) | Doing::CreatePermanent(name) => {
                let known = cx.history.churned.entry(name.clone()).or_default();
                known.deleted = false;
                known.assigned = false;
                let partitions = i32::try_from(self.rng.between(1, 2)).unwrap_or(1);
                let replicas = if self.brokers == 1 { 1 } else { self.rng.between(self.replicas_min, self.brokers) };
                self.raw.ask(cx.now, CREATE, &create(name, partitions, replicas, &tiered(TopicKind::Plain)));
            }
            Doing::Delete(name) => {
                cx.history.churned.entry(name.clone()).or_default().created = false;
                let names = vec![TopicName(StrBytes::from_string(name.clone()))];
                let request = DeleteTopicsRequest::default().with_topic_names(names).with_timeout_ms(2_000);
                self.raw.ask(cx.now, DELETE, &request);
            }
            Doing::ListTopics | Doing::Move | Doing::ListMoves => {
                self.raw.ask(cx.now, METADATA, &MetadataRequest::default().with_topics(None));
            }
        }
        self.doing = Some(doing);
        true
    }

    /// Starts or lists reassignments, if either is due. Returns whether it made a request.
    fn begin_move(&mut self, cx: &Context<'_>) -> bool {
        if cx.calm && self.moves.asks(cx.now.instant) {
            self.raw.ask(cx.now, moves::LIST, &Moves::list());
            self.doing = Some(Doing::ListMoves);
            return true;
        }
        if cx.calm {
            return false;
        }
        let others: Vec<String> =
            self.churned.iter().filter(|(_, is_there)| **is_there).map(|(name, _)| name.clone()).collect();
        let Some((version, request)) = self.moves.draw(cx.now.instant, &mut self.rng, &others) else { return false };
        if self.rng.chance(10) {
            self.raw.ask(cx.now, moves::LIST, &Moves::list());
            self.doing = Some(Doing::ListMoves);
        } else {
            self.raw.ask(cx.now, version, &request);
            self.doing = Some(Doing::Move);
        }
        true
    }

    fn finish(&mut self, cx: &mut Context<'_>, doing: Doing, reply: Reply) {
        let body = match reply {
            Reply::Body(body) => Some(body),
            Reply::Unknown => None,
        };
        match doing {
            Doing::CreatePermanent(name) => {
                let code = body.and_then(created);
                if matches!(code, Some(ErrorCode::None | ErrorCode::TopicAlreadyExists)) {
                    self.to_create.retain(|topic| topic.name != name);
                    cx.history.churned.entry(name).or_default().created = true;
                }
            }
            Doing::Create(name) => match body.and_then(created) {
                Some(ErrorCode::None) => {
                    cx.history.churned.entry(name.clone()).or_default().created = true;
                    self.churned.insert(name, true);
                }
                _ => drop(self.churned.remove(&name)),
            },
            Doing::Delete(name) => match body.and_then(deleted) {
                Some(ErrorCode::None) => {
                    cx.history.churned.entry(name.clone()).or_default().deleted = true;
                    self.churned.insert(name, false);
                }
                _ => drop(self.churned.remove(&name)),
            },
            // The result does not matter: the final check compares the replicas with the final metadata.
            Doing::Move => {}
            Doing::ListMoves => body.into_iter().for_each(|body| self.moves.listed(cx.calm, body)),
            Doing::ListTopics => {
                if let Some(mut body) = body
                    && let Ok(response) = MetadataResponse::decode(&mut body, METADATA)
                {
                    check_topics(cx, &response);
                }
            }
        }
    }
}

/// Compares the topics in a Metadata response with the acknowledged creations and deletions.
fn check_topics(cx: &mut Context<'_>, response: &MetadataResponse) {
    // Only check a standalone broker. In a cluster, an isolated broker may return stale metadata.
    if cx.options.is_cluster() {
        return;
    }
    let existing: Vec<String> =
        response.topics.iter().filter_map(|topic| Some(topic.name.as_ref()?.to_string())).collect();
    let names: Vec<String> = cx.history.churned.keys().cloned().collect();
    for name in names {
        let exists = existing.contains(&name);
        let result = metadata::check(cx.history.churned.get(&name), &name, exists);
        cx.history.check(result);
    }
}

fn created(mut body: Bytes) -> Option<ErrorCode> {
    let response = CreateTopicsResponse::decode(&mut body, CREATE).ok()?;
    response.topics.first().map(|topic| ErrorCode::from_code(topic.error_code))
}

fn deleted(mut body: Bytes) -> Option<ErrorCode> {
    let response = DeleteTopicsResponse::decode(&mut body, DELETE).ok()?;
    response.responses.first().map(|topic| ErrorCode::from_code(topic.error_code))
}

pub(crate) fn create(
    name: &str,
    partitions: i32,
    replicas: u64,
    configs: &[(&'static str, String)],
) -> CreateTopicsRequest {
    let config = |(key, value): &(&'static str, String)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(key))
            .with_value(Some(StrBytes::from_string(value.clone())))
    };
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(partitions)
        .with_replication_factor(i16::try_from(replicas).unwrap_or(1))
        .with_configs(configs.iter().map(config).collect());
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(2_000)
}

fn configs(topic: &TopicOptions) -> Vec<(&'static str, String)> {
    let mut configs = vec![
        ("flush.messages", topic.flush_messages.to_string()),
        ("flush.ms", topic.flush_ms.to_string()),
        ("segment.bytes", topic.segment_bytes.to_string()),
        ("index.interval.bytes", topic.index_interval_bytes.to_string()),
        ("file.delete.delay.ms", "100".to_owned()),
    ];
    configs.extend(topic.segment_ms.map(|limit| ("segment.ms", limit.to_string())));
    configs.extend(topic.retention.map(|(key, limit)| (key, limit.to_string())));
    if topic.retention.is_none_or(|(key, _)| key != "retention.ms") {
        configs.push(("retention.ms", "-1".to_owned()));
    }
    if topic.kind == TopicKind::Compacted {
        configs.push(("cleanup.policy", if topic.deletes() { "compact,delete" } else { "compact" }.to_owned()));
    }
    if topic.name == STORE {
        configs.push(("conditional.append.enable", "true".to_owned()));
    }
    if topic.replicas > 1 {
        configs.push(("min.insync.replicas", topic.min_in_sync.to_string()));
        configs.push(("ack.policy", if topic.quorum { "quorum" } else { "isr" }.to_owned()));
        configs.push(("unclean.recovery.strategy", if topic.manual { "manual" } else { "unanimous" }.to_owned()));
    }
    configs
}

impl Client for Admin {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.raw
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let mut busy = false;
        if let Some(reply) = self.raw.reply()
            && let Some(doing) = self.doing.take()
        {
            self.finish(cx, doing, reply);
            busy = true;
        }
        if self.raw.is_free() && self.doing.is_none() {
            busy |= self.begin(cx);
        }
        busy
    }

    fn wake(&self) -> Instant {
        if self.doing.is_some() { Instant::NEVER } else { self.next.min(self.moves.next()) }
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let moves = || (!self.moves.are_settled()).then(|| "administrator: partitions are being moved".to_owned());
        self.doing.as_ref().map(|doing| format!("administrator: {doing:?}")).or_else(moves)
    }
}
