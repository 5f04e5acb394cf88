//! `millrace quota`: set, list and delete the limits of users, client ids and addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use clap::{ArgGroup, Args, Subcommand};
use millrace_client::Admin;
use millrace_types::acl::Operation;
use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};
use serde::Deserialize;
use serde_json::{Value, json};

use super::CliResult;
use super::admin::through;
use super::connect::{ConnectFlags, block_on, table};
use super::error::CliError;
use super::values::{bytes_per_second, user_name};

/// Each quota with the name of its flag.
const FLAGS: [(QuotaKey, &str); 5] = [
    (QuotaKey::ProducerByteRate, "produce"),
    (QuotaKey::ConsumerByteRate, "consume"),
    (QuotaKey::RequestPercentage, "request-time"),
    (QuotaKey::ControllerMutationRate, "partition-changes"),
    (QuotaKey::ConnectionCreationRate, "connections"),
];

/// Flags of `millrace quota`.
#[derive(Debug, Args)]
pub struct QuotaArgs {
    #[command(flatten)]
    connect: ConnectFlags,
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// Set limits, which each broker applies by itself. Other limits of the same clients stay.
    #[command(after_help = "Examples:\n  millrace quota set --principal alice --produce 10MB --consume 20MB\n  \
                            millrace quota set --default-principal --request-time 50%\n  \
                            millrace quota set --default-ip --connections 100")]
    Set {
        #[command(flatten)]
        entity: Entity,
        #[command(flatten)]
        limits: Limits,
    },
    /// List all limits, or only your own if you may not see all.
    #[command(after_help = "Example:\n  millrace quota list --json")]
    List,
    /// Delete limits.
    #[command(after_help = "Examples:\n  millrace quota delete --principal alice\n  \
                            millrace quota delete --client-id backup produce")]
    Delete {
        #[command(flatten)]
        entity: Entity,
        /// The limits to delete [default: all].
        #[arg(value_name = "LIMIT", value_parser = FLAGS.map(|(_, flag)| flag))]
        which: Vec<String>,
    },
}

/// The clients to which limits apply.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
#[command(group = ArgGroup::new("address").args(["ip", "default_ip"])
    .conflicts_with_all(["principal", "default_principal", "client_id", "default_client_id"]))]
struct Entity {
    /// The user whom the limits concern.
    #[arg(long, value_name = "USER", value_parser = user_name)]
    principal: Option<String>,
    /// Each user without limits of its own.
    #[arg(long, visible_alias = "default-user", conflicts_with = "principal")]
    default_principal: bool,
    /// The client id that the limits concern, alone or together with a user.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id without limits of its own.
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// The IP address that --connections concerns.
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<IpAddr>,
    /// Each IP address without a limit of its own.
    #[arg(long)]
    default_ip: bool,
}

impl Entity {
    fn resolve(&self) -> QuotaEntity {
        let part = |name: Option<String>, is_default: bool| {
            name.map(EntityName::Named).or_else(|| is_default.then_some(EntityName::Default))
        };
        // In an ACL, `*` means every user. A quota for a user of that name would silently limit nobody.
        let user = self.principal.clone().filter(|name| name != "*");
        QuotaEntity {
            user: part(user, self.default_principal || self.principal.is_some()),
            client_id: part(self.client_id.clone(), self.default_client_id),
            ip: part(self.ip.map(|ip| ip.to_canonical().to_string()), self.default_ip),
        }
    }
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Limits {
    /// Produced bytes per second, such as 10MB or 512KiB.
    #[arg(long, value_name = "BYTES", value_parser = bytes_per_second)]
    produce: Option<u64>,
    /// Fetched bytes per second.
    #[arg(long, visible_alias = "fetch", value_name = "BYTES", value_parser = bytes_per_second)]
    consume: Option<u64>,
    /// The share of one thread's time that requests may take, such as 50%.
    #[arg(long, value_name = "PERCENT", value_parser = |text: &str| positive(text.trim_end_matches('%')))]
    request_time: Option<f64>,
    /// Partitions created or deleted per second.
    #[arg(long, value_name = "RATE", value_parser = positive)]
    partition_changes: Option<f64>,
    /// New connections per second, for --ip or --default-ip.
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..), requires = "address")]
    connections: Option<u32>,
}

fn positive(text: &str) -> Result<f64, &'static str> {
    text.trim().parse().ok().filter(|rate: &f64| rate.is_finite() && *rate > 0.0).ok_or("write a number above zero")
}

/// Runs the command.
///
/// # Errors
/// The cluster refused the request or cannot be reached.
pub(super) fn run(QuotaArgs { connect, command }: &QuotaArgs) -> CliResult {
    block_on(async {
        let admin = connect.admin().await?;
        let result = match command {
            QuotaCommand::Set { entity, limits } => set(connect, &admin, &entity.resolve(), limits).await,
            QuotaCommand::List => list(connect, &admin).await,
            QuotaCommand::Delete { entity, which } => delete(connect, &admin, &entity.resolve(), which).await,
        };
        admin.close().await;
        result
    })
}

async fn set(connect: &ConnectFlags, admin: &Admin, entity: &QuotaEntity, limits: &Limits) -> Result<(), CliError> {
    let [produce, consume] = [limits.produce, limits.consume].map(|bytes| bytes.map(|bytes| bytes as f64));
    let values = [produce, consume, limits.request_time, limits.partition_changes, limits.connections.map(f64::from)];
    let rates = FLAGS.iter().zip(values).filter_map(|((key, _), value)| Some((*key, value?))).collect();
    change(connect, admin, entity, &rates, false).await
}

async fn delete(connect: &ConnectFlags, admin: &Admin, entity: &QuotaEntity, which: &[String]) -> Result<(), CliError> {
    let mut rates = admin.describe_quotas().await?.remove(entity).unwrap_or_default();
    rates.retain(|key, _| which.is_empty() || which.iter().any(|flag| FLAGS.contains(&(*key, flag))));
    if rates.is_empty() {
        let text = format!("there is no such limit for {}\n  `millrace quota list` lists the limits.", title(entity));
        return Err(CliError::missing(text));
    }
    change(connect, admin, entity, &rates, true).await
}

async fn change(
    connect: &ConnectFlags,
    admin: &Admin,
    entity: &QuotaEntity,
    rates: &BTreeMap<QuotaKey, f64>,
    deletes: bool,
) -> Result<(), CliError> {
    let changes: Vec<_> = rates.iter().map(|(key, rate)| (*key, (!deletes).then_some(*rate))).collect();
    admin.alter_quotas(entity, &changes, false).await.map_err(|error| CliError::about(&title(entity), &error))?;
    let done = if deletes { "deleted" } else { "set" };
    let mut document = document(entity, rates);
    document["result"] = done.into();
    let limits = FLAGS.iter().filter_map(|(key, flag)| Some(format!("{flag} {}", amount(*key, *rates.get(key)?))));
    connect.print(&document, || format!("{done} for {}: {}", title(entity), limits.collect::<Vec<_>>().join(", ")))
}

/// A row of `GET /api/v1/quotas`.
#[derive(Deserialize)]
struct Listed {
    entity: BTreeMap<String, Option<String>>,
    quotas: BTreeMap<QuotaKey, f64>,
}

impl Listed {
    fn resolve(self) -> (QuotaEntity, BTreeMap<QuotaKey, f64>) {
        let part = |kind: &str| Some(self.entity.get(kind)?.clone().map_or(EntityName::Default, EntityName::Named));
        (QuotaEntity { user: part("user"), client_id: part("client-id"), ip: part("ip") }, self.quotas)
    }
}

/// Whether the broker states that the user may not see all quotas. Kafka and older releases do not answer this.
async fn sees_only_own(admin: &Admin) -> bool {
    let session: Value = through(admin, "GET", "session").await.unwrap_or_default();
    let needed = Value::from(Operation::DescribeConfigs.name());
    session["cluster_operations"].as_array().is_some_and(|allowed| !allowed.contains(&needed))
}

async fn list(connect: &ConnectFlags, admin: &Admin) -> Result<(), CliError> {
    // Kafka's request shows all quotas or none, and the audit log would record its refusal.
    let quotas = if sees_only_own(admin).await {
        let own: Vec<Listed> = through(admin, "GET", "quotas").await?;
        crate::complain("only your own limits and the defaults are shown; all need DESCRIBE_CONFIGS on the cluster");
        own.into_iter().map(Listed::resolve).collect()
    } else {
        admin.describe_quotas().await?
    };
    if connect.json {
        return quotas.iter().try_for_each(|(entity, rates)| connect.print(&document(entity, rates), String::new));
    }
    let heads = ["PRINCIPAL", "CLIENT-ID", "IP"].into_iter().chain(FLAGS.map(|(_, flag)| flag));
    let mut rows = vec![heads.map(str::to_uppercase).collect::<Vec<_>>()];
    for (entity, rates) in &quotas {
        let names = [&entity.user, &entity.client_id, &entity.ip].map(|part| part.as_ref().map(name));
        let limits = FLAGS.map(|(key, _)| rates.get(&key).map(|rate| amount(key, *rate)));
        rows.push(names.into_iter().chain(limits).map(|cell| cell.unwrap_or_else(|| "-".to_owned())).collect());
    }
    connect.print(&Value::Null, || table(&rows))
}

fn parts(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &EntityName)> {
    let parts = [("user", &entity.user), ("client-id", &entity.client_id), ("ip", &entity.ip)];
    parts.into_iter().filter_map(|(kind, part)| Some((kind, part.as_ref()?)))
}

/// Uses Kafka's names. As in its protocol, the name of a default entity is `null`.
fn document(entity: &QuotaEntity, rates: &BTreeMap<QuotaKey, f64>) -> Value {
    let names = parts(entity).map(|(kind, part)| match part {
        EntityName::Named(name) => (kind, Some(name)),
        EntityName::Default => (kind, None),
    });
    json!({"entity": names.collect::<BTreeMap<_, _>>(), "quotas": rates})
}

fn title(entity: &QuotaEntity) -> String {
    parts(entity).map(|(kind, part)| format!("{kind} {}", name(part))).collect::<Vec<_>>().join(" with ")
}

fn name(part: &EntityName) -> String {
    match part {
        EntityName::Named(name) => name.to_string(),
        EntityName::Default => "(default)".to_owned(),
    }
}

/// Formats a limit exactly, in a form that its flag accepts. Bytes get the largest unit that leaves a whole number.
fn amount(key: QuotaKey, rate: f64) -> String {
    const UNITS: [(&str, u32); 6] =
        [("GiB", 1 << 30), ("GB", 1_000_000_000), ("MiB", 1 << 20), ("MB", 1_000_000), ("KiB", 1 << 10), ("kB", 1000)];
    match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
            let (unit, size) = UNITS.into_iter().find(|(_, size)| rate % f64::from(*size) == 0.0).unwrap_or(("B", 1));
            format!("{}{unit}/s", rate / f64::from(size))
        }
        QuotaKey::RequestPercentage => format!("{rate}%"),
        QuotaKey::ControllerMutationRate | QuotaKey::ConnectionCreationRate => rate.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_byte_rate_can_be_typed_again() {
        for text in ["10MB/s", "512KiB/s", "3GiB/s", "1500kB/s", "1001B/s"] {
            assert_eq!(amount(QuotaKey::ProducerByteRate, bytes_per_second(text).unwrap() as f64), text);
        }
    }
}
