//! Gives the mirrors the partitions and settings of the source's topics (rule E9).
//!
//! The rules, by subject:
//!
//! - Replicas: A mirror gets our `default.replication.factor` or the source's number of replicas, whichever is higher,
//!   but no more replicas than we have brokers. `min.insync.replicas` is lowered to fit.
//! - Settings that our operator controls: These are `flush.*`, `remote.*`, `local.*`, `ack.policy`,
//!   `unclean.recovery.strategy`, `preallocate`, `file.delete.delay.ms` and the throttled replicas. `adopt recopy`
//!   keeps them.
//! - All other settings: They follow the source, and a client's change is refused. A value that equals our default is
//!   stored on the mirror only for `cleanup.policy`, `delete.retention.ms` and `retention.*`, and for keys that are set
//!   on the source's topic.
//! - Inherited settings: The source's topic inherits some values from its brokers' settings. The mirror stores them as
//!   its own, and lists their keys in its entry `derived.keys`. DescribeConfigs shows them as defaults, and an
//!   AlterConfigs after the promotion keeps them.
//! - Stopped mirrors (E8): They keep their settings, since the source's may belong to a new topic of the same name. If
//!   the source has no topic ids, a change of settings waits until a later fetch of each partition has shown that the
//!   topic is still the same.
//! - Topics deleted here: A deleted mirror is created again. A deleted topic that had been promoted is not mirrored
//!   again by this link.

use std::collections::BTreeMap;

use millrace_host::{Brokers, Cause};
use millrace_metadata::adoption::{AdoptionCommand, MirrorTopic};
use millrace_metadata::config::{DELIVERY_MODE, QUEUE_MAX_BYTES, REMOTE_STORAGE_ENABLE};
use millrace_metadata::{Image, SettingsCopier, Topic};
use millrace_mutation::mutation;
use millrace_types::TopicPartition;
use serde::{Deserialize, Serialize};

use super::propose::{ITEMS_PER_COMMAND, propose_all};
use super::queues;
use super::scope::Scope;
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::source::{self, Cluster};
use crate::timing::Timing;

/// The most partitions in a command with several topics.
const PARTITIONS_PER_COMMAND: i32 = 2_000;

/// Parts of the keys whose values no client notices.
const HARMLESS: [&str; 6] = ["segment.", "index.", ".level", "unclean.", "min.insync.", ".decompressed."];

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
pub(crate) struct DesiredState {
    /// The topics whose settings could be read. Without them, a mirror could lack its compaction.
    pub(crate) topics: Vec<MirrorTopic>,
    pub(crate) left_out: Vec<LeftOut>,
    /// The values that Millrace refuses, and without which a topic would keep or take other records.
    pub(crate) refused: Vec<String>,
    /// The topics that the source writes in format 0 or 1.
    pub(crate) old_formats: Vec<String>,
    /// The topics with records in a remote store.
    pub(crate) tiered: Vec<String>,
    /// The scheduled topics of a source that serves no record before it is due.
    pub(crate) withheld: Vec<String>,
    pub(crate) errors: Vec<Error>,
}

/// Reads the settings of the source's topics `names`.
pub(crate) async fn read(
    source: &dyn Brokers,
    image: &Image,
    cluster: &Cluster,
    names: &[&str],
) -> Result<DesiredState> {
    let carrier = SettingsCopier::new(image);
    let mut wanted = DesiredState::default();
    let mut left_out = BTreeMap::<_, Vec<String>>::new();
    // Each request lets the thread do other work, and bounds the settings in memory.
    for names in names.chunks(source::ITEMS_PER_REQUEST) {
        for (&name, config) in names.iter().zip(source::configs(source, cluster, names).await?) {
            let Some(topic) = cluster.topics.get(name) else { continue };
            let Ok(config) = config.map_err(|error| wanted.errors.push(error)) else { continue };
            let mut carried = carrier.carry(name, topic.replicas, &config.values);
            carrier.keep_sources(&mut carried, &config.own);
            let value = |key: &str| config.values.get(key).map_or("", String::as_str);
            wanted.old_formats.extend(config.has_old_format().then(|| name.to_owned()));
            // The releases that know this key serve a link all records.
            if value(DELIVERY_MODE.name) == "scheduled" && !config.values.contains_key(QUEUE_MAX_BYTES.name) {
                wanted.withheld.push(format!(
                    "upgrade the source, or the copy of {name} and all offsets wait at each delayed job"
                ));
            }
            let is_tiered =
                [REMOTE_STORAGE_ENABLE.name, "confluent.tier.enable"].iter().any(|key| value(key) == "true");
            wanted.tiered.extend(is_tiered.then(|| name.to_owned()));
            for one in carried.left_out.into_iter().filter(|one| one.is_refused || config.set.contains(&one.key)) {
                if one.is_refused && !HARMLESS.iter().any(|part| one.key.contains(part)) {
                    wanted.refused.push(format!("{name} has {}={}", one.key, one.value));
                }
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
    Ok(DesiredState { left_out: left_out.into_iter().map(row).collect(), ..wanted })
}

/// Creates, grows and configures the mirrors that differ from `topics`.
pub(crate) async fn follow(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    scope: &Scope,
    topics: &[MirrorTopic],
) -> Result<()> {
    let mut before = due(&scope.image, topics);
    let mirrors: Vec<&Topic> = before.iter().filter_map(|topic| Some(&**scope.image.topic(&topic.name)?)).collect();
    let doubted = doubted(source, here, timing, mirrors).await?;
    let all = before.clone();
    before.retain(|topic| !doubted.contains_key(&topic.name));
    follow_queues(source, here, &scope.image, &before).await?;
    let mut batches = Vec::<Vec<MirrorTopic>>::new();
    let mut partitions = 0_i32;
    for &topic in &before {
        partitions = partitions.saturating_add(topic.partitions);
        match batches.last_mut() {
            Some(batch) if batch.len() < ITEMS_PER_COMMAND && partitions <= PARTITIONS_PER_COMMAND => {
                batch.push(topic.clone())
            }
            _ => {
                batches.push(vec![topic.clone()]);
                partitions = topic.partitions;
            }
        }
    }
    let commands = batches.into_iter().map(|batch| AdoptionCommand::Mirror(scope.reading.clone(), batch));
    let running = all.into_iter().filter(|topic| doubted.get(&topic.name) != Some(&Doubt::Stopped));
    let differing = || due(&here.image(), running).iter().map(|topic| format!("topic {}", topic.name)).collect();
    propose_all(here, commands.collect(), differing).await
}

/// Follows the queues of mirrors that are about to change. Afterwards, nothing names one that the source has deleted.
#[mutation(KeepDeletedQueue => Ok(()))]
async fn follow_queues(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    image: &Image,
    changing: &[&MirrorTopic],
) -> Result<()> {
    let mut names: Vec<&str> = changing.iter().map(|topic| topic.name.as_str()).collect();
    names.retain(|name| image.topic(name).is_some_and(|topic| !topic.settings.queues.is_empty()));
    if names.is_empty() {
        return Ok(());
    }
    let followed = queues::follow(source, here, &source::cluster(source).await?, &names, &[]).await;
    followed.errors.into_iter().find(Cause::may_pass).map_or(Ok(()), Err)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Doubt {
    Stopped,
    Unconfirmed,
}

/// Returns those of `mirrors` for which the settings that were just read may be those of a later topic of their name.
/// Its retention could delete the only copy. Without topic ids, only a later fetch shows that the topic is the same.
#[mutation(SettingsOfAnyTopic => Ok(BTreeMap::new()))]
async fn doubted(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    mirrors: Vec<&Topic>,
) -> Result<BTreeMap<String, Doubt>> {
    if mirrors.is_empty() {
        return Ok(BTreeMap::new());
    }
    let cluster = source::cluster(source).await?;
    let first = here.reports().await;
    let deadline = here.now().instant.after(timing.retry_budget / 2);
    let mut reports = first.clone();
    loop {
        let doubt = |topic: &&Topic| {
            let mut all = (0..topic.partition_count()).map(|number| TopicPartition::new(topic.id, number));
            let origin = cluster.origin_of(topic);
            let is_confirmed =
                |at| reports.get(&at).zip(first.get(&at)).is_some_and(|(new, old)| new.is_confirmed_since(old));
            let doubt =
                if origin.is_none() || all.clone().any(|at| reports.get(&at).is_some_and(|it| it.stop.is_some())) {
                    Doubt::Stopped
                } else if origin.is_some_and(|theirs| theirs.id.is_some()) && topic.public_id() != topic.id
                    || all.all(is_confirmed)
                {
                    return None;
                } else {
                    Doubt::Unconfirmed
                };
            Some((topic.name.to_string(), doubt))
        };
        let doubts: BTreeMap<String, Doubt> = mirrors.iter().filter_map(doubt).collect();
        if doubts.values().all(|doubt| *doubt == Doubt::Stopped) || here.now().instant >= deadline {
            return Ok(doubts);
        }
        here.sleep(timing.poll).await;
        reports = here.reports().await;
    }
}

fn due<'a>(image: &Image, topics: impl IntoIterator<Item = &'a MirrorTopic>) -> Vec<&'a MirrorTopic> {
    let carrier = SettingsCopier::new(image);
    topics.into_iter().filter(|topic| carrier.is_due(topic)).collect()
}
