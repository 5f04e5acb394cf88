//! The flags of the commands that use a broker's admin interface, and their requests to it.

use std::time::Duration;

use clap::Args;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::connect::{CliError, EXIT_MISSING, EXIT_REFUSED, EXIT_UNREACHABLE};
use super::http::{self, Interface};
use super::security::SecurityFlags;
use super::security_advice;

/// Flags for the admin interface, the output format and the timeout.
#[derive(Debug, Clone, Args)]
pub(super) struct AdminFlags {
    /// Admin addresses, separated by commas; the first that answers is used [default: admin.url of --client-config, or
    /// 127.0.0.1:9644].
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', global = true)]
    admin: Vec<String>,
    /// Print JSON, one document per line.
    #[arg(long, global = true)]
    pub(super) json: bool,
    /// Seconds without an answer until the command gives up. An operation itself may take any time.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, global = true)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
    #[command(flatten)]
    security: SecurityFlags,
}

impl AdminFlags {
    /// How long the command waits for an answer.
    pub(super) const fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    /// The same flags with a timeout of at most `seconds`.
    pub(super) fn within(&self, seconds: u64) -> Self {
        Self { timeout: self.timeout.min(seconds), ..self.clone() }
    }

    /// Sends a request for `path` below `/api/v1/` to the first address that answers.
    ///
    /// A request that got no answer may still have taken effect. Sending it to the next address is safe, because all
    /// requests of these commands are idempotent.
    ///
    /// # Errors
    /// No address answers, or the broker refuses the request.
    pub(super) fn ask<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, CliError> {
        let mut failure = CliError::new("--admin names no address");
        let settings = self.security.settings()?;
        for url in http::addresses(&self.admin, settings) {
            let interface = Interface::new(&url, settings, self.timeout())?;
            match interface.request(method, &format!("/api/v1/{path}"), body) {
                Ok((status, body)) => return read(interface.address, status, body),
                // All brokers have the same users, so another one would refuse the login too.
                Err(error) if error.code == EXIT_REFUSED => return Err(error),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

fn read<T: DeserializeOwned>(address: &str, status: u16, body: Value) -> Result<T, CliError> {
    let (code, message) = match status {
        200..300 => match serde_json::from_value(body) {
            Ok(read) => return Ok(read),
            Err(error) => (1, format!("{address}: this release cannot read the response: {error}")),
        },
        404 | 405 if body["error"] == "NOT_FOUND" || status == 405 => {
            (EXIT_REFUSED, format!("{address}: the broker has an older release, which lacks this command"))
        }
        403 => (EXIT_REFUSED, format!("{}\n  {}", message(&body), security_advice::GRANT)),
        404 => (EXIT_MISSING, message(&body)),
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
            (504, "REQUEST_TIMED_OUT", EXIT_UNREACHABLE, "why"),
            (200, "", 1, "cannot read"),
        ];
        for (status, name, code, text) in cases {
            let error = read::<u64>("a:1", status, json!({"error": name, "message": "why"})).expect_err(text);
            assert!(error.code == code && error.to_string().contains(text), "{status}: {error:?}");
        }
    }
}
