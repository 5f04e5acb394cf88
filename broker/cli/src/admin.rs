//! The flags of the commands that use the routes of the admin interface, and their requests: over HTTP, or through a
//! Kafka connection.

use std::time::Duration;

use clap::Args;
use millrace_client::Admin;
use millrace_services::command::Command;
use millrace_services::status::ClusterStatus;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::connect::ConnectFlags;
use super::error::CliError;
use super::exit_code::{EXIT_MISSING, EXIT_REFUSED, EXIT_UNREACHABLE};
use super::http::{self, HttpClient};
use super::security::{SHARED, SecurityFlags, Settings};
use super::{kafka_route, security_advice, suggested};

/// How long a finished command waits for the address that it suggests.
const LOOKUP_SECONDS: u64 = 5;

/// The end of the error for a route that the broker lacks.
pub const OLDER_RELEASE: &str =
    "the broker has an older release, which lacks this command, or is built without its application";

/// Flags for the cluster's address, the output format and the timeout.
#[derive(Debug, Clone, Args)]
pub struct AdminFlags {
    /// Addresses of the cluster for Kafka clients, separated by commas; any live broker answers [default: admin.url or
    /// else bootstrap.servers of --client-config, or the admin interface at 127.0.0.1:9644].
    #[arg(long, env = "MILLRACE_BOOTSTRAP", global = true, help_heading = SHARED)]
    #[arg(visible_aliases = ["bootstrap-server", "brokers"], value_name = "ADDRESSES")]
    #[arg(overrides_with = "bootstrap")]
    bootstrap: Option<String>,
    /// Addresses of admin interfaces to use in place of --bootstrap, separated by commas; the first that answers is used.
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', global = true, help_heading = SHARED)]
    admin: Vec<String>,
    /// Print JSON, one document per line.
    #[arg(long, global = true, help_heading = SHARED)]
    pub json: bool,
    /// Seconds without an answer until the command gives up. An operation itself may take any time [default: 60].
    #[arg(long, value_name = "SECONDS", global = true, help_heading = SHARED)]
    #[arg(value_parser = crate::values::seconds)]
    timeout: Option<u64>,
    /// The seconds that the command itself has chosen in place of `timeout`.
    #[arg(skip)]
    limit: Option<u64>,
    /// The time for which a broker works on the request, which does not count towards the timeout.
    #[arg(skip)]
    work: Duration,
    /// The broker that must answer a request through a Kafka connection.
    #[arg(skip)]
    broker: Option<i32>,
    #[command(flatten)]
    security: SecurityFlags,
}

impl AdminFlags {
    /// The flags for the cluster and the login of a Kafka client.
    pub fn of(connect: &ConnectFlags) -> Self {
        let bootstrap = Some(connect.client().bootstrap.join(","));
        let timeout = connect.timeout().as_secs();
        Self {
            bootstrap,
            admin: Vec::new(),
            json: connect.json,
            timeout: connect.explicit_timeout().map(|_| timeout),
            limit: Some(timeout),
            work: Duration::ZERO,
            broker: None,
            security: connect.security.clone(),
        }
    }

    /// How long the command waits for an answer.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.limit.or(self.timeout).unwrap_or(60))
    }

    /// The same flags with a timeout of at most `seconds`.
    pub fn within(&self, seconds: u64) -> Self {
        Self { timeout: None, limit: Some(self.timeout().as_secs().min(seconds)), ..self.clone() }
    }

    /// The same flags for a request on which a broker may `work` for so long.
    pub fn waiting_longer(&self, work: Duration) -> Self {
        Self { work, ..self.clone() }
    }

    /// The same flags for the brokers with the Kafka addresses `bootstrap`.
    pub(super) fn through(&self, bootstrap: String) -> Self {
        Self { bootstrap: Some(bootstrap), admin: Vec::new(), ..self.clone() }
    }

    /// The same flags for requests that `broker` itself answers, at its Kafka address.
    pub fn at(&self, broker: i32, address: String) -> Self {
        Self { broker: Some(broker), ..self.through(address) }
    }

    /// Returns the Kafka addresses to use; `None` if requests go to an admin interface.
    fn bootstrap<'a>(&'a self, settings: &'a Settings) -> Option<&'a str> {
        // Treat an empty value as not given, since Docker Compose passes unset variables as empty ones.
        let flag = self.bootstrap.as_deref().filter(|addresses| !addresses.trim().is_empty());
        let of_file = settings.bootstrap.as_deref().filter(|_| settings.admin.is_none());
        flag.or(of_file).filter(|_| self.admin.is_empty())
    }

    /// Sends a request to the first address that answers. A relative `path` is below `/api/v1/`. This blocks, so it must
    /// not be called in an async function.
    ///
    /// A request that got no answer may still have taken effect. Sending it to the next address is safe, because all
    /// requests of these commands are idempotent.
    ///
    /// # Errors
    /// No address answers, or the broker refuses the request.
    pub fn ask<T: DeserializeOwned>(&self, method: &str, path: &str, body: Option<&Value>) -> Result<T, CliError> {
        let settings = self.security.settings()?;
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/api/v1/{path}") };
        if let Some(bootstrap) = self.bootstrap(settings) {
            let command = Command { method: method.to_owned(), path, body: body.cloned() };
            let timeout = self.timeout();
            let is_patient = self.timeout.is_some();
            let (status, body) =
                kafka_route::request(bootstrap, self.broker, settings, timeout, self.work, is_patient, &command)?;
            return read(bootstrap, status, body);
        }
        let (address, status, body) = self.over_http(method, &path, body)?;
        read(&address, status, body)
    }

    /// Connects to the cluster for many requests, each with this `timeout`. Returns `None` if requests go to an admin
    /// interface.
    pub async fn connect(&self, timeout: Duration) -> Result<Option<Admin>, CliError> {
        let settings = self.security.settings()?;
        let Some(bootstrap) = self.bootstrap(settings) else { return Ok(None) };
        let config = settings.security.secure(kafka_route::config(bootstrap, timeout, Duration::ZERO));
        let is_patient = self.timeout.is_some();
        Ok(Some(if is_patient { config.connect_within(self.timeout()).await? } else { config.connect().await? }))
    }

    /// Returns the address of the first admin interface that answers, with the status and the body. This blocks.
    pub fn over_http(&self, method: &str, path: &str, body: Option<&Value>) -> Result<(String, u16, Value), CliError> {
        let mut failure = CliError::new("--admin names no address");
        let settings = self.security.settings()?;
        for url in http::addresses(&self.admin, settings) {
            let interface = HttpClient::new(&url, settings, self.timeout() + self.work)?;
            match interface.request(method, path, body) {
                Ok((status, body)) => {
                    let flags = Self { admin: vec![url.clone()], ..self.within(LOOKUP_SECONDS) };
                    suggested::remember_lookup(move || flags.own_bootstrap());
                    return Ok((interface.address.to_owned(), status, body));
                }
                // All brokers have the same users, so another one would refuse the login too.
                Err(error) if error.code == EXIT_REFUSED => return Err(error),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Returns the Kafka address of the broker that answers.
    fn own_bootstrap(&self) -> Option<String> {
        let ClusterStatus { broker_id, brokers, .. } = self.ask("GET", "cluster/status", None).ok()?;
        brokers.into_iter().find(|broker| broker.id == broker_id)?.address
    }

    /// Like [`Self::ask`] with GET, for async functions.
    pub async fn get<T: DeserializeOwned + Send + 'static>(&self, path: &str) -> Result<T, CliError> {
        self.send("GET", path, None).await
    }

    /// Like [`Self::ask`], for async functions.
    pub async fn send<T: DeserializeOwned + Send + 'static>(
        &self,
        method: &'static str,
        path: &str,
        body: Option<Value>,
    ) -> Result<T, CliError> {
        let flags = self.clone();
        let path = path.to_owned();
        tokio::task::spawn_blocking(move || flags.ask(method, &path, body.as_ref()))
            .await
            .map_err(std::io::Error::other)?
    }
}

/// Sends a request without a body over the connections of `admin`. `path` is below `/api/v1/`.
pub async fn through<T: DeserializeOwned>(admin: &Admin, method: &str, path: &str) -> Result<T, CliError> {
    through_with(admin, method, path, None).await
}

/// Like [`through`], with a body.
pub async fn through_with<T: DeserializeOwned>(
    admin: &Admin,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> Result<T, CliError> {
    let command = Command { method: method.to_owned(), path: format!("/api/v1/{path}"), body };
    let answer = kafka_route::exchange(admin, &command).await?;
    let (status, body) = answer.ok_or_else(|| CliError::with_code(EXIT_REFUSED, OLDER_RELEASE))?;
    read("the cluster", status, body)
}

/// Reads the body of a success, or turns a refusal by `address` into an error with its exit code.
pub fn read<T: DeserializeOwned>(address: &str, status: u16, body: Value) -> Result<T, CliError> {
    let (code, message) = match status {
        200..300 => match serde_json::from_value(body) {
            Ok(read) => return Ok(read),
            Err(error) => (1, format!("{address}: this release cannot read the response: {error}")),
        },
        404 | 405 if body["error"] == "NOT_FOUND" || status == 405 => {
            (EXIT_REFUSED, format!("{address}: {OLDER_RELEASE}"))
        }
        403 => (EXIT_REFUSED, format!("{}\n  {}", message(&body), security_advice::GRANT)),
        404 => (EXIT_MISSING, message(&body)),
        409 if body["error"] == "ADOPTION_REFUSED" => {
            (EXIT_REFUSED, format!("refused:\n  {}", message(&body).lines().collect::<Vec<_>>().join("\n  ")))
        }
        502 if body["error"] == "SOURCE_FAILED" => {
            (EXIT_REFUSED, format!("cannot read the source: {}", message(&body)))
        }
        503 | 504 => (EXIT_UNREACHABLE, message(&body)),
        _ => (EXIT_REFUSED, message(&body)),
    };
    Err(CliError::with_code(code, message))
}

fn message(body: &Value) -> String {
    body["message"].as_str().unwrap_or("the broker refused without a reason").to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_exit_code_follows_the_status() {
        let cases = [
            (404, "BROKER_ID_NOT_REGISTERED", EXIT_MISSING, "why"),
            (404, "NOT_FOUND", EXIT_REFUSED, "older release"),
            (409, "INVALID_REQUEST", EXIT_REFUSED, "why"),
            (409, "ADOPTION_REFUSED", EXIT_REFUSED, "refused:\n  why"),
            (502, "SOURCE_FAILED", EXIT_REFUSED, "the source: why"),
            (504, "REQUEST_TIMED_OUT", EXIT_UNREACHABLE, "why"),
            (200, "", 1, "cannot read"),
        ];
        for (status, name, code, text) in cases {
            let error = read::<u64>("a:1", status, json!({"error": name, "message": "why"})).expect_err(text);
            assert!(error.code == code && error.to_string().contains(text), "{status}: {error:?}");
        }
    }
}
