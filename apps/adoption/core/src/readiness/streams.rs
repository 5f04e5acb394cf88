//! Names what streams groups would lack after a promotion (rule E19).

use std::collections::BTreeSet;

use millrace_host::Brokers;
use millrace_metadata::membership::Feature;
use millrace_mutation::mutation;

use super::checks::CheckResults;
use super::condition::Condition;
use crate::change::streams;
use crate::host::LocalCluster;
use crate::source::{self, Cluster, Group};

/// Checks the streams groups that use one of the mirrors `topics`, which are to be promoted, and follows their settings.
#[mutation(PromoteWithoutChangelog)]
pub(crate) async fn look(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    cluster: &Cluster,
    topics: &[&str],
    groups: &[Group],
    checks: &mut CheckResults<'_>,
) {
    let Some(topologies) = checks.ok(Condition::Streams, source::topologies(source, groups.iter()).await) else {
        // The failed read is an unmet condition.
        return;
    };
    let image = here.image();
    let selected: BTreeSet<&str> = topics.iter().copied().collect();
    let is_promoted = |name: &str| image.topic(name).is_some_and(|topic| topic.adopted.is_some() && !topic.is_mirror());
    let mut moving = streams::with_offsets(groups);
    for id in moving.keys().filter(|id| !topologies.contains_key(**id)) {
        let case = format!("the link's user may not describe all topics of streams group {id}");
        checks.add(Condition::Streams, [case]);
    }
    for (id, topology) in &topologies {
        let Some(mirror) = topology.topics().find(|name| selected.contains(name)) else { continue };
        moving.insert(id.as_str(), mirror);
        for name in &topology.internal {
            // A topic that the source lacks holds no state, and our coordinator creates it.
            if cluster.topics.contains_key(name) && !selected.contains(name.as_str()) && !is_promoted(name) {
                checks.add(Condition::Streams, [format!("streams group {id} needs topic {name}")]);
            }
        }
    }
    if !image.membership().supports(Feature::StreamsGroups) {
        let case = |id: &&str| format!("streams group {id} can run only after `millrace cluster finalize`");
        checks.add(Condition::Streams, moving.keys().map(case));
    }
    checks.fail(Condition::Limits, streams::follow(source, here, cluster, &moving).await);
}
