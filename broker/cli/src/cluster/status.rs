//! `millrace cluster status`: the health, the brokers, the acceptors, the feature level and the operations.

use indicatif::DecimalBytes;
use millrace_services::status::{BrokerStatus, ClusterStatus};
use millrace_services::verdict::{Status, Verdict};
use serde_json::json;

use super::display::verdict;
use crate::admin::AdminFlags;
use crate::connect::{print, table};
use crate::error::CliError;
use crate::exit_code::EXIT_REFUSED;

/// The number of ended operations that the text shows.
const ENDED_MAX: usize = 5;

/// Prints the status.
///
/// # Errors
/// The broker cannot be reached. A cluster without a majority is no error; the status shows it.
pub(super) fn run(flags: &AdminFlags) -> Result<(), CliError> {
    let status: ClusterStatus = flags.ask("GET", "cluster/status", None)?;
    let health = match flags.ask::<Verdict>("GET", "cluster/health", None) {
        Ok(health) => Some(health),
        // The user may describe the cluster, so only a broker of an older release refuses.
        Err(error) if error.code == EXIT_REFUSED => None,
        Err(error) => return Err(error),
    };
    let mut document = json!(status);
    document["health"] = json!(health);
    print(flags.json, &document, || [health.as_ref().map(health_lines).unwrap_or_default(), text(&status)].concat())
}

/// Returns the status with the worst cause, and a line for each further cause and each advice.
fn health_lines(Verdict { status, causes, .. }: &Verdict) -> Vec<String> {
    let name = |status: &Status| json!(status).as_str().unwrap_or_default().to_owned();
    if causes.is_empty() {
        return vec![name(status)];
    }
    let lines = causes.iter().flat_map(|one| {
        let has_topics = ["single-copy", "no-witness", "rack-spread", "replicas-stuck"].contains(&one.kind.as_str())
            && !one.topics.is_empty();
        let topics = if has_topics { format!(": {}", one.topics.join(", ")) } else { String::new() };
        let label = if one.status == Status::Healthy { "note".to_owned() } else { name(&one.status) };
        [format!("{label}: {}{topics}", one.summary), format!("  > {}", one.advice)]
    });
    let lines = (*status == Status::Healthy).then(|| name(status)).into_iter().chain(lines);
    lines.chain([String::new()]).collect()
}

fn text(status: &ClusterStatus) -> Vec<String> {
    let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let upgrade = match (status.finalized, &status.outdated_brokers[..]) {
        (true, _) => "finalized".to_owned(),
        (false, _) if status.acceptors.is_empty() => "this broker has not joined a cluster yet".to_owned(),
        (false, []) => "all brokers are upgraded, and `millrace cluster finalize` ends the upgrade".to_owned(),
        (false, outdated) => format!("not finalized, since these brokers are not upgraded: {}", list(outdated)),
    };
    let majority = if status.majority_reachable {
        "a majority is reachable"
    } else {
        "no majority is reachable, so topics, settings and brokers cannot change"
    };
    let mut lines = vec![
        format!("cluster {}, as broker {} sees it", status.cluster_id, status.broker_id),
        format!("feature level {}: {upgrade}", status.feature_level),
        format!(
            "acceptors: broker{} {}; {majority}",
            if status.acceptors.len() == 1 { "" } else { "s" },
            list(&status.acceptors)
        ),
    ];
    if !status.open {
        lines.push("the cluster serves no client until a majority of its founders has joined".to_owned());
    }
    for broker in status.brokers.iter().filter(|broker| !broker.set_aside.is_empty()) {
        let id = broker.id;
        let partitions = broker.set_aside.join(", ");
        lines.push(format!(
            "ALARM: broker {id} has set committed records of {partitions} aside; run `millrace restore list DIR` there"
        ));
    }
    let heads = "BROKER ADDRESS PEER RACK ROLE STATE REACHABLE GOSSIP LEADERS REPLICAS STORED ON-DISK WRITES";
    let rows = [heads.split(' ').map(str::to_owned).collect()].into_iter().chain(status.brokers.iter().map(row));
    lines.push(String::new());
    lines.extend(table(&rows.collect::<Vec<_>>()));
    let ended = status.ended_operations.iter().rev().take(ENDED_MAX);
    let operations: Vec<String> = status.operations.iter().chain(ended).map(verdict).collect();
    if !operations.is_empty() {
        lines.push(String::new());
        lines.extend(operations);
    }
    if !status.warnings.is_empty() {
        lines.push(String::new());
        lines.extend(status.warnings.iter().map(|warning| format!("warning: {warning}")));
    }
    lines
}

fn row(broker: &BrokerStatus) -> Vec<String> {
    let dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let witnesses = if broker.witnesses > 0 { format!(" + {} as witness", broker.witnesses) } else { String::new() };
    let degraded = if broker.degraded.is_some() { ",degraded" } else { "" };
    let drained = if broker.drained { ",drained" } else { "" };
    let old = if broker.gossip.as_deref().is_none_or(|gossip| gossip == "alive") { "" } else { " (old)" };
    let gossiped = || broker.load.as_ref().map(|load| format!("{}{old}", DecimalBytes(load.stored_bytes)));
    vec![
        broker.id.to_string(),
        dash(broker.address.clone()),
        dash(broker.peer_address.clone()),
        dash(broker.rack.clone()),
        dash(broker.role.clone()),
        format!("{}{degraded}{drained}", broker.state),
        if broker.reachable { "yes" } else { "no" }.to_owned(),
        dash(broker.gossip.clone()),
        broker.leaderships.to_string(),
        format!("{}{witnesses}", broker.replicas),
        dash(broker.disk_record_bytes.map(|bytes| DecimalBytes(bytes).to_string()).or_else(gossiped)),
        dash(broker.disk_used_bytes.map(|bytes| DecimalBytes(bytes).to_string())),
        dash(broker.load.as_ref().map(|load| format!("{}/s{old}", DecimalBytes(load.bytes_per_second)))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_marks_a_degraded_broker_and_an_old_load() {
        let broker = json!({
            "id": 3, "state": "active", "degraded": "disk", "drained": true, "reachable": true, "gossip": "down",
            "load": {"metadata_epoch": 1, "stored_bytes": 7, "bytes_per_second": 2}, "acceptor": true,
            "disk_used_bytes": 9, "replicas": 0, "witnesses": 0, "leaderships": 0,
        });
        let row = row(&serde_json::from_value(broker).expect("a broker")).join(" ");
        assert_eq!(row, "3 - - - - active,degraded,drained yes down 0 0 7 B (old) 9 B 2 B/s (old)");
    }

    #[test]
    fn the_text_names_what_keeps_the_cluster_from_changing() {
        let joining = json!({
            "id": 4, "peer_address": "h:1", "state": "joining", "reachable": false, "acceptor": false,
            "replicas": 0, "witnesses": 0, "leaderships": 0,
        });
        let status = json!({
            "cluster_id": "c", "broker_id": 1, "metadata_epoch": 9, "open": false, "feature_level": 0,
            "finalized": false, "outdated_brokers": [2, 3], "acceptors": [1, 2, 3], "majority_reachable": false,
            "brokers": [joining], "operations": [], "ended_operations": [],
        });
        let text = text(&serde_json::from_value(status).expect("a status")).join("\n");
        for part in ["not upgraded: 2, 3", "acceptors: brokers 1, 2, 3; no majority", "serves no client"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let cells: Vec<&str> = text.lines().last().expect("a row").split_whitespace().collect();
        assert_eq!(cells, ["4", "-", "h:1", "-", "-", "joining", "no", "-", "0", "0", "-", "-", "-"]);
    }
}
