//! Brings the source's topics, settings, ACLs and quotas here once more, and names those that have not arrived.

use millrace_host::Brokers;

use super::checks::CheckResults;
use super::condition::Condition;
use crate::change::scope::Scope;
use crate::change::security;
use crate::change::topics::{self, DesiredState};
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::source::Cluster;
use crate::timing::Timing;

/// Follows the topics `names`, or all of the link. Returns their settings.
pub(crate) async fn follow(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    scope: &Scope,
    cluster: &Cluster,
    names: Option<&[String]>,
    checks: &mut CheckResults<'_>,
) -> Result<DesiredState> {
    checks.add(Condition::Names, scope.existing(cluster).into_iter().filter(|_| names.is_none()));
    for result in [security::follow_acls(source, here, scope).await, security::follow_quotas(source, here, scope).await]
    {
        of_cluster(checks, Condition::Settings, result);
    }
    let mut followed = scope.followed(cluster);
    let names = names.map(|names| names.iter().map(String::as_str).collect::<std::collections::BTreeSet<_>>());
    followed.retain(|name| names.as_ref().is_none_or(|names| names.contains(name)));
    let mut wanted = topics::read(source, &scope.image, cluster, &followed).await?;
    checks.fail(Condition::Settings, std::mem::take(&mut wanted.errors));
    checks.fail(Condition::Settings, topics::follow(source, here, timing, scope, &wanted.topics).await.err());
    of_topics(&wanted, checks);
    Ok(wanted)
}

/// Adds the conditions that the settings of topics show.
pub(crate) fn of_topics(wanted: &DesiredState, checks: &mut CheckResults<'_>) {
    checks.add(Condition::Values, wanted.refused.iter().cloned());
    checks.add(Condition::Deliveries, wanted.withheld.iter().cloned());
    checks.add(Condition::Formats, wanted.old_formats.iter().cloned());
}

/// The value of a read that needs a permission on the cluster, which a tenant lacks and can waive.
pub(crate) fn of_cluster<T>(checks: &mut CheckResults<'_>, condition: Condition, result: Result<T>) -> Option<T> {
    let is_hidden = matches!(result, Err(Error::Forbidden(..)));
    checks.ok(if is_hidden { Condition::Permissions } else { condition }, result)
}
