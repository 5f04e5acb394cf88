//! The administrator who configures the share group before the faults, and adds partitions or the
//! dead-letter topic during them.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable, StrBytes};
use millrace_types::{ErrorCode, Instant, Offset};

use crate::accounts::ADMIN;
use crate::observed::Part;
use crate::options::{DEAD_LETTERS, Options, ShareOptions, WORKERS};
use crate::workload::admin::{CREATE, create};
use crate::workload::raw::{Raw, Reply};
use crate::workload::{Client, Context, Wire};

const ALTER_CONFIGS: i16 = 1;
const CREATE_PARTITIONS: i16 = 2;
/// The resource type of a group's configuration.
const GROUP: i8 = 32;
/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// The administrator of the share group.
#[derive(Debug)]
pub struct ShareAdmin {
    raw: Raw,
    must_configure: bool,
    /// The first partition to add, and the topic's final number of partitions.
    to_add: Option<(Part, i32)>,
    has_asked_to_add: bool,
    /// The time in milliseconds from which the dead-letter topic is created, until it exists.
    dead_letters_after_ms: Option<u64>,
    next: Instant,
}

impl ShareAdmin {
    /// Creates the administrator.
    #[must_use]
    pub fn new(options: &Options, own: &ShareOptions) -> Self {
        let topic = options.topics.first().filter(|topic| topic.partitions > own.first_partitions);
        Self {
            raw: Raw::of(ADMIN, options),
            must_configure: own.from_earliest,
            to_add: topic.map(|topic| (Part::new(topic.name, own.first_partitions), topic.partitions)),
            has_asked_to_add: false,
            dead_letters_after_ms: own.queue.and_then(|queue| queue.dead_letters_after_ms),
            next: Instant::ZERO,
        }
    }

    fn begin(&mut self, cx: &mut Context<'_>) -> bool {
        if self.must_configure {
            let config = |(key, value): (&'static str, String)| {
                AlterableConfig::default().with_name(StrBytes::from_static_str(key)).with_value(Some(value.into()))
            };
            let reset = ("share.auto.offset.reset", "earliest".to_owned());
            let configs = cx.options.queue().into_iter().flat_map(|own| own.group()).chain([reset]);
            let resource = AlterConfigsResource::default()
                .with_resource_type(GROUP)
                .with_resource_name(StrBytes::from_static_str(WORKERS))
                .with_configs(configs.map(config).collect());
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            self.raw.ask(cx.now, ALTER_CONFIGS, &request);
            return true;
        }
        if self.dead_letters_after_ms.is_some_and(|time| cx.now.instant.as_micros() >= 1_000 * time) {
            let configs =
                [("errors.deadletterqueue.group.enable", "true".to_owned()), ("retention.ms", "-1".to_owned())];
            // A cluster whose brokers have left may be too small for the usual number.
            let may_have_shrunk = cx.calm && cx.options.membership.is_some();
            let replicas = if may_have_shrunk { 1 } else { cx.options.cluster.offsets_replicas as u64 };
            self.raw.ask(cx.now, CREATE, &create(DEAD_LETTERS, 2, replicas, &configs));
            return true;
        }
        let Some((first, count)) = &self.to_add else { return false };
        let deliveries = &mut cx.history.deliveries;
        let is_read = deliveries.states.keys().any(|part| part.topic == first.topic);
        if !is_read && !cx.calm {
            return false;
        }
        if !std::mem::replace(&mut self.has_asked_to_add, true) && is_read {
            deliveries.added_from = Some(first.clone());
        }
        let topic = CreatePartitionsTopic::default().with_name(TopicName(StrBytes::from_string(first.topic.clone())));
        let topics = vec![topic.with_count(*count).with_assignments(None)];
        let request = CreatePartitionsRequest::default().with_topics(topics).with_timeout_ms(1_000);
        self.raw.ask(cx.now, CREATE_PARTITIONS, &request);
        true
    }

    fn finish(&mut self, reply: Reply) -> Option<()> {
        let Reply::Body(mut body) = reply else { return None };
        if self.must_configure {
            let response = IncrementalAlterConfigsResponse::decode(&mut body, ALTER_CONFIGS).ok()?;
            self.must_configure = response.responses.first()?.error_code != 0;
        } else if self.dead_letters_after_ms.is_some() {
            let code = CreateTopicsResponse::decode(&mut body, CREATE).ok()?.topics.first()?.error_code;
            self.dead_letters_after_ms
                .take_if(|_| matches!(ErrorCode::from_code(code), ErrorCode::None | ErrorCode::TopicAlreadyExists));
        } else {
            let code = CreatePartitionsResponse::decode(&mut body, CREATE_PARTITIONS).ok()?.results.first()?.error_code;
            // INVALID_PARTITIONS says that an earlier attempt has succeeded.
            self.to_add
                .take_if(|_| matches!(ErrorCode::from_code(code), ErrorCode::None | ErrorCode::InvalidPartitions));
        }
        Some(())
    }

    const fn has_work(&self) -> bool {
        self.must_configure || self.to_add.is_some() || self.dead_letters_after_ms.is_some()
    }
}

impl Client for ShareAdmin {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.raw
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(reply) = self.raw.reply() {
            self.finish(reply);
        }
        if !self.raw.is_free() || self.next > cx.now.instant {
            return false;
        }
        self.next = cx.now.instant.after(PAUSE);
        self.begin(cx)
    }

    fn wake(&self) -> Instant {
        if self.has_work() && self.raw.is_free() { self.next } else { Instant::NEVER }
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let open = (self.must_configure, &self.to_add, self.dead_letters_after_ms);
        self.has_work().then(|| format!("the share group lacks its settings, partitions or letters: {open:?}"))
    }
}
