//! Reports partitions that have begun empty although the store has their records, as after the loss of all replicas.
//!
//! A leader reads the store only once its log has records (rule B5). Until then this task lists the objects.
//! Afterwards the manifest remembers the loss (rule B7).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_replica::PartitionView;
use millrace_tier::{Call, EMPTY_LOG, LOST_LOG, Lane, PartitionPath, Request, Response};
use millrace_types::TopicPartition;

use crate::state::ServerState;

const INTERVAL: Duration = Duration::from_secs(2);

/// Lists the folder of each empty partition that this broker leads, once and one at a time.
pub(super) async fn run(shared: Arc<ServerState>) {
    let directory = &shared.node.directory;
    let mut checked = BTreeSet::<TopicPartition>::new();
    let mut lost = BTreeSet::<TopicPartition>::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let image = directory.image();
        if !image.tiering().is_used() || !directory.store().is_verified() {
            continue;
        }
        let empty = directory.partitions_where(leads_empty_log);
        checked = empty.iter().map(|view| view.partition).filter(|partition| checked.contains(partition)).collect();
        let has_folder = |topic| image.topic_by_id(topic).is_some_and(|topic| topic.settings.tier.is_some());
        let is_lost = |view: &PartitionView| {
            let swept = view.tier_status().and_then(|status| status.has_lost_log);
            swept.unwrap_or_else(|| view.leader_epoch().is_some() && lost.contains(&view.partition))
        };
        let known = directory.partitions_where(is_lost);
        lost = known.iter().map(|view| view.partition).filter(|partition| has_folder(partition.topic)).collect();
        for view in empty {
            // A mirror copies its records again from its source.
            let Some(topic) = image.topic_by_id(view.partition.topic).filter(|it| !it.is_mirror()) else { continue };
            let Some(tier) = topic.settings.tier.as_ref().filter(|_| !checked.contains(&view.partition)) else {
                continue;
            };
            let partition = view.partition.partition;
            let request = Request::List { folder: PartitionPath::new(&tier.path, partition).objects(), after: None };
            let (done, listed) = tokio::sync::oneshot::channel();
            shared.store.call(Call::new(Lane::Control, request, move |outcome| drop(done.send(outcome))));
            let Ok(Ok(Response::Page { objects, .. })) = listed.await else { break };
            checked.insert(view.partition);
            if !objects.is_empty() && leads_empty_log(&view) {
                // A takeover at a point leaves the later objects behind on purpose.
                if !tier.is_restored {
                    lost.insert(view.partition);
                }
                tracing::error!(
                    topic = &*topic.name,
                    partition,
                    "{EMPTY_LOG}. `millrace topic restore --replace` brings them back from a restore point"
                );
            }
        }
        directory.store().set_empty_log(lost.iter().find_map(|at| {
            let topic = image.topic_by_id(at.topic).filter(|it| !it.is_mirror())?;
            let cause = if checked.contains(at) { EMPTY_LOG } else { LOST_LOG };
            Some(format!("partition {} of {}: {cause}", at.partition, topic.name))
        }));
    }
}

fn leads_empty_log(view: &PartitionView) -> bool {
    view.leader_epoch().is_some() && view.log.log_end() == 0
}
