//! `millrace topic sizes` and `delete-records`: find the topics that fill the disks, and make room.

use indicatif::DecimalBytes;
use millrace_client::Admin;
use millrace_services::sizes::{Sizes, TopicSize};
use millrace_services::trim::Trimmed;
use serde_json::json;

use crate::admin::through;
use crate::connect::{ConnectFlags, table};
use crate::error::CliError;
use crate::exit_code::EXIT_UNREACHABLE;
use crate::http::segment;

pub(super) async fn sizes(connect: &ConnectFlags, admin: &Admin) -> Result<(), CliError> {
    let sizes: Sizes = through(admin, "GET", "cluster/sizes").await?;
    let size = |bytes: i64| DecimalBytes(bytes.unsigned_abs()).to_string();
    let row = |TopicSize { name, bytes, brokers }: &TopicSize| {
        let brokers: Vec<String> = brokers.iter().map(|(id, bytes)| format!("{id}: {}", size(*bytes))).collect();
        vec![name.clone(), size(*bytes), brokers.join(", ")]
    };
    let heads = ["TOPIC", "SIZE", "BY BROKER"].map(str::to_owned).to_vec();
    connect
        .print(&json!(sizes), || table(&[heads].into_iter().chain(sizes.topics.iter().map(row)).collect::<Vec<_>>()))?;
    if sizes.missing.is_empty() {
        return Ok(());
    }
    let reasons: Vec<&str> = sizes.missing.iter().map(|missing| missing.reason.as_str()).collect();
    Err(CliError::with_code(EXIT_UNREACHABLE, format!("some replicas are not counted: {}", reasons.join("; "))))
}

pub(super) async fn delete_records(
    connect: &ConnectFlags,
    admin: &Admin,
    topic: &str,
    before: &str,
    partition: Option<i32>,
) -> Result<(), CliError> {
    let partition = partition.map(|number| format!("&partition={number}")).unwrap_or_default();
    let path = format!("topics/{}/records?before={}{partition}", segment(topic), segment(before));
    through::<Vec<Trimmed>>(admin, "DELETE", &path).await?.iter().try_for_each(|one| {
        connect.print(&json!(one), || format!("{topic}-{} begins at offset {}", one.partition, one.log_start_offset))
    })
}
