//! Sets the queue up, sends its jobs, runs its workers, and waits for the end of all jobs.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{CreateTopicsRequest, IncrementalAlterConfigsRequest, ResponseKind};
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, deliveries, text};
use millrace_metadata::Image;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::ErrorCode;

use super::book::Job;
use super::worker::Worker;
use super::{JOBS, LETTERS};
use crate::broker::Clock;
use crate::options::TopicKind;
use crate::workload::{decode, encode};
use crate::world::line::{Way, ask};
use crate::world::restore::client::{Client, persist, persist_at};
use crate::world::tasks::Handle;
use crate::world::{Phase, World};

type Settings = &'static [(&'static str, &'static str)];

const GROUP_SETTINGS: Settings = &[
    ("errors.deadletterqueue.copy.record.enable", "true"),
    ("errors.deadletterqueue.topic.name", LETTERS),
    ("share.auto.offset.reset", "earliest"),
    ("share.delivery.count.limit", "3"),
    ("share.retry.backoff.ms", "150"),
];
const TOPIC_SETTINGS: [(&str, Settings); 2] = [
    (LETTERS, &[("errors.deadletterqueue.group.enable", "true")]),
    (JOBS, &[("delivery.mode", "scheduled"), ("queue.names", JOBS)]),
];

/// The resource type of a group's configuration.
const GROUP: i8 = 32;
const JOBS_PER_CLUSTER: usize = 12;
/// The jobs must end within this many looks without faults, which take 30 s.
const MAX_LOOKS: u32 = 75;

/// Two workers. They are killed when this is dropped.
pub(in crate::world) struct Workers {
    handle: Handle,
    way: Way,
    seats: [usize; 2],
}

impl Workers {
    /// Unless their cluster `is_last`, a long job of the first worker outlasts it.
    pub(in crate::world) async fn start(handle: &Handle, way: Way, is_last: bool) -> Self {
        let times = [if is_last { 300 } else { 7_200_000 }, 300].map(Duration::from_millis);
        let seats = handle.with(move |world| times.map(|long| world.seat_job_worker(way, long))).await;
        Self { handle: handle.clone(), way, seats }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        let way = self.way;
        for seat in self.seats {
            self.handle.act(move |world| world.network_of(way).dismiss(seat));
        }
    }
}

impl World {
    fn seat_job_worker(&mut self, way: Way, long: Duration) -> usize {
        let book = Rc::clone(&self.book);
        let rng = self.rng.split();
        let world = self.network_of(way);
        let worker = Worker::new(world.now, &world.options, book, long, rng);
        world.seat_made(worker);
        world.seats.len() - 1
    }
}

/// Creates what the queue lacks. The topic of the jobs comes last, so a broker that knows it knows all.
pub(in crate::world) async fn set_up(handle: &Handle, way: Way) {
    persist_at(handle, way, configure).await;
    for (name, settings) in TOPIC_SETTINGS {
        persist_at(handle, way, async |client| create(client, name, settings).await).await;
    }
}

async fn configure(client: &Client) -> Option<()> {
    let configs = GROUP_SETTINGS.iter();
    let configs =
        configs.map(|(key, value)| AlterableConfig::default().with_name(text(key)).with_value(Some(text(value))));
    let resource = AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(text(JOBS));
    let resources = vec![resource.with_configs(configs.collect())];
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources);
    client.check(ask!(client.line, Target::Any, IncrementalAlterConfigs, request).responses.first()?.error_code)
}

async fn create(client: &Client, name: &str, settings: Settings) -> Option<()> {
    let tiers = client.handle.with(|world| world.options.tiered.map(|own| own.topic(TopicKind::Plain))).await;
    let mut configs = vec![("flush.messages", "1"), ("segment.bytes", "32000")];
    configs.extend_from_slice(settings);
    configs.extend(tiers.iter().flatten().map(|(key, value)| (*key, value.as_str())));
    let configs = configs
        .into_iter()
        .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    let topic = CreatableTopic::default().with_name(text(name).into()).with_configs(configs.collect());
    let topics = vec![topic.with_num_partitions(1).with_replication_factor(-1)];
    let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(500);
    let code = ask!(client.line, Target::Any, CreateTopics, request).topics.first()?.error_code;
    if code == ErrorCode::TopicAlreadyExists.code() { Some(()) } else { client.check(code) }
}

/// Sends the jobs of one cluster. If that `will_be_lost`, some are due an hour later, when its successor runs.
pub(in crate::world) async fn send_jobs(handle: &Handle, way: Way, will_be_lost: bool) {
    let mut left = JOBS_PER_CLUSTER;
    persist_at(handle, way, async |client| {
        while left > 0 {
            send(client, will_be_lost).await?;
            left -= 1;
            handle.pause(120_000).await;
        }
        Some(())
    })
    .await;
}

async fn send(client: &Client, will_be_lost: bool) -> Option<()> {
    let draw = move |world: &mut World| {
        let due = if will_be_lost && world.rng.chance(15) {
            Clock { ahead: world.ahead + 3_600_000, ..Clock::default() }.now(4_000_000).wall
        } else {
            world.now.wall + world.rng.pick(&[0, 0, 0, 0, 0, 0, 400, 2_500])
        };
        (due, world.rng.number())
    };
    let (due, value) = client.handle.with(draw).await;
    let batch = BatchBuilder::new(due, Codec::None).push(None, Some(&encode(value, 0))).build().ok()?;
    let offset = client.produce((JOBS, 0), batch, None).await?;
    client.handle.act(move |world| {
        world.trace.line(world.micros(), format_args!("job {offset} is {value}, due at {due}"));
        world.history.acks += 1;
        world.book.borrow_mut().sent.insert((offset, value), world.micros());
    });
    Some(())
}

fn missing_setting(image: &Image) -> Option<&'static str> {
    let topics = TOPIC_SETTINGS.map(|(name, settings)| (image.topic(name).map(|topic| &topic.overrides), settings));
    topics.into_iter().chain([(image.group_configs().get(JOBS), GROUP_SETTINGS)]).find_map(|(own, settings)| {
        let has = |key: &str, value: &str| own.and_then(|own| own.get(key)).is_some_and(|found| found == value);
        settings.iter().find(|(key, value)| !has(key, value)).map(|(key, _)| *key)
    })
}

/// Checks the settings of our queue, and waits until all brokers know them. A queue without a job is set up first.
pub(in crate::world) async fn resume(handle: &Handle) {
    if handle.with(|world| world.book.borrow().sent.is_empty()).await {
        set_up(handle, Way::Here).await;
    }
    let check = |world: &mut World| {
        if let Some(key) = world.newest.as_deref().and_then(missing_setting) {
            world.history.violated("carried", format!("the queue lacks its {key}"));
        }
        world.newest.as_deref().map(Image::epoch)
    };
    let epoch = handle.with(check).await;
    while handle.with(move |world| world.members().any(|one| one.image.as_deref().map(Image::epoch) < epoch)).await {
        handle.sleep(40_000).await;
    }
}

/// Waits until our workers have brought all jobs to an end.
pub(in crate::world) async fn finish(handle: &Handle) {
    let mut looks = 0;
    loop {
        handle.sleep(400_000).await;
        let Err(why) = persist(handle, look).await else { return };
        looks += u32::from(handle.with(|world| world.phase != Phase::Safety).await);
        if looks > MAX_LOOKS {
            return handle.act(move |world| world.history.violated("carried", why));
        }
    }
}

async fn read(client: &Client, topic: &'static str) -> Option<Vec<Job>> {
    let records = client.read_to_end((topic, 0), 0).await?;
    Some(records.iter().filter_map(|one| Some((one.offset, decode(one.value.as_deref()?)?))).collect())
}

/// Describes a job that has not ended. The answers may be outdated.
async fn look(client: &Client) -> Option<Result<(), String>> {
    let jobs = read(client, JOBS).await?;
    let letters = read(client, LETTERS).await?;
    let request = deliveries::describe([JOBS].into_iter());
    let group = ask!(client.line, Target::Coordinator(JOBS.into()), DescribeShareGroupOffsets, request).groups.pop()?;
    client.check(group.error_code)?;
    let start = group.topics.first().and_then(|topic| topic.partitions.first()).map_or(0, |row| row.start_offset);
    let book = client.handle.with(|world| world.book.borrow().clone()).await;
    let result = book.sent.keys().chain(&jobs).try_for_each(|job| {
        let fault = if !jobs.contains(job) {
            "is not in the log"
        } else if job.0 >= start {
            "stays unfinished"
        } else if !book.done.contains(job) && letters.iter().all(|letter| letter.1 != job.1) {
            "counts as finished, but is neither done nor dead"
        } else {
            return Ok(());
        };
        Err(format!("job {job:?} {fault}; the group starts at {start}"))
    });
    Some(result)
}
