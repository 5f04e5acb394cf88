//! `millrace broker`: lists the brokers of a cluster and whether each is reachable.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::{StreamExt, stream};
use millrace_client::admin::TopicDescription;
use millrace_client::{Admin, Broker, ClientConfig, ClientError, Secured};
use serde_json::json;

use super::CliResult;
use super::connect::{ConnectFlags, block_on, table};
use super::error::CliError;

/// The time after which a broker without a response is shown as unreachable.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The number of brokers to contact at the same time.
const MAX_CONCURRENCY: usize = 64;

/// Flags of `millrace broker`.
#[derive(Debug, Args)]
pub struct BrokerArgs {
    #[command(flatten)]
    connect: ConnectFlags,
    #[command(subcommand)]
    command: BrokerCommand,
}

#[derive(Debug, Subcommand)]
enum BrokerCommand {
    /// List the brokers with address, rack, whether this machine reaches them, and their numbers of leaders and
    /// replicas.
    #[command(after_help = "Example:\n  millrace broker list --bootstrap broker1:9092")]
    List,
}

/// Runs the command.
///
/// # Errors
/// The cluster cannot be reached. A single unreachable broker is no error; the list shows it.
pub(super) fn run(args: &BrokerArgs) -> CliResult {
    let BrokerCommand::List = args.command;
    block_on(async {
        let admin = args.connect.admin().await?;
        let result = list(&args.connect, &admin).await;
        admin.close().await;
        result
    })
}

/// One row of the broker list.
#[derive(Debug, Default, PartialEq, Eq)]
struct Row {
    /// `None` if the cluster reports no address for this broker because it is unreachable.
    address: Option<String>,
    rack: Option<String>,
    leaders: usize,
    replicas: usize,
}

async fn list(connect: &ConnectFlags, admin: &Admin) -> Result<(), CliError> {
    let cluster = admin.describe_cluster().await?;
    let rows = rows(cluster.brokers, &admin.list_topics().await?);
    let timeout = TIMEOUT.min(connect.timeout());
    let cluster_id = cluster.cluster_id.as_deref();
    let config = &connect.secure(connect.client())?;
    let ask = |(id, row): (i32, Row)| async move {
        let reached = match &row.address {
            Some(address) => {
                reach(config.clone(), address, cluster_id, timeout).await.map_err(|error| error.to_string())
            }
            None => Err("the cluster does not reach this broker, or hides it as degraded; \
                         `millrace cluster status` tells which"
                .to_owned()),
        };
        (id, row, reached)
    };
    let asked: Vec<_> = stream::iter(rows.into_iter().map(ask)).buffered(MAX_CONCURRENCY).collect().await;
    let heads = ["BROKER", "ADDRESS", "RACK", "REACHABLE", "LEADERS", "REPLICAS"];
    let mut cells: Vec<Vec<String>> = vec![heads.iter().map(ToString::to_string).collect()];
    for (id, row, reached) in asked {
        if connect.json {
            let document = json!({
                "broker": id,
                "address": row.address,
                "rack": row.rack,
                "reachable": reached.is_ok(),
                "error": reached.err(),
                "leaders": row.leaders,
                "replicas": row.replicas,
            });
            connect.print(&document, String::new)?;
            continue;
        }
        let dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let reachable = if reached.is_ok() { "yes" } else { "no" }.to_owned();
        let leaders = row.leaders.to_string();
        let replicas = row.replicas.to_string();
        cells.push(vec![id.to_string(), dash(row.address), dash(row.rack), reachable, leaders, replicas]);
        if let Err(reason) = reached {
            super::complain(&format!("broker {id} does not answer: {reason}"));
        }
    }
    if connect.json { Ok(()) } else { connect.print(&json!(null), || table(&cells)) }
}

/// Builds a row for each broker that the cluster lists, and for each broker that appears only in a partition's replica
/// list.
fn rows(brokers: Vec<Broker>, topics: &[TopicDescription]) -> BTreeMap<i32, Row> {
    let row = |broker: Broker| {
        // An IPv6 address needs brackets before a port.
        let host = if broker.host.contains(':') { format!("[{}]", broker.host) } else { broker.host };
        (broker.id, Row { address: Some(format!("{host}:{}", broker.port)), rack: broker.rack, ..Row::default() })
    };
    let mut rows: BTreeMap<i32, Row> = brokers.into_iter().map(row).collect();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        for broker in &partition.replicas {
            let row = rows.entry(*broker).or_default();
            row.replicas += 1;
            row.leaders += usize::from(partition.leader == *broker);
        }
    }
    rows
}

/// Connects to one broker at its advertised address, as clients do, and checks that it belongs to this cluster.
async fn reach(
    mut client: Secured<ClientConfig>,
    address: &str,
    cluster_id: Option<&str>,
    timeout: Duration,
) -> Result<(), ClientError> {
    client.config.bootstrap = vec![address.to_owned()];
    let admin = client.connect_within(timeout).await?;
    let described = tokio::time::timeout(timeout, admin.describe_cluster()).await;
    admin.close().await;
    let described =
        described.map_err(|_| ClientError::Timeout { what: "asking for the cluster id", cause: None })??;
    match (cluster_id, described.cluster_id) {
        (Some(expected), Some(found)) if expected != found => {
            Err(ClientError::OtherCluster { address: address.into(), expected: expected.into(), found: found.into() })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use millrace_client::PartitionDescription;

    use super::*;

    #[test]
    fn a_broker_known_only_from_replica_lists_is_listed() {
        let broker = Broker { id: 1, host: "::1".into(), port: 9092, rack: Some("a".into()) };
        let partition = |partition, leader| PartitionDescription {
            partition,
            leader,
            leader_epoch: 1,
            replicas: vec![1, 2],
            in_sync: vec![1],
        };
        let topic = TopicDescription {
            name: "t".into(),
            id: None,
            internal: false,
            partitions: vec![partition(0, 1), partition(1, -1)],
        };
        let rows = rows(vec![broker], &[topic]);
        let first = Row { address: Some("[::1]:9092".into()), rack: Some("a".into()), leaders: 1, replicas: 2 };
        assert_eq!(rows, BTreeMap::from([(1, first), (2, Row { replicas: 2, ..Row::default() })]));
    }
}
