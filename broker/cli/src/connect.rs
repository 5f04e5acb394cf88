//! Common code of the commands that connect to a cluster: bootstrap flags, output, and the run of a command.

use std::collections::BTreeMap;
use std::future::Future;
use std::io::Write;
use std::sync::LazyLock;
use std::time::Duration;

use clap::Args;
use millrace_client::{Admin, ClientConfig, PartitionDescription, Secured, TopicPartition};
use millrace_server::config::{self, Config, Flags};
use millrace_server::signals::Signals;
use millrace_server::terminal::Text;

use super::CliResult;
use super::error::CliError;
use super::missing::{Kind, describe_topic};
use super::security::{SHARED, SecurityFlags};
pub use millrace_server::terminal::table;

/// How long a command waits for a partition leader that was already missing or unreachable when the command started.
/// `--timeout` overrides it. Commands wait equally long for an unreachable cluster.
pub const LEADER_WAIT: Duration = Duration::from_millis(2500);

/// The default of `--timeout`.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The default address of a broker's listener. In the image, the environment describes the container's own broker.
static DEFAULT_BOOTSTRAP: LazyLock<String> = LazyLock::new(|| {
    let is_image = std::env::var("MILLRACE_KAFKA_VARIABLES").is_ok_and(|mode| mode == "all");
    let own = is_image.then(|| Config::load(&Flags::default(), config::variables()).ok()?.address_for_commands());
    own.flatten().unwrap_or_else(|| "127.0.0.1:9092".to_owned())
});

/// Flags for the cluster's address, the output format, the timeout and security.
#[derive(Debug, Clone, Args)]
pub struct ConnectFlags {
    /// Addresses of the cluster, separated by commas [default: bootstrap.servers of --client-config, or 127.0.0.1:9092].
    #[arg(long, env = "MILLRACE_BOOTSTRAP", global = true, help_heading = SHARED)]
    #[arg(visible_aliases = ["bootstrap-server", "brokers"], value_name = "ADDRESSES")]
    #[arg(overrides_with = "bootstrap")]
    bootstrap: Option<String>,
    /// Print JSON, one document per line.
    #[arg(long, global = true, help_heading = SHARED)]
    pub json: bool,
    /// Seconds until a command gives up [default: 15, or at most 3 if the cluster is unreachable].
    #[arg(long, value_name = "SECONDS", value_parser = crate::values::seconds, global = true, help_heading = SHARED)]
    timeout: Option<u64>,
    #[command(flatten)]
    pub(super) security: SecurityFlags,
}

impl ConnectFlags {
    /// Builds the client configuration from the flags.
    #[must_use]
    pub fn client(&self) -> ClientConfig {
        // Treat an empty value as not given, since Docker Compose passes unset variables as empty ones.
        let flag = self.bootstrap.as_deref().filter(|addresses| !addresses.trim().is_empty());
        // An error in the file is not lost here, because `secure` reports it before any connection is made.
        let bootstrap = flag
            .or_else(|| self.security.settings().ok()?.bootstrap.as_deref())
            .unwrap_or_else(|| DEFAULT_BOOTSTRAP.as_str());
        let mut config = ClientConfig::new(bootstrap);
        config.client_id = "millrace-cli".to_owned();
        config.api_timeout = self.timeout();
        // A slow login gets more time, and some is left for other addresses.
        config.connect_timeout = config.connect_timeout.max(config.api_timeout / 3);
        config.request_timeout = config.request_timeout.min(config.api_timeout);
        config
    }

    /// Adds TLS and the login to the configuration of a client.
    ///
    /// # Errors
    /// The file of `--client-config` is invalid, or there is no password.
    pub fn secure<C>(&self, config: C) -> Result<Secured<C>, CliError> {
        Ok(self.security.settings()?.security.secure(config))
    }

    /// Connects an admin client to the cluster.
    ///
    /// # Errors
    /// The bootstrap addresses are invalid, or the cluster cannot be reached.
    pub async fn admin(&self) -> Result<Admin, CliError> {
        let config = self.secure(self.client())?;
        Ok(match self.explicit_timeout() {
            Some(timeout) => config.connect_within(timeout).await?,
            None => config.connect().await?,
        })
    }

    /// How long a command may take.
    pub fn timeout(&self) -> Duration {
        self.explicit_timeout().unwrap_or(TIMEOUT)
    }

    /// How long to wait for an unreachable cluster; `None` without `--timeout`.
    pub fn explicit_timeout(&self) -> Option<Duration> {
        self.timeout.map(Duration::from_secs)
    }

    /// Prints `json` with `--json`, otherwise the result of `text`.
    ///
    /// # Errors
    /// The output is closed.
    pub fn print<T: Into<Text>>(&self, json: &serde_json::Value, text: impl FnOnce() -> T) -> Result<(), CliError> {
        print(self.json, json, text)
    }
}

/// Prints `json` if `as_json` is set, otherwise the result of `text`: one line, or a list of lines. Both are escaped.
///
/// # Errors
/// The output is closed.
pub fn print<T: Into<Text>>(as_json: bool, json: &serde_json::Value, text: impl FnOnce() -> T) -> Result<(), CliError> {
    if as_json {
        return print_verbatim(Text::json(&json.to_string()));
    }
    print_verbatim(super::suggested::complete(text().into().to_string()))
}

/// Prints escaped `text` without completing the commands in it, as stored data needs.
pub fn print_verbatim(text: impl std::fmt::Display) -> Result<(), CliError> {
    Ok(writeln!(std::io::stdout().lock(), "{text}")?)
}

/// Runs a command until it finishes or a signal arrives.
///
/// # Errors
/// The error that ends the command.
pub fn block_on(command: impl Future<Output = Result<(), CliError>>) -> CliResult {
    run_to_end(async {
        let mut signals = Signals::listen()?;
        tokio::select! {
            result = command => result,
            signal = signals.wait() => Err(CliError::ended_by(signal)),
        }
    })
}

/// Runs a command that handles signals itself, so that it can stop cleanly.
///
/// # Errors
/// The error that ends the command.
pub fn run_to_end(command: impl Future<Output = Result<(), CliError>>) -> CliResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(command);
    // A thread that is blocked on standard input or output must not delay the exit.
    runtime.shutdown_background();
    quietly(result)
}

/// Passes on a command's result, but treats a closed output pipe (an error with exit code 0) as success.
///
/// # Errors
/// Any other error of the command.
pub fn quietly(result: Result<(), CliError>) -> CliResult {
    match result {
        Err(error) if error.code == 0 => Ok(()),
        result => Ok(result?),
    }
}

/// Collects the errors of a command that handles several items. All items are tried, and the first error determines the
/// exit code.
#[derive(Debug, Default)]
pub struct Failures(Option<CliError>);

impl Failures {
    /// Returns the value on success, or records the error and returns `None`. Every error after the first is printed
    /// immediately.
    pub fn keep<T>(&mut self, outcome: Result<T, CliError>) -> Option<T> {
        let error = match outcome {
            Ok(achieved) => return Some(achieved),
            Err(error) => error,
        };
        match &self.0 {
            None => self.0 = Some(error),
            Some(_) => super::complain(&error.to_string()),
        }
        None
    }

    /// Returns the result of the whole command.
    ///
    /// # Errors
    /// The first failure.
    pub fn end(self) -> Result<(), CliError> {
        self.0.map_or(Ok(()), Err)
    }
}

/// Prints a line such as "created orders" for each topic or group whose outcome is a success. `done` is the verb.
///
/// # Errors
/// The first item that failed.
pub fn settle<T>(
    connect: &ConnectFlags,
    done: &'static str,
    outcomes: impl IntoIterator<Item = (String, Result<T, CliError>)>,
) -> Result<(), CliError> {
    let mut failures = Failures::default();
    for (name, outcome) in outcomes {
        if failures.keep(outcome).is_some() {
            connect.print(&serde_json::json!({"name": name, "result": done}), || format!("{done} {name}"))?;
        }
    }
    failures.end()
}

/// Splits `KEY=VALUE`.
///
/// # Errors
/// There is no `=`.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("{text:?} is not KEY=VALUE"))?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Returns the partitions of `topic` listed in `only`, or all partitions if `only` is empty.
///
/// # Errors
/// The topic, or one of the partitions, does not exist.
pub(super) async fn partitions_of(admin: &Admin, topic: &str, only: &[i32]) -> Result<Vec<TopicPartition>, CliError> {
    let described = describe_partitions(admin, topic, only).await?;
    Ok(described.iter().map(|one| TopicPartition::new(topic, one.partition)).collect())
}

/// Like [`partitions_of`], but also returns each partition's leader and replicas.
///
/// # Errors
/// The topic, or one of the partitions, does not exist.
pub(super) async fn describe_partitions(
    admin: &Admin,
    topic: &str,
    only: &[i32],
) -> Result<Vec<PartitionDescription>, CliError> {
    let described = describe_topic(admin, Kind::Topic, topic).await?;
    let known: BTreeMap<i32, PartitionDescription> =
        described.partitions.into_iter().map(|p| (p.partition, p)).collect();
    if only.is_empty() {
        return Ok(known.into_values().collect());
    }
    let find = |partition: &i32| {
        let missing = || CliError::missing(format!("topic {topic} has no partition {partition}, only {}", known.len()));
        known.get(partition).cloned().ok_or_else(missing)
    };
    only.iter().map(find).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_split_at_the_first_sign() {
        assert_eq!(key_value("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert!(key_value("a").is_err());
    }
}
