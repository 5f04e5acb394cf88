//! The cluster into which a backup is restored. Its methods block, as those of a store do.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_backup::SavedGroup;
use millrace_backup::restore::{Step, StepResult};
use millrace_cli::connect::ConnectFlags;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_REFUSED, EXIT_UNREACHABLE};
use millrace_cli::{admin, kafka_route};
use millrace_client::{Admin, OffsetAndMetadata, TopicPartition};
use millrace_services::command::Command;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::commands::backup;
use crate::commands::remote::bar;

/// The time between two looks at the leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Target {
    admin: Admin,
    runtime: Runtime,
}

impl Target {
    pub(super) fn connect(connect: &ConnectFlags) -> Result<Self, CliError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { admin: runtime.block_on(connect.admin())?, runtime })
    }

    pub(super) fn cluster_id(&self) -> Result<String, CliError> {
        Ok(self.runtime.block_on(self.admin.describe_cluster())?.cluster_id.unwrap_or_default())
    }

    fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, CliError> {
        let command = Command { method: "POST".to_owned(), path: format!("/api/v1/{path}"), body: Some(body.clone()) };
        let answer = self.runtime.block_on(kafka_route::exchange(&self.admin, &command))?;
        let (status, body) =
            answer.ok_or_else(|| CliError::with_code(EXIT_REFUSED, "the broker has an older release"))?;
        admin::read("the cluster", status, body)
    }

    /// Takes the cluster's first restore point.
    pub(super) fn back_up(&self, timeout: Duration) -> Result<(), CliError> {
        backup::create(&|order| self.post("restore-points", order), timeout).map(drop)
    }

    pub(super) fn take(&self, step: &Step) -> Result<StepResult, CliError> {
        self.post("restore", &json!(step)).map_err(|error| match step {
            Step::Topic { topic, .. } => CliError::with_code(
                error.code,
                format!(
                    "topic {}: {error}{}",
                    topic.name,
                    if error.to_string().contains("eplication factor") {
                        "\n  Lower it with --replication-factor."
                    } else {
                        ""
                    }
                ),
            ),
            _ => error,
        })
    }

    /// Waits until the `count` partitions of `topics` have leaders, or until none has got one for `timeout`.
    pub(super) fn await_leaders(&self, topics: &[&str], count: usize, timeout: Duration) -> Result<(), CliError> {
        let bar = bar("starting partitions", count);
        let mut waited = Duration::ZERO;
        loop {
            let mut led = 0;
            let mut waiting = None;
            for (name, described) in self.runtime.block_on(self.admin.describe_topics(topics))? {
                let partitions = match described {
                    Err(error) if !error.is_retriable() => return Err(CliError::about(&name, &error)),
                    described => described.map(|topic| topic.partitions).unwrap_or_default(),
                };
                let own = partitions.iter().filter(|partition| partition.leader >= 0).count();
                led += own as u64;
                waiting = (own < partitions.len().max(1)).then_some(name).or(waiting);
            }
            let Some(name) = waiting else { return Ok(()) };
            if led > bar.position() {
                bar.set_position(led);
                waited = Duration::ZERO;
            } else if waited >= timeout {
                let text = format!(
                    "a partition of {name} has no leader yet\n  The brokers go on, and log \"cannot restore a \
                     replica\" with the cause if they fail. Run this command again to complete the restore."
                );
                return Err(CliError::with_code(EXIT_UNREACHABLE, text));
            }
            self.runtime.block_on(async { tokio::time::sleep(POLL_INTERVAL).await });
            waited += POLL_INTERVAL;
        }
    }

    /// Commits the `saved` offsets where the group has none, so that a second run does not move it back.
    pub(super) fn commit(&self, group: &str, saved: &SavedGroup) -> Result<(), CliError> {
        if saved.is_share {
            return super::copy::share_group(group, saved, self);
        }
        let commit = |(topic, partition, offset, text): &(String, i32, i64, String)| {
            (
                TopicPartition::new(topic.as_str(), *partition),
                OffsetAndMetadata { metadata: text.clone(), ..(*offset).into() },
            )
        };
        let committed = self.runtime.block_on(async {
            let present = self.admin.group_offsets(group).await?;
            let mut missing: BTreeMap<_, _> = saved.offsets.iter().map(commit).collect();
            missing.retain(|partition, _| !present.contains_key(partition));
            if missing.is_empty() {
                return Ok(());
            }
            self.admin.alter_group_offsets(group, &missing).await?.into_iter().try_for_each(|(_, outcome)| outcome)
        });
        committed.map_err(|error| CliError::about(&format!("the offsets of group {group}"), &error))
    }
}
