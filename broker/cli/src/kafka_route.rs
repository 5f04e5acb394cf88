//! Sends a request of the HTTP interface through a Kafka connection, so that a command needs only `--bootstrap`.

use std::time::Duration;

use millrace_client::{Admin, ClientConfig};
use millrace_node::command::COMMAND_TAG;
use millrace_services::command::Command;
use serde_json::Value;

use super::error::CliError;
use super::exit_code::EXIT_REFUSED;
use super::security::Settings;

/// The time limit of one attempt. It is longer than most handlers wait, and the next attempt takes another broker.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);

/// The settings of a client for commands.
pub(super) fn config(bootstrap: &str, timeout: Duration, work: Duration) -> ClientConfig {
    let mut config = ClientConfig::new(bootstrap);
    config.client_id = "millrace-cli".to_owned();
    config.api_timeout = timeout + work;
    config.request_timeout = timeout.min(ATTEMPT_TIMEOUT) + work;
    config
}

/// Sends `command` to `broker`, or else to any live broker of the cluster at `bootstrap`. Returns the status and the
/// body of the response. `work` extends the time limits for a slow handler.
/// With `is_patient`, `timeout` also applies to an unreachable cluster.
///
/// The client repeats a request whose connection ends, which is safe since all these requests are idempotent.
///
/// # Errors
/// No broker answers in time, or it refuses the login or has an older release.
pub(super) fn request(
    bootstrap: &str,
    broker: Option<i32>,
    settings: &Settings,
    timeout: Duration,
    work: Duration,
    is_patient: bool,
    command: &Command,
) -> Result<(u16, Value), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let answer = runtime.block_on(async {
        let config = settings.security.secure(config(bootstrap, timeout, work));
        let admin = if is_patient { config.connect_within(timeout).await? } else { config.connect().await? };
        exchange_with(&admin, broker, command).await
    });
    runtime.shutdown_background();
    answer?.ok_or_else(|| {
        let text = format!("{bootstrap}: the broker has an older release\n  Name its admin interface with --admin.");
        CliError::with_code(EXIT_REFUSED, text)
    })
}

/// Sends `command` over the connections of `admin`. Returns `None` if the broker takes no commands.
///
/// # Errors
/// No broker answers in time.
pub async fn exchange(admin: &Admin, command: &Command) -> Result<Option<(u16, Value)>, CliError> {
    exchange_with(admin, None, command).await
}

async fn exchange_with(
    admin: &Admin,
    broker: Option<i32>,
    command: &Command,
) -> Result<Option<(u16, Value)>, CliError> {
    let command = serde_json::to_vec(command).map_err(|error| CliError::new(error.to_string()))?;
    let Some(answer) = admin.exchange_tag_with(broker, COMMAND_TAG, command.into()).await? else { return Ok(None) };
    let read = answer.split_first_chunk::<2>().and_then(|(status, body)| {
        let body = if body.is_empty() { Value::Null } else { serde_json::from_slice(body).ok()? };
        Some((u16::from_be_bytes(*status), body))
    });
    read.map(Some).ok_or_else(|| CliError::new("this release cannot read the broker's response"))
}
