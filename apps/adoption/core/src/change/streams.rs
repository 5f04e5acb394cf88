//! Gives the streams groups that read mirrors the `streams.*` settings that they have at the source (rule E19).

use std::collections::BTreeMap;

use millrace_host::Brokers;

use super::group_settings::set;
use crate::error::Error;
use crate::host::LocalCluster;
use crate::source::{self, Cluster, Group};

/// Returns the streams groups that have offsets, each with one of their topics.
pub(crate) fn with_offsets(groups: &[Group]) -> BTreeMap<&str, &str> {
    let streams = groups.iter().filter(|group| group.is_streams);
    streams.filter_map(|group| Some((group.id.as_str(), group.offsets.keys().next()?.0.as_str()))).collect()
}

/// Copies the settings of `groups`, and returns the reasons why some differ. Each group has a mirror, whose promotion
/// ends the copy. A key that is set only here stays.
pub(crate) async fn follow(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    cluster: &Cluster,
    groups: &BTreeMap<&str, &str>,
) -> Vec<Error> {
    let ids: Vec<&str> = groups.keys().copied().collect();
    let mut errors = Vec::new();
    for ((id, mirror), config) in groups.iter().zip(source::group_configs(source, cluster, &ids).await) {
        let Ok(mut config) = config.map_err(|error| errors.push(error)) else { continue };
        config.values.retain(|key, _| key.starts_with("streams."));
        errors.extend(set(here, id, mirror, &config.values, false).await.err());
    }
    errors
}
