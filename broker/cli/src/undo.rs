//! The changes that delete records. Each tells whether it can be undone, if the broker knows that.

use std::collections::BTreeMap;
use std::pin::Pin;

use millrace_client::Admin;
use millrace_client::admin::{ConfigChange, Resource};
use millrace_services::undo::{Loss, OUTLOOK_TIMEOUT, UndoOutlook, ends_tiering};
use serde_json::json;
use tokio::time::{Sleep, sleep, timeout_at};

use crate::admin::through;
use crate::connect::{ConnectFlags, Failures};
use crate::error::CliError;
use crate::http::segment;
use crate::missing::{Kind, explain};

/// Whether `timer` has ended. It does not wait.
pub async fn is_over(mut timer: Pin<&mut Sleep>) -> bool {
    std::future::poll_fn(|cx| timer.as_mut().poll(cx).is_ready().into()).await
}

/// Returns `None` if nothing is lost, or if the broker has no undo, like Kafka.
async fn outlook(
    admin: &Admin,
    name: &str,
    loss: Loss,
    folder: Option<&str>,
    mut until: Pin<&mut Sleep>,
) -> Option<UndoOutlook> {
    // A request that is given up still delays the next one on its connection, so none is sent too late.
    if is_over(until.as_mut()).await {
        return Some(UndoOutlook::unknown(loss));
    }
    let folder = folder.map(|folder| format!("&folder={}", segment(folder))).unwrap_or_default();
    let path = format!("topics/{}/undo?tiering_off={}{folder}", segment(name), loss == Loss::RemoteRecords);
    let answer = timeout_at(until.deadline(), through::<Option<UndoOutlook>>(admin, "GET", &path)).await;
    answer.map_or_else(|_| Some(UndoOutlook::unknown(loss)), Result::unwrap_or_default)
}

/// Asks again after the change. A point may have come meanwhile, and only the folder's last one is sure to stay.
async fn confirm(
    admin: &Admin,
    name: &str,
    loss: Loss,
    earlier: Option<UndoOutlook>,
    until: Pin<&mut Sleep>,
) -> Option<UndoOutlook> {
    let Some(folder) = earlier.as_ref().and_then(|undo| undo.folder.clone()) else { return earlier };
    outlook(admin, name, loss, Some(&folder), until).await.filter(|last| last.possible.is_some()).or(earlier)
}

pub(super) async fn delete_topics(connect: &ConnectFlags, admin: &Admin, topics: &[String]) -> Result<(), CliError> {
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let mut outlooks = BTreeMap::new();
    let mut until = Box::pin(sleep(OUTLOOK_TIMEOUT));
    for name in topics {
        outlooks
            .extend(outlook(admin, name, Loss::Topic, None, until.as_mut()).await.map(|found| (name.clone(), found)));
    }
    let outcomes = explain(admin, Kind::Topic, admin.delete_topics(&names).await?).await;
    let mut failures = Failures::default();
    let mut until = Box::pin(sleep(OUTLOOK_TIMEOUT));
    for (name, outcome) in outcomes {
        if failures.keep(outcome).is_none() {
            continue;
        }
        let undo = confirm(admin, &name, Loss::Topic, outlooks.remove(&name), until.as_mut()).await;
        let mut lines = vec![format!("deleted {name}")];
        lines.extend(undo.as_ref().map(|undo| format!("  {}", undo.message)));
        connect.print(&json!({"name": name, "result": "deleted", "undo": undo}), || lines)?;
    }
    failures.end()
}

/// Changes the settings of a topic, and says so if the end of its tiering deletes records.
pub(super) async fn configure_topic(
    connect: &ConnectFlags,
    admin: &Admin,
    name: &str,
    changes: Vec<ConfigChange>,
) -> Result<(), CliError> {
    let is_ending = changes.iter().any(|change| match change {
        ConfigChange::Set(key, value) => ends_tiering(key, Some(value)),
        other => matches!(other, ConfigChange::Delete(key) if ends_tiering(key, None)),
    });
    let loss = Loss::RemoteRecords;
    let timer = || Box::pin(sleep(OUTLOOK_TIMEOUT));
    let earlier = if is_ending { outlook(admin, name, loss, None, timer().as_mut()).await } else { None };
    let outcomes = admin.alter_configs(&[(Resource::Topic(name.to_owned()), changes)], false).await?;
    let outcomes = outcomes.into_iter().map(|(_, outcome)| (name.to_owned(), outcome)).collect();
    explain(admin, Kind::Topic, outcomes).await.into_iter().try_for_each(|(_, outcome)| outcome)?;
    let mut result = json!({"name": name, "result": "altered"});
    let mut lines = vec![format!("altered {name}")];
    if let Some(undo) = confirm(admin, name, loss, earlier, timer().as_mut()).await {
        lines.push(format!("  {}", undo.message));
        result["undo"] = json!(undo);
    }
    connect.print(&result, || lines)
}
