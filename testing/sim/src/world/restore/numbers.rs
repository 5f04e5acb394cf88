//! The applications that get numbers from the cluster: ids of schemas, and tokens of locks.

use std::time::Duration;

use kafka_protocol::messages::ResponseKind;
use millrace_client::core::kv::{self, Write};
use millrace_client::core::raw::Target;
use millrace_client::record::ProducerStamp;
use millrace_client::{ClientError, TopicPartition};
use millrace_host::{Brokers, Clock};
use millrace_metadata::SCHEMAS;
use millrace_node::{Answer, Call};
use millrace_protocol::conditional::Query;
use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_replica::{Acks, PartitionAnswer, PartitionOp};
use millrace_schemas::registry::{self, Change, Draft, Id, Page, Plan, Position, Record, Registry};
use millrace_types::{BrokerId, Offset, SchemaIdRanges, TopicId};

use super::Fact;
use super::client::{Client, Place};
use crate::observed::Value;
use crate::workload::{decode, encode};
use crate::world::host::Host;
use crate::world::line::ask;

/// Each record is the id of a schema, and is written right after its registration.
pub(super) const EVENTS: Place = ("events", 0);
pub(super) const LOCKS: Place = ("locks", 0);

const COUNTER: &str = "counter";
const LONG_LEASE: Duration = Duration::from_mins(10);

fn text_of(schema: Value) -> String {
    format!(r#"{{"type":"fixed","name":"f","size":{schema}}}"#)
}

/// Reads `_schemas` to its end.
pub(super) async fn catch_up(client: &Client, registry: &mut Registry) -> Option<()> {
    loop {
        let from = registry.position();
        let read = client.fetch((SCHEMAS, 0), from.offset).await?;
        let next = if read.next.0 > from.offset { Position { offset: read.next.0, epoch: read.next.1 } } else { from };
        let records = read.records.into_iter().map(|one| Some(Record { key: one.key?, value: one.value })).collect();
        registry.replay(&Page { records, next, end: read.high_watermark }).ok()?;
        if read.is_last && registry.position().offset >= read.high_watermark && !registry.is_loading() {
            return Some(());
        }
    }
}

/// Whether the registry has `schema` under `id`.
pub(super) fn has(registry: &mut Registry, id: Id, schema: Value) -> bool {
    let found = registry.view().read(&registry::Query::Schema(id.into()), Default::default(), &|_, _| true);
    found.is_ok_and(|found| found["schema"].as_str().is_some_and(|text| text.contains(&format!(":{schema}}}"))))
}

async fn append(client: &Client, registry: &mut Registry, plan: &Plan) -> Option<()> {
    let at = Some(plan.at);
    let wall = client.wall().await;
    let batch = plan
        .records
        .iter()
        .fold(BatchBuilder::new(wall, Codec::None), |batch, one| batch.push(Some(&one.key), one.value.as_deref()));
    let batches = ValidBatches::check(batch.build().ok()?, &BatchLimits::default(), wall).ok()?;
    let (Target::Broker(leader), id) = client.leader((SCHEMAS, 0))? else { return None };
    // Only a broker may write this topic.
    let host = client.handle.with(move |world| world.host(world.place_of(BrokerId(leader))?)).await?;
    let produce = async move |host: &Host| {
        let deadline = host.now().instant.after(Duration::from_millis(500));
        let op = PartitionOp::Produce { batches, token: None, at, acks: Acks::All, deadline };
        match host.send(Call::Partition(millrace_types::TopicPartition::new(TopicId(id), 0), op)).await {
            Answer::Partition(PartitionAnswer::Produced { .. }) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    host.run(1_000, produce).await?;
    catch_up(client, registry).await
}

/// Registers new schemas as the leader of `_schemas` does, and uses each at once.
pub(super) async fn register(client: &Client) -> Option<()> {
    let mut registry = Registry::default();
    let epoch = client.cluster.topics.get(SCHEMAS)?.leaders.first()?.epoch;
    catch_up(client, &mut registry).await?;
    // Without recorded ranges, as after a backup of an earlier release, the generation alone must keep the ids apart.
    let ranges = registry.view().id_ranges(SchemaIdRanges::default(), Some(epoch));
    if let Some(leap) = registry.view().plan_leap(&ranges, epoch, 0) {
        append(client, &mut registry, &leap).await?;
    }
    while let Some(schema) = client.next_value().await {
        let draft = Draft { schema: Some(text_of(schema)), ..Draft::default() };
        let plan = registry.view().plan(&Change::Register(format!("s{schema}"), draft), &|_, _| true).ok()?;
        let id = Id::try_from(plan.answer["id"].as_i64()?).ok()?;
        append(client, &mut registry, &plan).await?;
        client.handle.act(move |world| {
            if let Some(earlier) = world.restore.truth.ids.insert(id, schema) {
                world.history.violated("numbers", format!("the id {id} of schema {earlier} is given to {schema}"));
            }
        });
        client.send(EVENTS, &[id.unsigned_abs().into()], None).await?;
    }
    Some(())
}

async fn write(client: &Client, writes: &[Write]) -> Option<Result<Offset, ClientError>> {
    let store = TopicPartition::new(LOCKS.0, 0);
    let (leader, id) = client.leader(LOCKS)?;
    let request =
        kv::produce_request(&store, writes, ProducerStamp::NONE, client.wall().await, Duration::from_millis(500));
    let mut request = request.ok()?;
    request.topic_data[0].topic_id = id;
    Some(kv::produce_outcome(&ask!(client.line, leader, Produce, request)))
}

/// The value of the counter, or 0.
pub(super) async fn counter(client: &Client) -> Option<Value> {
    let request = kv::read_request(&TopicPartition::new(LOCKS.0, 0), &Query::key(COUNTER.into()));
    let page = kv::read_outcome(&ask!(client.line, client.leader(LOCKS)?.0, ListOffsets, request)).ok()?;
    Some(page.entries.first().and_then(|entry| decode(&entry.value)).unwrap_or(0))
}

/// Checks the restored counter, and tries the oldest lock. The lost cluster may have given it to another holder.
pub(super) async fn check_store(client: &Client) -> Option<()> {
    let found = counter(client).await?;
    let oldest = client.handle.with(move |world| {
        let lost = world.restore.facts.iter().find(|(_, fact)| *fact > Fact::Counter(found));
        if let Some((_, fact)) = lost {
            world.history.violated("restored", format!("the point has promised {fact:?}, but the counter is {found}"));
        }
        world.restore.truth.tokens.first().cloned()
    });
    let Some((lock, token)) = oldest.await else { return Some(()) };
    match write(client, &[Write::put("guarded", "late").fenced(lock, token)]).await? {
        Ok(_) => client.violated("numbers", format!("the token {token} of a lost cluster passes its fence")),
        Err(error) => drop(error.unmet()?),
    }
    Some(())
}

/// Takes locks, and raises the counter under each. The first lock is never released.
pub(super) async fn lock(client: &Client) -> Option<()> {
    while let Some(value) = client.next_value().await {
        let lock = format!("lock-{value}");
        let token = write(client, &[Write::acquire(lock.clone(), "holder", LONG_LEASE)]).await?.ok()?;
        let granted = (lock.clone(), token);
        let is_first = client.handle.with(move |world| {
            if let Some((_, last)) = world.restore.truth.tokens.last().filter(|(_, last)| *last >= token) {
                world.history.violated("numbers", format!("the token {token} follows {last}"));
            }
            world.restore.truth.tokens.push(granted);
            world.restore.truth.tokens.len() == 1
        });
        let is_first = is_first.await;
        write(client, &[Write::put(COUNTER, encode(value, 0)).fenced(lock.clone(), token)]).await?.ok()?;
        client.handle.act(move |world| world.acknowledge(Fact::Counter(value)));
        if !is_first {
            write(client, &[Write::release(lock, token)]).await?.ok()?;
        }
    }
    Some(())
}
