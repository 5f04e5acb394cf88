//! A source of orders, an exactly-once job that deletes its input, and two jobs without transactions.

use millrace_protocol::Record;
use millrace_types::Offset;

use super::Fact;
use super::client::{Client, Place};
use crate::observed::Value;
use crate::workload::decode;
use crate::world::World;

/// The source writes each order to both partitions in one transaction.
pub(super) const ORDERS: [Place; 2] = [("orders", 0), ("orders", 1)];
/// The job writes each order of the first partition to both of these.
pub(super) const INVOICES: [Place; 2] = [("invoices", 0), ("invoices", 1)];
/// The copier writes each order of the second partition at least once.
pub(super) const COPIES: Place = ("copies", 0);
/// The connector writes each value here, and after the acknowledgement to [`POSITIONS`].
pub(super) const READINGS: Place = ("readings", 0);
pub(super) const POSITIONS: Place = ("positions", 0);

const JOB: &str = "job";
const COPIER: &str = "copier";

pub(super) fn values(records: &[Record]) -> Vec<Value> {
    records.iter().filter_map(|record| decode(record.value.as_deref()?)).collect()
}

pub(super) async fn order(client: &Client) -> Option<()> {
    let mut producer = client.producer("source").await?;
    while let Some(value) = client.next_value().await {
        client.begin(&producer, ORDERS).await?;
        for place in ORDERS {
            client.send(place, &[value], Some(&mut producer)).await?;
        }
        let commits = client.chance(85).await;
        client.end(&producer, commits).await?;
        if commits {
            client.handle.act(move |world| world.acknowledge(Fact::Order(value)));
        }
    }
    Some(())
}

/// Reads the next orders. Returns nothing once the source has ended, and all are read.
async fn poll(client: &Client, place: Place, position: &mut Offset) -> Option<Vec<Value>> {
    loop {
        client.next_value().await;
        let has_ended = client.handle.with(|world| world.restore.has_all_orders).await;
        let read = client.fetch(place, *position).await?;
        *position = read.next.0;
        if !read.records.is_empty() || (has_ended && read.is_last && *position >= read.high_watermark) {
            return Some(values(&read.records));
        }
    }
}

pub(super) async fn invoice(client: &Client) -> Option<()> {
    let mut producer = client.producer(JOB).await?;
    let mut committed = client.position(JOB, ORDERS[0]).await?.max(0);
    loop {
        let mut position = committed;
        let orders = poll(client, ORDERS[0], &mut position).await?;
        if orders.is_empty() {
            return Some(());
        }
        client.begin(&producer, INVOICES).await?;
        for place in INVOICES {
            client.send(place, &orders, Some(&mut producer)).await?;
        }
        client.commit_in(&producer, ORDERS[0], position).await?;
        let commits = client.chance(85).await;
        client.end(&producer, commits).await?;
        // The offset of the transaction before is stable, since this one could begin.
        if commits && client.chance(30).await && client.handle.with(|world| world.points_know(JOB)).await {
            client.delete(ORDERS[0], committed).await?;
        }
        committed = if commits { position } else { committed };
    }
}

pub(super) async fn copy(client: &Client) -> Option<()> {
    let mut position = client.position(COPIER, ORDERS[1]).await?.max(0);
    loop {
        let orders = poll(client, ORDERS[1], &mut position).await?;
        if orders.is_empty() {
            return Some(());
        }
        client.send(COPIES, &orders, None).await?;
        client.commit(COPIER, ORDERS[1], position).await?;
    }
}

pub(super) async fn connect(client: &Client) -> Option<()> {
    while let Some(value) = client.next_value().await {
        client.send(READINGS, &[value], None).await?;
        client.send(POSITIONS, &[value], None).await?;
        client.handle.pause(60_000).await;
    }
    Some(())
}

impl World {
    pub(super) fn has_ordered(&self) -> bool {
        self.restore.facts.iter().any(|(at, fact)| *at > 0 && matches!(fact, Fact::Order(_)))
    }

    /// Until its anchors exist, a point protects only the input of the groups that it has.
    fn points_know(&self, group: &str) -> bool {
        self.points().next_back().is_some_and(|(_, point)| point.groups.contains_key(group))
    }
}
