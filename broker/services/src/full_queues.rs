//! Finds the partitions that refuse producers because a queue has too many unfinished jobs.

use millrace_cluster::Directory;
use millrace_cluster::concern::Concern;

/// The most topics that one broker names in the cluster's health.
const MAX_CONCERNS: usize = 10;

/// Returns a concern for each topic in which this broker refuses jobs.
pub(crate) fn concerns(directory: &Directory) -> Vec<Concern> {
    let (image, mut full) = (directory.image(), directory.partitions_where(|view| view.queue_refusal().is_some()));
    full.dedup_by_key(|view| view.partition.topic);
    let concern = |name: String| {
        let summary = format!("Topic:{name} refuses producers, because a queue has too many unfinished jobs");
        let advice = "Add workers, or raise the topic's queue.max.bytes. `millrace explain TOPIC` names the queue.";
        Concern { topic: Some(name), ..Concern::new("queue-full", summary, advice) }
    };
    let names = full.iter().filter_map(|view| Some(image.topic_by_id(view.partition.topic)?.name.to_string()));
    names.take(MAX_CONCERNS).map(concern).collect()
}
