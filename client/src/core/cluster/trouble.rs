//! Names what holds up any kind of client while it keeps trying.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, Instant};

use super::Cluster;
use crate::error::ClientError;

/// A failed attempt counts for this long, which exceeds the default of the longest backoff.
const RETRY_MEMORY: Duration = Duration::from_secs(2);

impl Cluster {
    /// Notes an error that the client answers with another attempt, so that the application does not get it.
    pub(crate) fn note_retry(&mut self, now: Instant, error: &ClientError) {
        // A healthy transactional producer or member gets these all the time.
        if !matches!(error.code(), Some(ErrorCode::ConcurrentTransactions | ErrorCode::RebalanceInProgress)) {
            self.last_retry = Some((now, error.clone()));
        }
    }

    /// Returns the cause if no broker can be reached, one of `topics` is missing, or requests fail or get no response.
    pub(crate) fn trouble<'a>(
        &self,
        now: Instant,
        topics: impl IntoIterator<Item = &'a Arc<str>>,
    ) -> Option<ClientError> {
        let retry = self.last_retry.as_ref().filter(|(at, _)| now.since(*at) < RETRY_MEMORY);
        self.problem()
            .or_else(|| topics.into_iter().find_map(|topic| self.topic_trouble(topic)))
            .or_else(|| self.silent_broker(now))
            .or_else(|| retry.map(|(_, error)| error.clone()))
    }

    fn topic_trouble(&self, topic: &str) -> Option<ClientError> {
        let code = self.metadata.topics.get(topic)?.error;
        let message = match code {
            ErrorCode::None => return None,
            ErrorCode::UnknownTopicOrPartition => format!("the topic {topic:?} does not exist"),
            _ => format!("the topic {topic:?} cannot be used: {}", code.message()),
        };
        Some(ClientError::broker_with("Metadata", code, Some(&message)))
    }

    fn silent_broker(&self, now: Instant) -> Option<ClientError> {
        let (_, connection) = self.connections.values().find(|(_, connection)| self.is_silent(now, connection))?;
        let addresses = Arc::clone(&connection.address);
        let cause = ClientError::NoBroker { addresses, reason: Arc::from("no response") };
        Some(ClientError::timeout("a request", Some(cause)))
    }
}
