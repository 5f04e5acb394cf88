//! Invariant I55: after all restores, each input has exactly one output, and each record has its schema.
//!
//! In detail:
//!
//! - The newest restore point lacks no object, and has everything that was acknowledged before it.
//! - Each input record has exactly one output of the exactly-once job, and at least one of the copying job without
//!   transactions.
//! - The registry has the schema of each record.
//! - No schema id or fencing token is given out twice, and no write with an old token passes a fence.
//! - Objects with records that were written after the point stay in the store.

use millrace_schemas::registry::{Id, Registry};

use super::Fact;
use super::client::{Client, Place};
use super::jobs::{COPIES, INVOICES, ORDERS, values};
use super::numbers::{self, EVENTS};
use crate::coverage::Case;
use crate::observed::Value;
use crate::world::World;

async fn read_all(client: &Client, place: Place) -> Option<Vec<Value>> {
    Some(values(&client.read_to_end(place, 0).await?))
}

pub(super) async fn judge(client: &Client) -> Option<()> {
    let orders = read_all(client, ORDERS[1]).await?;
    let copies = read_all(client, COPIES).await?;
    for place in INVOICES {
        let invoices = read_all(client, place).await?;
        if invoices != orders {
            client.violated("restored", format!("{place:?} has {invoices:?} for the orders {orders:?}"));
        }
    }
    if let Some(order) = orders.iter().find(|order| !copies.contains(order)) {
        client.violated("restored", format!("the order {order} has no copy"));
    }
    let events = read_all(client, EVENTS).await?;
    let mut registry = Registry::default();
    numbers::catch_up(client, &mut registry).await?;
    client.handle.act(move |world| {
        world.run_drills(100);
        let result = world.check_restored(&orders, &events, &mut registry);
        result.unwrap_or_else(|text| world.history.violated("restored", text));
    });
    Some(())
}

impl World {
    fn check_restored(&mut self, orders: &[Value], events: &[Value], registry: &mut Registry) -> Result<(), String> {
        let truth = &self.restore.truth;
        for (id, schema) in &truth.ids {
            let is_lost = !numbers::has(registry, *id, *schema);
            self.history.coverage.count(Case::LostId, is_lost);
            if is_lost && events.iter().any(|used| Id::try_from(*used) == Ok(*id)) {
                return Err(format!("a record has the id {id}, but the registry lacks its schema"));
            }
        }
        let is_missing = |fact: &Fact| matches!(fact, Fact::Order(order) if !orders.contains(order));
        if let Some((_, fact)) = self.restore.facts.iter().find(|(_, fact)| is_missing(fact)) {
            return Err(format!("{fact:?} was acknowledged before the point, but is missing"));
        }
        let gone = truth.later.iter().find(|path| !self.tiering.store.objects.contains_key(*path));
        gone.map_or(Ok(()), |path| Err(format!("{path} has records after a point, but was deleted")))
    }
}
