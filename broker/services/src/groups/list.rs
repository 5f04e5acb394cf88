//! Lists the groups of the cluster. The names and states are those of this moment, and the lag is that of the last
//! samples.

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};
use millrace_metadata::CONSUMER_OFFSETS;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::summary::{GroupSummary, Listed, listed};
use crate::caller::Caller;
use crate::error::{Reply, ServiceError};
use crate::history::{self, GroupStats};
use crate::lag::coordinators::{self, NO_LEADER};
use crate::paging::Paging;

const STATES: &str = "Stable, Empty, PreparingRebalance, CompletingRebalance, Assigning, Reconciling, NotReady, Dead";

/// The groups of all brokers.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupList {
    /// The known groups, by default in the order of their names.
    groups: Vec<GroupRow>,
    /// The number of groups that pass the filters, on all pages.
    total: usize,
    /// The coordinators whose groups are missing in the list; empty when the list is complete.
    unknown: Vec<UnknownGroups>,
}

/// A group in a list. Its figures are `null` until its first sample, and without the permission to describe it.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupRow {
    /// The id, the state and the protocols.
    #[serde(flatten)]
    summary: GroupSummary,
    /// The number of members.
    members: Option<usize>,
    /// The seconds since its last member or commit; `null` while it is in use, for a share group, and if its
    /// coordinator has an older release.
    idle_seconds: Option<u64>,
    /// The topics that the group reads.
    topics: Vec<String>,
    /// The lag in records.
    lag: Option<i64>,
    /// Whether a partition has no commit, so that the lag is an upper bound.
    lag_at_most: bool,
    /// The age of the oldest record at which the group stands.
    lag_seconds: Option<f64>,
    /// Whether `lag` leaves out a partition whose lag is unknown, so that it is a lower bound.
    lag_at_least: bool,
    /// Whether `lag_seconds` leaves out a partition whose age is unknown, so that it is a lower bound.
    lag_seconds_at_least: bool,
    /// The lag in the last 30 samples, oldest first; empty for a group without a history.
    trend: Vec<Option<f64>>,
}

/// A coordinator that could not be asked, so any groups that it has are missing from the list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UnknownGroups {
    /// The coordinator; `null` while there is none.
    coordinator: Option<i32>,
    /// The partitions of `__consumer_offsets` that store the groups.
    partitions: Vec<i32>,
    /// The reason why the groups are unknown.
    reason: String,
}

/// The filters that only the list of groups has.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct GroupFilter {
    /// Only groups that read this topic in the last sample.
    topic: Option<String>,
    /// Only groups in this state, such as `Stable` or `Empty`, in any letter case.
    state: Option<String>,
}

/// The groups of all brokers.
pub fn list_groups(caller: Caller, paging: Paging, filter: GroupFilter) -> Reply<'static, GroupList> {
    Box::pin(async move {
        let order = paging.order(&["id", "state", "lag", "lag_seconds", "members"])?;
        let ((listed, mut unknown), (mut sampled, unsampled)) =
            join(all(&caller), history::groups(&caller, |_| true)).await;
        let rows = listed.into_values().filter(|group| paging.matches(&group.summary.id));
        let mut rows: Vec<GroupRow> = rows.map(|group| row(sampled.remove(&group.summary.id), group)).collect();
        if let Some(topic) = filter.topic.as_ref().filter(|topic| !topic.is_empty()) {
            rows.retain(|row| row.topics.contains(topic));
            // Only a sample tells which topics a group reads.
            for (coordinator, partitions) in coordinators::of_topic(&caller, CONSUMER_OFFSETS) {
                let coordinator = coordinator.map(|broker| broker.0);
                if let Some(missing) = unsampled.iter().find(|missing| missing.broker == coordinator)
                    && unknown.iter().all(|known| known.coordinator != coordinator)
                {
                    unknown.push(UnknownGroups { coordinator, partitions, reason: missing.reason.clone() });
                }
            }
        }
        if let Some(state) = filter.state.as_ref().filter(|state| !state.is_empty()) {
            let known = STATES.split(", ").find(|known| known.eq_ignore_ascii_case(&state.replace('_', "")));
            let known = known.ok_or_else(|| ServiceError::bad(&format!("state: {state:?} is none of {STATES}")))?;
            rows.retain(|row| row.summary.state.eq_ignore_ascii_case(known));
        }
        rows.sort_by(|one, other| match order.field {
            "state" => order.compare(Some(&one.summary.state), Some(&other.summary.state)),
            "lag" => order.compare(one.lag, other.lag),
            "lag_seconds" => order.compare(one.lag_seconds, other.lag_seconds),
            "members" => order.compare(one.members, other.members),
            _ => order.compare(Some(&one.summary.id), Some(&other.summary.id)),
        });
        Ok(GroupList { total: rows.len(), groups: paging.page(rows)?, unknown })
    })
}

fn row(stats: Option<GroupStats>, Listed { summary, idle_seconds }: Listed) -> GroupRow {
    let lag = stats.as_ref().map(|stats| stats.lag);
    GroupRow {
        summary,
        idle_seconds,
        // The Kafka protocol refuses to describe the members of a group that is assigned a hidden topic.
        members: stats.as_ref().filter(|stats| stats.is_whole).map(|stats| stats.members),
        topics: stats.iter().flat_map(|stats| &stats.topics).map(ToString::to_string).collect(),
        lag: lag.and_then(|lag| lag.records),
        lag_at_most: lag.is_some_and(|lag| lag.at_most),
        lag_seconds: lag.and_then(|lag| lag.seconds),
        lag_at_least: lag.is_some_and(|lag| lag.records_at_least),
        lag_seconds_at_least: lag.is_some_and(|lag| lag.seconds_at_least),
        trend: stats.map(|stats| stats.trend).unwrap_or_default(),
    }
}

/// Returns the groups of all coordinators by id. While a group moves, both its old and its new one may list it.
async fn all(caller: &Caller) -> (BTreeMap<String, Listed>, Vec<UnknownGroups>) {
    let asked =
        coordinators::of_topic(caller, CONSUMER_OFFSETS).into_iter().map(|(coordinator, partitions)| async move {
            let listed = match coordinator {
                Some(broker) => listed(caller, broker).await.map_err(|error| error.to_string()),
                None => Err(NO_LEADER.to_owned()),
            };
            let coordinator = coordinator.map(|broker| broker.0);
            listed.map_err(|reason| UnknownGroups { coordinator, partitions, reason })
        });
    let mut groups = BTreeMap::new();
    let mut unknown = Vec::new();
    for answer in join_all(asked).await {
        match answer {
            Ok(listed) => groups.extend(listed.into_iter().map(|group| (group.summary.id.clone(), group))),
            Err(lacking) => unknown.push(lacking),
        }
    }
    (groups, unknown)
}
