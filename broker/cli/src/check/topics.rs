//! Reports the logs whose topic the metadata lack, and gives those of a single broker their topics back.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::config::NODE_ID;
use millrace_metadata::{
    LostTopic, Traces, hold_deletions, recall_tiering, skip_epochs, skip_own_numbers, snapshot_records,
};
use millrace_server::clock::Clock;
use millrace_server::config::Config;
use millrace_storage::small_files::noted_start_number;
use millrace_storage::wal::HardState;
use millrace_storage::{DataDir, Severity, first_key, list_logs, partition_dir};
use millrace_types::{BrokerId, TopicId, TopicPartition};

use super::Failure;
use super::journals::Opened;
use super::report::Report;

/// A folder with a higher partition is no log that a broker has created.
const MAX_PARTITION: i32 = 1 << 20;

pub(super) fn recreate(
    config: &Config,
    data_dir: &DataDir,
    opened: &mut Opened,
    report: &mut Report,
) -> Result<(), Failure> {
    let logs = list_logs(&**data_dir.disk())?;
    let unknown: Vec<TopicPartition> = logs.iter().copied().filter(|log| is_unknown(opened, *log)).collect();
    for log in &unknown {
        let dir = partition_dir(*log);
        let what = "the metadata neither list nor have deleted its topic";
        report.add(Severity::Corruption, &dir, what, "keeps the log, and does not serve it");
        if opened.is_alone {
            report.repair(&dir, "creates its topic again");
        }
    }
    if !opened.is_alone && !unknown.is_empty() {
        let way = "start the broker, which gets its topics from the other brokers. If health then shows `unknown-logs`, \
                   `millrace restore print FILE` reads their segments";
        report.left.push(way.to_owned());
    }
    if !opened.is_alone || (unknown.is_empty() && !opened.has_lost) {
        return Ok(());
    }
    let stateless: Vec<_> = unknown.into_iter().filter(|log| opened.wal.partition(*log).is_none()).collect();
    opened.wal.write(&data_dir.states_of(&stateless)?)?;
    opened.wal.flush()?;
    let mut traces = Traces::default();
    data_dir.earlier_metadata(|bytes, records| traces.add(bytes, records.iter().map(|record| &**record)))?;
    let identity = data_dir.identity();
    if opened.image.epoch() == 0 {
        let voted = opened.wal.partitions().find_map(|(_, state)| Some(state.voted_for?.0));
        let configured = i32::try_from(config.broker.get(NODE_ID)).map_or(BrokerId(1), BrokerId);
        let cluster = identity.cluster_id.clone();
        let broker = voted.unwrap_or(configured);
        traces.found_again(&mut opened.image, cluster, broker, identity.directory_id)?;
        skip_own_numbers(&mut opened.image, noted_start_number(&**data_dir.disk()));
    }
    let broker = *opened.image.brokers().keys().next().ok_or("the metadata have no broker")?;
    for (id, lost) in lost_topics(data_dir, opened, &logs)? {
        report.topics.extend(traces.recreate(&mut opened.image, broker, id, &lost)?);
    }
    for (log, state) in opened.wal.partitions() {
        if recall_tiering(&mut opened.image, log.topic, state.tier.known_folder(), state.tier.local_start > 0)? {
            report.repair(&partition_dir(log), "turns tiering on again for its topic, since the store has its records");
        }
    }
    let held = hold_deletions(&mut opened.image, |id| report.topics.iter().any(|topic| topic.id == id))?;
    held.into_iter().for_each(|sentence| report.lose(sentence));
    name_lost_folders(opened, report);
    skip_epochs(&mut opened.image, Clock::start().now().wall, opened.wal.starts().current.incarnation);
    let records = snapshot_records(&opened.image)?;
    Ok(opened.metadata.snapshot(&records.iter().map(Vec::as_slice).collect::<Vec<_>>())?)
}

/// Reports the recreated topics that may have earlier records in a folder of the store which no file names.
fn name_lost_folders(opened: &Opened, report: &mut Report) {
    let lacks_front = |(log, state): &(TopicPartition, &HardState)| {
        let folder = opened.image.topic_by_id(log.topic).and_then(|topic| topic.tiering.folder.as_ref());
        (state.log_start > Some(0) || state.tier.local_start > 0)
            && folder.is_none_or(|own| own.id != state.tier.known_folder())
    };
    let ids: BTreeSet<TopicId> = opened.wal.partitions().filter(lacks_front).map(|(log, _)| log.topic).collect();
    for topic in report.topics.clone().iter().filter(|topic| ids.contains(&topic.id)) {
        report.lose(format!(
            "{} has only the records on this disk. If it was tiered, the earlier ones stay in the store: run `millrace \
             restore --from STORE` on a new broker instead, and do not start this one.",
            topic.name
        ));
    }
}

fn is_unknown(opened: &Opened, partition: TopicPartition) -> bool {
    !opened.image.lists(partition) && !opened.image.has_deleted(partition.topic)
}

/// Describes the topics with unknown partitions. An empty partition has only a state in the write-ahead log.
fn lost_topics(
    data_dir: &DataDir,
    opened: &Opened,
    logs: &BTreeSet<TopicPartition>,
) -> Result<BTreeMap<TopicId, LostTopic>, Failure> {
    let mut topics: BTreeMap<TopicId, LostTopic> = BTreeMap::new();
    for (partition, state) in opened.wal.partitions().filter(|(partition, _)| is_unknown(opened, *partition)) {
        if partition.partition > MAX_PARTITION {
            return Err(format!("{} is no log of a broker; move it away", partition_dir(partition).display()).into());
        }
        let topic = topics.entry(partition.topic).or_default();
        topic.partitions = topic.partitions.max(usize::try_from(partition.partition)? + 1);
        topic.has_log |= logs.contains(&partition);
        topic.folder = topic.folder.max(state.tier.known_folder());
        topic.first_keys.extend(first_key(&**data_dir.disk(), partition)?.map(|key| key.to_vec()));
    }
    Ok(topics)
}
