//! The part of `millrace topic describe` about tiered storage.

use indicatif::DecimalBytes;
use millrace_client::Admin;
use millrace_client::admin::ConfigEntry;
use millrace_metadata::config::REMOTE_STORAGE_ENABLE;
use millrace_services::command::Command;
use millrace_services::tiers::PartitionTiers;

use super::connect::table;
use super::error::CliError;
use super::http::segment;
use super::kafka_route::exchange;

/// The tiers of each partition, in order; `None` where the leader has not answered. The list is empty if the topic is
/// not tiered, or the broker is not Millrace.
pub(super) async fn fetch(
    admin: &Admin,
    topic: &str,
    configs: &[ConfigEntry],
) -> Result<Vec<Option<PartitionTiers>>, CliError> {
    if !configs
        .iter()
        .any(|config| config.name == REMOTE_STORAGE_ENABLE.name && config.value.as_deref() == Some("true"))
    {
        return Ok(Vec::new());
    }
    let path = format!("/api/v1/topics/{}/partitions", segment(topic));
    let answer = exchange(admin, &Command { method: "GET".to_owned(), path, body: None }).await?;
    let Some((status, body)) = answer else { return Ok(Vec::new()) };
    let refused = || CliError::new(format!("{topic}: its tiers are unknown: status {status}, {}", body["message"]));
    let partitions = body.as_array().ok_or_else(refused)?;
    Ok(partitions.iter().map(|partition| serde_json::from_value(partition["tiers"].clone()).ok()).collect())
}

pub(super) fn text(partitions: &[Option<PartitionTiers>]) -> Vec<String> {
    if partitions.is_empty() {
        return Vec::new();
    }
    let size = |bytes| DecimalBytes(bytes).to_string();
    let heads = ["PARTITION", "LOCAL-START", "TIERED", "LOCAL", "REMOTE", "TO-UPLOAD", "WAITING"];
    let mut rows = vec![heads.map(str::to_owned).to_vec()];
    for (number, tiers) in partitions.iter().enumerate() {
        let cells = tiers.as_ref().map(|tiers| {
            [
                Some(tiers.local_start_offset.to_string()),
                tiers.tiered_offset.map(|offset| offset.to_string()),
                Some(size(tiers.local_bytes)),
                tiers.remote_bytes.map(size),
                Some(size(tiers.upload_lag_bytes)),
                Some(format!("{} s", tiers.upload_lag_seconds)),
            ]
        });
        let cells = cells.unwrap_or_default().map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        rows.push([number.to_string()].into_iter().chain(cells).collect());
    }
    let problem = partitions.iter().flatten().find_map(|tiers| tiers.problem.as_ref());
    let problem = problem.map(|cause| format!("uploads are stalled: {cause}"));
    ["tiered storage:".to_owned()].into_iter().chain(table(&rows)).chain(problem).collect()
}
