//! `millrace partition`: compares the replicas of a partition, or recovers a partition that has permanently lost its
//! majority.

use std::time::Duration;

use clap::{Args, Subcommand};
use millrace_services::command::Command;
use serde_json::{Value, json};

use super::CliResult;
use super::admin::read;
use super::connect::{print, table};
use super::error::CliError;
use super::exit_code::{EXIT_MISSING, EXIT_REFUSED};
use super::http::{HttpClient, addresses, segment};
use super::kafka_route;
use super::security::{SHARED, SecurityFlags, Settings};

/// Flags of `millrace partition`.
#[derive(Debug, Args)]
pub struct PartitionArgs {
    /// Print JSON, one document per line.
    #[arg(long, global = true, help_heading = SHARED)]
    json: bool,
    /// Seconds until a command gives up.
    #[arg(long, default_value_t = 40, value_parser = crate::values::seconds, global = true, help_heading = SHARED)]
    timeout: u64,
    #[command(flatten)]
    security: SecurityFlags,
    #[command(subcommand)]
    command: PartitionCommand,
}

#[derive(Debug, Subcommand)]
enum PartitionCommand {
    /// Show the log end and its leader epoch for the replica on each of the given brokers.
    Describe {
        /// Name of the topic.
        topic: String,
        /// Number of the partition.
        #[arg(value_parser = clap::value_parser!(i32).range(0..))]
        partition: i32,
        /// Admin addresses of the brokers, separated by commas [default: admin.url of --client-config, or
        /// 127.0.0.1:9644].
        #[arg(long, env = "MILLRACE_ADMIN_URL", value_delimiter = ',')]
        admin: Vec<String>,
    },
    /// Continue without the replicas that are permanently lost. Acknowledged records that only they had are lost.
    Force {
        /// Name of the topic.
        topic: String,
        /// Number of the partition.
        #[arg(value_parser = clap::value_parser!(i32).range(0..))]
        partition: i32,
        /// Ids of the brokers whose replicas survive, separated by commas. The one with the longest log becomes leader.
        #[arg(long, required = true, value_delimiter = ',')]
        voters: Vec<i32>,
        /// Accept that records are lost.
        #[arg(long)]
        accept_loss: bool,
        /// Admin address of one of these brokers [default: admin.url of --client-config, or 127.0.0.1:9644].
        #[arg(long, env = "MILLRACE_ADMIN_URL")]
        admin: Option<String>,
        /// Addresses of the cluster for Kafka clients, in place of --admin. The first of --voters gets the request
        /// [default without --admin: MILLRACE_BOOTSTRAP, or bootstrap.servers of --client-config].
        #[arg(long, help_heading = SHARED, overrides_with = "bootstrap")]
        #[arg(visible_aliases = ["bootstrap-server", "brokers"], value_name = "ADDRESSES")]
        bootstrap: Option<String>,
    },
}

/// Runs the command.
///
/// # Errors
/// The broker refused the request or cannot be reached.
pub(super) fn run(args: &PartitionArgs) -> CliResult {
    let timeout = Duration::from_secs(args.timeout);
    let settings = args.security.settings()?;
    let addresses = |flag: &[String]| {
        let addresses = addresses(flag, settings);
        let has_bootstrap = std::env::var_os("MILLRACE_BOOTSTRAP").is_some_and(|it| !it.is_empty());
        if flag.is_empty() && settings.admin.is_none() && (has_bootstrap || settings.bootstrap.is_some()) {
            let asked = addresses.join(",");
            super::complain(&format!(
                "this request needs an admin interface, and goes to {asked}. --admin names others."
            ));
        }
        addresses
    };
    match &args.command {
        PartitionCommand::Describe { topic, partition, admin } => {
            describe(args.json, topic, *partition, &addresses(admin), settings, timeout)?;
        }
        PartitionCommand::Force { topic, partition, voters, accept_loss, admin, bootstrap } => {
            if !accept_loss {
                let text = "records that only the lost replicas have are lost permanently, even acknowledged ones; \
                            confirm with --accept-loss";
                return Err(CliError::with_code(EXIT_REFUSED, text).into());
            }
            let path = format!("/api/v1/topics/{}/partitions/{partition}/force-configuration", segment(topic));
            let body = json!({"voters": voters, "accept_loss": true});
            let of_file = settings.bootstrap.as_deref().filter(|_| settings.admin.is_none());
            let variable = std::env::var("MILLRACE_BOOTSTRAP").ok().filter(|addresses| !addresses.trim().is_empty());
            let default = variable.as_deref().or(of_file).filter(|_| admin.is_none());
            let command = Command { method: "POST".to_owned(), path, body: Some(body) };
            let routed = bootstrap.as_deref().or(default).map(|at| {
                // The extra time lets the broker's own limit end the request, so that the client does not repeat it.
                let survivor = voters.first().copied();
                let work = timeout;
                let (status, body) = kafka_route::request(at, survivor, settings, timeout, work, false, &command)?;
                read(at, status, body)
            });
            let forced = match routed {
                Some(result) if !result.as_ref().is_err_and(|error| error.to_string().contains("older release")) => {
                    result?
                }
                // An older broker takes the request only at its admin interface.
                Some(Err(error)) if bootstrap.is_some() && admin.is_none() => {
                    return Err(
                        CliError::with_code(error.code, format!("{error}\n  Name a survivor with --admin.")).into()
                    );
                }
                _ => {
                    let url = addresses(admin.as_slice()).into_iter().next().unwrap_or_default();
                    HttpClient::new(&url, settings, timeout)?.ask("POST", &command.path, command.body.as_ref())?
                }
            };
            print(args.json, &forced, || text_of(&forced))?;
        }
    }
    Ok(())
}

/// Prints the partition's state as reported by each broker in `admin`. If a broker fails, prints the error and
/// continues with the next broker.
fn describe(
    json: bool,
    topic: &str,
    number: i32,
    admin: &[String],
    settings: &Settings,
    timeout: Duration,
) -> Result<(), CliError> {
    let heads = ["BROKER", "LEADER", "REPLICAS", "START", "HIGH-WATERMARK", "END", "END-EPOCH"];
    let mut rows: Vec<Vec<String>> = vec![heads.iter().map(ToString::to_string).collect()];
    let mut failed: Option<CliError> = None;
    for address in admin {
        match one(&HttpClient::new(address, settings, timeout)?, topic, number) {
            Ok(document) if json => print(true, &document, String::new)?,
            Ok(document) => rows.push(row(&document)),
            // The caller prints the last one.
            Err(error) => failed.replace(error).into_iter().for_each(|earlier| super::complain(&earlier.to_string())),
        }
    }
    if rows.len() > 1 {
        print(false, &Value::Null, || table(&rows))?;
    }
    failed.map_or(Ok(()), Err)
}

fn one(interface: &HttpClient<'_>, topic: &str, number: i32) -> Result<Value, CliError> {
    let cluster = interface.ask("GET", "/api/v1/cluster", None)?;
    let partitions = interface.ask("GET", &format!("/api/v1/topics/{}/partitions", segment(topic)), None)?;
    let found = partitions.as_array().into_iter().flatten().find(|partition| partition["partition"] == number);
    let missing = || CliError::with_code(EXIT_MISSING, format!("{topic} has no partition {number}"));
    let mut document = found.ok_or_else(missing)?.clone();
    document["broker"] = cluster["broker_id"].clone();
    Ok(document)
}

fn row(document: &Value) -> Vec<String> {
    let text = |value: &Value| if value.is_null() { "-".to_owned() } else { value.to_string() };
    let replicas = document["replicas"].as_array().map_or(&[][..], Vec::as_slice);
    let replicas = replicas.iter().map(text).collect::<Vec<_>>().join(",");
    let own = &document["replica"];
    vec![
        text(&document["broker"]),
        text(&document["leader"]),
        replicas,
        text(&own["log_start_offset"]),
        text(&own["high_watermark"]),
        text(&own["log_end_offset"]),
        text(&own["log_end_epoch"]),
    ]
}

fn text_of(forced: &Value) -> String {
    format!(
        "forced generation {} of {}-{}: brokers {} vote; the broker that answers keeps offsets {} to {}, up to leader epoch {}",
        forced["generation"],
        forced["topic"].as_str().unwrap_or_default(),
        forced["partition"],
        forced["voters"],
        forced["log_start_offset"],
        forced["log_end_offset"],
        forced["log_end_epoch"],
    )
}
