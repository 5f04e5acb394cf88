//! Lets the broker submit metadata commands for which Kafka has no request, such as admitting a new broker or beginning
//! a drain.

use std::time::Duration;

use millrace_metadata::{Command, CommandResult, ItemError};
use millrace_node::{Answer, Call};
use millrace_types::ErrorCode;

use super::cores::call;
use crate::state::ServerState;

/// How long to wait for the result. The metadata log has a shorter timeout of its own, so it normally fails first.
/// Callers then get the metadata log's error, which names the cause.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Submits `command` to the metadata core and waits for its result. After a success, this broker's copy of the
/// metadata contains the change. The core's queue bounds the number of pending commands.
pub async fn submit(shared: &ServerState, command: Command) -> CommandResult {
    let (code, cause) = match tokio::time::timeout(TIMEOUT, call(shared, Call::Metadata(command))).await {
        Ok(Answer::Metadata(result)) => return result,
        Ok(Answer::Gone(code)) if code != ErrorCode::BrokerNotAvailable => {
            return CommandResult::Failed(ItemError::new(code, code.message()));
        }
        Ok(_) => (ErrorCode::BrokerNotAvailable, "The broker is stopping."),
        Err(_) => (ErrorCode::RequestTimedOut, "The metadata core has not answered in time."),
    };
    CommandResult::Failed(ItemError::new(code, format!("{cause} The change may still take effect.")))
}
