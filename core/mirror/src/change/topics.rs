//! Gives the mirrors the partitions and settings of the source's topics (rule E9).

use std::collections::BTreeMap;

use millrace_ask::Brokers;
use millrace_metadata::adoption::{AdoptionCommand, MirrorTopic};
use millrace_metadata::{Carrier, Image};
use serde::{Deserialize, Serialize};

use super::propose::{BATCH, propose_all};
use super::scope::Scope;
use crate::error::{Error, Result};
use crate::host::Here;
use crate::source::{self, Cluster};

/// The most partitions in a command with several topics.
const PARTITIONS_PER_COMMAND: i32 = 2_000;

/// A setting of the source that does not apply here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// The key.
    pub key: String,
    /// The value at the source.
    pub value: String,
    /// The reason why it is left out.
    pub reason: String,
    /// The topics that have the value.
    pub topics: Vec<String>,
}

/// The state that some mirrors should have.
#[derive(Default)]
pub(crate) struct Wanted {
    /// The topics whose settings could be read. Without them, a mirror could lack its compaction.
    pub(crate) topics: Vec<MirrorTopic>,
    pub(crate) left_out: Vec<LeftOut>,
    pub(crate) errors: Vec<Error>,
}

/// Reads the settings of the source's topics `names`.
pub(crate) async fn read(source: &dyn Brokers, image: &Image, cluster: &Cluster, names: &[&str]) -> Result<Wanted> {
    let carrier = Carrier::new(image);
    let (mut wanted, mut left_out) = (Wanted::default(), BTreeMap::<_, Vec<String>>::new());
    // Each request lets the thread do other work, and bounds the settings in memory.
    for names in names.chunks(source::BATCH) {
        for (&name, config) in names.iter().zip(source::configs(source, cluster, names).await?) {
            let Some(topic) = cluster.topics.get(name) else { continue };
            let Ok(config) = config.map_err(|error| wanted.errors.push(error)) else { continue };
            let carried = carrier.carry(name, topic.replicas, &config.values);
            for one in carried.left_out.into_iter().filter(|one| one.is_refused || config.set.contains(&one.key)) {
                left_out.entry((one.key, one.value, one.reason)).or_default().push(name.to_owned());
            }
            wanted.topics.push(MirrorTopic {
                name: name.to_owned(),
                source_id: topic.id,
                partitions: topic.leaders.len().try_into().unwrap_or(i32::MAX),
                replication_factor: topic.replicas,
                leader_epoch: topic.leaders.iter().map(|leader| leader.epoch).fold(0, i32::max),
                configs: carried.configs,
            });
        }
    }
    let row = |((key, value, reason), topics)| LeftOut { key, value, reason, topics };
    Ok(Wanted { left_out: left_out.into_iter().map(row).collect(), ..wanted })
}

/// Creates, grows and configures the mirrors that differ from `topics`.
pub(crate) async fn follow(here: &dyn Here, scope: &Scope, topics: &[MirrorTopic]) -> Result<()> {
    let before = due(&scope.image, topics);
    let (mut batches, mut partitions) = (Vec::<Vec<MirrorTopic>>::new(), 0_i32);
    for &topic in &before {
        partitions = partitions.saturating_add(topic.partitions);
        match batches.last_mut() {
            Some(batch) if batch.len() < BATCH && partitions <= PARTITIONS_PER_COMMAND => batch.push(topic.clone()),
            _ => {
                batches.push(vec![topic.clone()]);
                partitions = topic.partitions;
            }
        }
    }
    let commands = batches.into_iter().map(|batch| AdoptionCommand::Mirror(scope.reading.clone(), batch));
    let differing = || due(&here.image(), before).iter().map(|topic| format!("topic {}", topic.name)).collect();
    propose_all(here, commands.collect(), differing).await
}

fn due<'a>(image: &Image, topics: impl IntoIterator<Item = &'a MirrorTopic>) -> Vec<&'a MirrorTopic> {
    let carrier = Carrier::new(image);
    topics.into_iter().filter(|topic| carrier.is_due(topic)).collect()
}
