//! Reports partitions that have begun empty although the store has their records, as after the loss of all replicas.
//!
//! A leader reads the store only once its log has records (rule B5). Until then nothing else shows the loss, and the
//! restore points from before it expire.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_replica::PartitionView;
use millrace_tier::{Call, Lane, PartitionPath, Request, Response};
use millrace_types::TopicPartition;

use crate::state::ServerState;

const INTERVAL: Duration = Duration::from_secs(2);

/// Lists the folder of each empty partition that this broker leads, once and one at a time.
pub(super) async fn run(shared: Arc<ServerState>) {
    let (directory, mut checked) = (&shared.node.directory, BTreeSet::<TopicPartition>::new());
    loop {
        tokio::time::sleep(INTERVAL).await;
        let image = directory.image();
        if !image.tiering().is_used() || !directory.store().is_verified() {
            continue;
        }
        let empty = directory.partitions_where(leads_empty_log);
        checked = empty.iter().map(|view| view.partition).filter(|partition| checked.contains(partition)).collect();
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
                tracing::error!(
                    topic = &*topic.name,
                    partition,
                    "the partition is empty, but the remote store has records of it. `millrace topic restore` brings \
                     them back from a restore point before the loss, until that point expires"
                );
            }
        }
    }
}

fn leads_empty_log(view: &PartitionView) -> bool {
    view.leader_epoch().is_some() && view.log.log_end() == 0
}
