//! The requests of a worker to its queue.

use millrace_cli::admin::{AdminFlags, OLDER_RELEASE, read};
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_FENCED, EXIT_REFUSED, EXIT_UNREACHABLE};
use millrace_cli::http::segment;
use millrace_cli::kafka_route;
use millrace_client::Admin;
use millrace_services::command::Command;
use serde_json::Value;

/// The time limit of a request in seconds. It leaves time to renew a lock through another broker.
const TIMEOUT: u64 = 8;

pub(super) struct Link {
    flags: AdminFlags,
    /// `None` if requests go to an admin interface.
    admin: Option<Admin>,
    path: String,
}

impl Link {
    pub(super) async fn open(flags: &AdminFlags, queue: &str) -> Result<Self, CliError> {
        let brief = flags.within(TIMEOUT);
        let admin = flags.connect(brief.timeout()).await?;
        Ok(Self { flags: brief, admin, path: format!("/api/v1/queues/{}", segment(queue)) })
    }

    /// Fails unless a broker gives any answer. A worker would otherwise wait at a wrong address for ever.
    pub(super) async fn check(&self) -> Result<(), CliError> {
        self.send(Command { method: "GET".to_owned(), path: self.path.clone(), body: None }).await.map(drop)
    }

    /// Posts `body` to a `route` below the queue, or else gets it. An error that may pass has the code
    /// [`EXIT_UNREACHABLE`], and a lost lock has [`EXIT_FENCED`].
    pub(super) async fn ask(&self, route: &str, body: Option<Value>) -> Result<Value, CliError> {
        let method = if body.is_some() { "POST" } else { "GET" }.to_owned();
        let sent = self.send(Command { method, path: format!("{}{route}", self.path), body }).await;
        let with_code = |code, error: CliError| CliError::with_code(code, error.to_string());
        let (status, body) = match sent {
            // A load balancer without a broker answers in a form of its own.
            Err(error) if error.code != EXIT_REFUSED => return Err(with_code(EXIT_UNREACHABLE, error)),
            sent => sent?,
        };
        let is_lost = body["error"] == "INVALID_RECORD_STATE";
        read("the cluster", status, body).map_err(|error| match status {
            408 | 429 | 500.. => with_code(EXIT_UNREACHABLE, error),
            _ if is_lost => with_code(EXIT_FENCED, error),
            _ => error,
        })
    }

    async fn send(&self, command: Command) -> Result<(u16, Value), CliError> {
        if let Some(admin) = &self.admin {
            let answer = kafka_route::exchange(admin, &command).await?;
            return answer.ok_or_else(|| CliError::with_code(EXIT_REFUSED, OLDER_RELEASE));
        }
        let flags = self.flags.clone();
        let send = move || flags.over_http(&command.method, &command.path, command.body.as_ref());
        let (_, status, body) = tokio::task::spawn_blocking(send).await.map_err(std::io::Error::other)??;
        Ok((status, body))
    }
}
