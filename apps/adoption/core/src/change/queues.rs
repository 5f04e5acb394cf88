//! Gives the share groups that read mirrors the settings that they have at the source (rule E18).
//!
//! The link's requests ask for a queue's additional data with the tagged field 10,020, which Kafka and Millrace 0.1.3
//! ignore. The parts of a queue are handled as follows:
//!
//! - Records: A Fetch with the field also gets delayed jobs that are not yet due.
//! - Settings: A share group gets the source's settings while it reads a mirror, or while a mirror's settings name it
//!   as a queue of that topic. Unlike offsets, settings are copied without waiting for records. A queue loses the
//!   settings that it lacks at the source. If this cluster refuses one setting, the others are still copied.
//! - Deletion: When the source deletes a queue, its topic no longer names it. Before the mirror follows that change,
//!   the executor reads the queue's settings once more, so that they are deleted here too. A mirror whose source topic
//!   is gone keeps its queue.
//! - Settings that the link may not read: If the link's user may not read a share group's settings, a promotion is
//!   refused if a mirror lists the group as its queue, or if any mirror takes dead letters.
//! - Delivery state: DescribeShareGroupOffsets with the field returns it for each partition that the user may read. It
//!   is imported with the start offset (E10), up to our log end. Workers' locks end, and the locked deliveries do not
//!   count.
//! - Dead letters: An imported state writes none before the promotion. A dead letter without a copy of its job names
//!   the job only by its offset, in a header. After a `return`, the source may have another record at that offset. So
//!   `return` renames that header to `__dlq.errors.returned.offset`, and a redrive refuses the letter.
//! - `return`: After the start offsets, AlterShareGroupOffsets with the field sets the delivery state, with translated
//!   offsets. Changed settings return too, except those for dead letters, which would then be written with the
//!   permissions of the link's user.
//!
//! Each round of the executor reads the whole delivery state of a queue. That takes 6 to 25 bytes for each unfinished
//! job that the group's coordinator tracks, which excludes the jobs that it has not read yet. Our coordinator stores
//! the state in pages of 64 offsets, and writes only those that have changed. A response has at most 48 MiB of delivery
//! states, and only the start offsets of the partitions that do not fit.
//!
//! A source that runs Millrace 0.1.3 serves neither a delayed job nor the records after it until the job is due. The
//! import of all groups' offsets then waits for these records (E10), since they may be the output of any group.

use std::collections::BTreeMap;

use millrace_host::Brokers;
use millrace_metadata::config::{DEAD_LETTER_TOPIC, TAKES_DEAD_LETTERS, is_queue_key};

use super::group_settings::set;
use crate::error::Error;
use crate::host::LocalCluster;
use crate::source::{self, Cluster, Config, Group};

/// The reasons why share groups here differ from those of the source.
#[derive(Default)]
pub(crate) struct Followed {
    /// The reasons why queues lack settings.
    pub(crate) errors: Vec<Error>,
    /// The same for other share groups, which work without them.
    pub(crate) notes: Vec<Error>,
    /// Each queue with its dead-letter topic.
    pub(crate) targets: Vec<(String, String)>,
}

/// Follows the queues that the mirrors `topics` name, and those of `groups` that are share groups with offsets.
pub(crate) async fn follow(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    cluster: &Cluster,
    topics: &[&str],
    groups: &[Group],
) -> Followed {
    let image = here.image();
    let mut followed = Followed::default();
    // Each group has a mirror whose promotion ends the copy of its settings.
    let mut mirrors = BTreeMap::<&str, &str>::new();
    for topic in topics.iter().filter_map(|name| image.topic(name)) {
        mirrors.extend(topic.settings.queues.iter().map(|id| (&**id, &*topic.name)));
    }
    let named = mirrors.clone();
    for group in groups.iter().filter(|group| group.is_share) {
        mirrors.extend(group.offsets.keys().next().map(|(topic, _)| (group.id.as_str(), topic.as_str())));
    }
    let ids: Vec<&str> = mirrors.keys().copied().collect();
    // The topics of 0.1.3 name no queues, so only a dead-letter topic shows that a group may be one.
    let has_targets = !ids.is_empty()
        && image.unsorted_topics().any(|topic| topic.is_mirror() && TAKES_DEAD_LETTERS.is_true_in(&topic.overrides));
    for ((id, mirror), config) in mirrors.into_iter().zip(source::group_configs(source, cluster, &ids).await) {
        let (is_queue, result) = match config {
            Ok(Config { values, .. }) => {
                followed.targets.extend(values.get(DEAD_LETTER_TOPIC.name).map(|topic| (id.to_owned(), topic.clone())));
                // A mirror whose topic is gone has the only copy of its jobs, so it keeps its queue.
                let origin = named.get(id).and_then(|name| cluster.origin_of(image.topic(name)?));
                let is_queue = origin.is_some() || values.keys().any(|key| is_queue_key(key));
                (is_queue, set(here, id, mirror, &values, is_queue).await)
            }
            Err(error) => (has_targets || named.contains_key(id), Err(error)),
        };
        let list = if is_queue { &mut followed.errors } else { &mut followed.notes };
        list.extend(result.err());
    }
    followed
}
