//! Compares the bytes of the source's topics with the room on the disks here (rule E16).

use std::collections::BTreeMap;

use millrace_cluster::size;
use millrace_host::Brokers;
use millrace_metadata::Image;
use millrace_metadata::config::DEFAULT_REPLICATION_FACTOR;

use super::checks::CheckResults;
use super::condition::Condition;
use crate::change::topics::DesiredState;
use crate::error::Result;
use crate::host::LocalCluster;
use crate::source::{self, Cluster, End};

/// Returns the bytes of one replica of each topic whose size is known.
///
/// The source tells only the bytes on its disks. The offsets in its remote store are taken to be as large as those.
pub(crate) async fn sizes(source: &dyn Brokers, cluster: &Cluster, tiered: &[String]) -> Result<BTreeMap<String, u64>> {
    let mut sizes = source::sizes(source, cluster).await?;
    let names = Vec::from_iter(tiered.iter().map(String::as_str));
    let read = |end| source::ends(source, cluster, &names, end);
    let start = read(End::Start).await;
    let local = read(End::LocalStart).await;
    let high = read(End::High).await;
    for name in tiered {
        let offsets = |from: &source::Ends| {
            let numbers = (0..).take(cluster.topics.get(name)?.leaders.len());
            numbers
                .map(|at| u128::try_from(high.of(name, at).ok()? - from.of(name, at).ok()?).ok())
                .sum::<Option<u128>>()
        };
        let scaled = |bytes: u64| match (offsets(&start)?, offsets(&local)?) {
            (all, local) if all == local => Some(bytes),
            (all, local) => u64::try_from((u128::from(bytes).checked_mul(all)?).checked_div(local)?).ok(),
        };
        let bytes = sizes.remove(name).and_then(scaled);
        sizes.extend(bytes.map(|bytes| (name.clone(), bytes)));
    }
    Ok(sizes)
}

/// Adds the brokers on which an even share of the topics that are still to copy does not fit.
pub(crate) async fn look(
    here: &dyn LocalCluster,
    image: &Image,
    wanted: &DesiredState,
    sizes: &BTreeMap<String, u64>,
    checks: &mut CheckResults<'_>,
) {
    let brokers = image.data_brokers().count().max(1) as u64;
    let mut needed = 0_u64;
    let own = image.replication_factor(DEFAULT_REPLICATION_FACTOR);
    for topic in &wanted.topics {
        let mirror = image.topic(&topic.name);
        if mirror.and_then(|ours| ours.adopted.as_ref()).is_some_and(|adopted| adopted.is_copied) {
            continue;
        }
        let replicas = mirror.map_or_else(|| own.max(topic.replication_factor), |ours| ours.replication_factor());
        match sizes.get(&topic.name) {
            Some(bytes) => {
                needed = needed.saturating_add(bytes.saturating_mul(brokers.min(replicas.unsigned_abs().into())))
            }
            None => checks.add(Condition::Space, [format!("the size of {} is unknown", topic.name)]),
        }
    }
    let share = needed / brokers;
    let rooms = here.rooms().await;
    for broker in image.data_brokers().map(|broker| broker.id).filter(|_| share > 0) {
        let room = rooms.get(&broker);
        let case = format!(
            "broker {broker} needs about {}, and has {}",
            size(share),
            room.map_or_else(|| "not answered".into(), |room| size(*room))
        );
        checks.add(Condition::Space, room.is_none_or(|room| *room < share).then_some(case));
    }
}
