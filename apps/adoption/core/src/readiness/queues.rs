//! Names what queues and topics with validation would lack after a promotion (rule E18).

use millrace_coordinator::Deliveries;
use millrace_host::Brokers;
use millrace_metadata::adoption::MirrorTopic;
use millrace_metadata::config::{CONFLUENT_KEY_SCHEMA_VALIDATION, CONFLUENT_VALUE_SCHEMA_VALIDATION};
use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, SCHEMAS};

use super::checks::CheckResults;
use super::condition::Condition;
use crate::change::queues;
use crate::change::scope::Scope;
use crate::host::LocalCluster;
use crate::source::{Cluster, Group};

/// Follows the settings of the share groups in the mirrors `topics`, which are to be promoted.
pub(crate) async fn look(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    cluster: &Cluster,
    topics: &[&str],
    groups: &[Group],
    checks: &mut CheckResults<'_>,
) {
    let followed = queues::follow(source, here, cluster, topics, groups).await;
    let image = here.image();
    checks.fail(Condition::Queues, followed.errors);
    checks.fail(Condition::Deliveries, followed.notes);
    for (id, name) in followed.targets {
        let stays = image.topic(&name).map_or_else(|| cluster.topics.contains_key(&name), |topic| topic.is_mirror());
        let is_missing = stays && !topics.contains(&name.as_str());
        checks.add(Condition::Queues, is_missing.then(|| format!("queue {id} needs topic {name}")));
    }
    deliveries(&image, groups, checks);
}

/// Names the share groups of which only start offsets arrive.
pub(crate) fn deliveries(image: &Image, groups: &[Group], checks: &mut CheckResults<'_>) {
    for Group { id, offsets, .. } in groups.iter().filter(|group| group.is_share && !group.offsets.is_empty()) {
        if offsets.values().any(|one| Deliveries::decode(one.metadata.as_bytes()).is_none()) {
            checks.add(Condition::Deliveries, [format!("the source tells only the start offsets of {id}")]);
        } else if !image.membership().supports(Feature::SlowJobs) {
            let case = format!("{id} gets only start offsets before `millrace cluster finalize`");
            checks.add(Condition::Deliveries, [case]);
        }
    }
}

/// Names those of `topics` that validate records, unless the link brings the source's schemas.
pub(crate) fn schemas(scope: &Scope, cluster: &Cluster, topics: &[MirrorTopic], checks: &mut CheckResults<'_>) {
    let will_come = cluster.topics.contains_key(SCHEMAS) && scope.follows(SCHEMAS);
    if will_come || scope.image.topic(SCHEMAS).is_some_and(|topic| scope.has_adopted(topic)) {
        return;
    }
    let validates = |topic: &&MirrorTopic| {
        CONFLUENT_KEY_SCHEMA_VALIDATION.is_true_in(&topic.configs)
            || CONFLUENT_VALUE_SCHEMA_VALIDATION.is_true_in(&topic.configs)
    };
    checks.add(Condition::Schemas, topics.iter().filter(validates).map(|topic| topic.name.clone()));
}
