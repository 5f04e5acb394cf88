//! Finds the partitions that refuse producers because they hold more jobs or keys than their topic allows.

use std::sync::Arc;

use millrace_cluster::Directory;
use millrace_cluster::concern::Concern;
use millrace_replica::PartitionView;

/// The most topics of each kind that one broker names in the cluster's health.
const MAX_CONCERNS: usize = 10;

/// Returns a concern for each topic whose queue or keys make this broker refuse writes.
pub(crate) fn concerns(directory: &Directory) -> Vec<Concern> {
    let queues = topics(directory, |view| view.queue_refusal().is_some()).map(|name| {
        let summary = format!("Topic:{name} refuses producers, because a queue has too many unfinished jobs");
        let advice = "Add workers, or raise the topic's queue.max.bytes. `millrace explain TOPIC` names the queue.";
        Concern { topic: Some(name), ..Concern::new("queue-full", summary, advice) }
    });
    let stores = topics(directory, PartitionView::has_too_many_keys).map(|name| {
        let summary = format!("Topic:{name} refuses all writes, because its keys exceed conditional.append.max.bytes");
        let advice =
            "Raise that limit. Until then, a key-value store also refuses reads by key, and deletes no records.";
        Concern { topic: Some(name), ..Concern::new("too-many-keys", summary, advice) }
    });
    queues.chain(stores).collect()
}

fn topics(directory: &Directory, is_full: fn(&PartitionView) -> bool) -> impl Iterator<Item = String> {
    let image = directory.image();
    let mut full = directory.partitions_where(is_full);
    full.dedup_by_key(|view| view.partition.topic);
    let name = move |view: Arc<PartitionView>| Some(image.topic_by_id(view.partition.topic)?.name.to_string());
    full.into_iter().filter_map(name).take(MAX_CONCERNS)
}
