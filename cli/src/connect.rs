//! Common code of the commands that connect to a cluster: bootstrap flags, output, errors and exit codes.

use std::collections::BTreeMap;
use std::future::Future;
use std::io::Write;
use std::time::Duration;

use clap::Args;
use millrace_client::{Admin, ClientConfig, ClientError, OtherProtocol, PartitionDescription, Secured, TopicPartition};
use millrace_server::signals::{Ending, Signals};
use millrace_server::terminal::Text;
use millrace_types::ErrorCode;

use super::CliResult;
use super::missing::{Kind, explain};
use super::security::SecurityFlags;
use super::security_advice;
pub(super) use millrace_server::terminal::table;

/// Exit code for a cluster that cannot be reached.
pub(super) const EXIT_UNREACHABLE: u8 = 3;
/// Exit code for a topic, partition or group that does not exist.
pub(super) const EXIT_MISSING: u8 = 4;
/// Exit code for a request that the cluster refused for any other reason.
pub(super) const EXIT_REFUSED: u8 = 5;

/// The hint printed when a partition has no leader.
const NO_LEADER: &str =
    "A majority of its replicas has to run: start their brokers. `millrace topic describe TOPIC` shows where they are.";

/// How long a command waits for a partition leader that was already missing or unreachable when the command started.
/// `--timeout` overrides it. Commands wait equally long for an unreachable cluster.
pub(super) const LEADER_WAIT: Duration = Duration::from_millis(2500);

/// The default of `--timeout`.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The default address of a broker's listener.
const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

/// Flags for the cluster's address, the output format, the timeout and security.
#[derive(Debug, Clone, Args)]
pub(super) struct Connect {
    /// Addresses of the cluster, separated by commas [default: bootstrap.servers of --client-config, or 127.0.0.1:9092].
    #[arg(long, env = "MILLRACE_BOOTSTRAP", global = true)]
    bootstrap: Option<String>,
    /// Print JSON, one document per line.
    #[arg(long, global = true)]
    pub(super) json: bool,
    /// Seconds until a command gives up [default: 15, or at most 3 if the cluster is unreachable].
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400), global = true)]
    timeout: Option<u64>,
    #[command(flatten)]
    pub(super) security: SecurityFlags,
}

impl Connect {
    /// Builds the client configuration from the flags.
    #[must_use]
    pub(super) fn client(&self) -> ClientConfig {
        // Treat an empty value as not given, since Docker Compose passes unset variables as empty ones.
        let flag = self.bootstrap.as_deref().filter(|addresses| !addresses.trim().is_empty());
        // An error in the file is not lost here, because `secure` reports it before any connection is made.
        let bootstrap =
            flag.or_else(|| self.security.settings().ok()?.bootstrap.as_deref()).unwrap_or(DEFAULT_BOOTSTRAP);
        let mut config = ClientConfig::new(bootstrap);
        config.client_id = "millrace-cli".to_owned();
        config.api_timeout = self.timeout();
        config.request_timeout = config.request_timeout.min(config.api_timeout);
        config
    }

    /// Adds TLS and the login to the configuration of a client.
    ///
    /// # Errors
    /// The file of `--client-config` is invalid, or there is no password.
    pub(super) fn secure<C>(&self, config: C) -> Result<Secured<C>, CliError> {
        Ok(self.security.settings()?.security.secure(config))
    }

    /// Connects an admin client to the cluster.
    ///
    /// # Errors
    /// The bootstrap addresses are invalid, or the cluster cannot be reached.
    pub(super) async fn admin(&self) -> Result<Admin, CliError> {
        let config = self.secure(self.client())?;
        Ok(match self.patience() {
            Some(patience) => config.connect_within(patience).await?,
            None => config.connect().await?,
        })
    }

    /// How long a command may take.
    pub(super) fn timeout(&self) -> Duration {
        self.patience().unwrap_or(TIMEOUT)
    }

    /// How long to wait for an unreachable cluster; `None` without `--timeout`.
    pub(super) fn patience(&self) -> Option<Duration> {
        self.timeout.map(Duration::from_secs)
    }

    /// Prints `json` with `--json`, otherwise the result of `text`.
    ///
    /// # Errors
    /// The output is closed.
    pub(super) fn print<T: Into<Text>>(
        &self,
        json: &serde_json::Value,
        text: impl FnOnce() -> T,
    ) -> Result<(), CliError> {
        print(self.json, json, text)
    }
}

/// Prints `json` if `as_json` is set, otherwise the result of `text`: one line, or a list of lines. Both are escaped.
///
/// # Errors
/// The output is closed.
pub(super) fn print<T: Into<Text>>(
    as_json: bool,
    json: &serde_json::Value,
    text: impl FnOnce() -> T,
) -> Result<(), CliError> {
    let text = if as_json { Text::json(&json.to_string()) } else { text().into() };
    Ok(writeln!(std::io::stdout().lock(), "{text}")?)
}

/// Why a command failed, with the process's exit code.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub(super) struct CliError {
    /// The exit code: 1 for a local failure, 3 to 5 for a failure of the cluster or the network, above 128 for a
    /// signal. `millrace check` has codes of its own.
    pub(super) code: u8,
    message: String,
}

impl CliError {
    /// A local failure, with exit code 1.
    #[must_use]
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { code: 1, message: message.into() }
    }

    /// A failure with the given exit code.
    #[must_use]
    pub(super) fn with_code(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The error for a topic, partition or group that does not exist.
    #[must_use]
    pub(super) fn missing(message: impl Into<String>) -> Self {
        Self { code: EXIT_MISSING, message: message.into() }
    }

    /// Creates the error for a command that was ended by a signal. It carries an exit code but no message.
    #[must_use]
    pub(super) fn ended_by(signal: Ending) -> Self {
        Self { code: signal.exit_code(), message: String::new() }
    }

    /// Wraps a client error. The message is prefixed with `what`, which names the item that failed, such as a topic.
    #[must_use]
    pub(super) fn about(what: &str, error: &ClientError) -> Self {
        let (code, hint) = advice(error);
        let hint = if hint.is_empty() { String::new() } else { format!("\n  {hint}") };
        Self { code, message: format!("{what}: {error}{hint}") }
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let (code, hint) = advice(&error);
        let hint = if hint.is_empty() { String::new() } else { format!("\n  {hint}") };
        Self { code, message: format!("{error}{hint}") }
    }
}

impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        // It is not an error if a reader such as `head` closes the pipe early.
        let code = u8::from(error.kind() != std::io::ErrorKind::BrokenPipe);
        Self { code, message: error.to_string() }
    }
}

/// Returns the exit code of an error, and advice for the user.
pub(super) fn advice(error: &ClientError) -> (u8, &'static str) {
    match error {
        ClientError::NoBroker { reason, .. } if reason.contains("closed by the broker") => (
            EXIT_UNREACHABLE,
            "The broker runs, but closes the connection. Its log has the reason. Does it need --client-config?",
        ),
        ClientError::NoBroker { .. } | ClientError::Disconnected { .. } => (
            EXIT_UNREACHABLE,
            "Is a broker running there? Start one with `millrace serve`, or name another with --bootstrap.",
        ),
        ClientError::NotKafka { protocol: OtherProtocol::Http, .. } => (
            EXIT_UNREACHABLE,
            "--bootstrap names the port for Kafka clients, 9092 by default; the web console and the admin interface have another.",
        ),
        ClientError::NotKafka { protocol: OtherProtocol::Tls, .. } => (EXIT_UNREACHABLE, security_advice::USE_TLS),
        ClientError::Security { problem, .. } => security_advice::of_problem(*problem),
        ClientError::NotKafka { .. } => (EXIT_UNREACHABLE, "Name a broker's address with --bootstrap."),
        ClientError::AdvertisedUnreachable { .. } | ClientError::OtherCluster { .. } => (
            EXIT_UNREACHABLE,
            "Set the brokers' advertised addresses to ones that this machine reaches: `millrace serve --advertise`.",
        ),
        ClientError::BrokerUnreachable { .. } => (
            EXIT_UNREACHABLE,
            "Start that broker, or let it advertise an address that this machine reaches: `millrace serve --advertise`.",
        ),
        ClientError::NoLeader { .. } => (EXIT_UNREACHABLE, NO_LEADER),
        ClientError::Timeout { cause: Some(cause), .. } | ClientError::NotDelivered { cause, .. } => advice(cause),
        ClientError::Timeout { cause: None, .. } => (
            EXIT_UNREACHABLE,
            "A broker answers, but the cluster has not completed the request: a majority of its brokers has to run. `millrace broker list` shows \
             which do; --timeout waits longer.",
        ),
        ClientError::Config { .. } => (1, ""),
        ClientError::UnknownPartition { .. } => (EXIT_MISSING, "`millrace topic describe TOPIC` lists the partitions."),
        ClientError::Broker { code, .. } => match code {
            ErrorCode::UnknownTopicOrPartition => {
                (EXIT_MISSING, "`millrace topic list` lists the topics, `millrace topic create TOPIC` creates one.")
            }
            ErrorCode::TopicAlreadyExists => (EXIT_REFUSED, "Use --if-not-exists to accept an existing topic."),
            ErrorCode::InvalidReplicationFactor => (EXIT_REFUSED, "There must be as many brokers as replicas."),
            ErrorCode::InvalidConfig => (EXIT_REFUSED, "`millrace topic describe TOPIC` lists the keys."),
            ErrorCode::NonEmptyGroup => {
                (EXIT_REFUSED, "Stop its members first; `millrace group describe GROUP` lists them.")
            }
            ErrorCode::GroupIdNotFound => (EXIT_MISSING, "`millrace group list` lists the groups."),
            ErrorCode::CoordinatorNotAvailable => (
                EXIT_UNREACHABLE,
                "The partition of __consumer_offsets that keeps the group has no leader; `millrace topic describe \
                 __consumer_offsets` shows where its replicas are.",
            ),
            ErrorCode::MessageTooLarge => (EXIT_REFUSED, "The topic's max.message.bytes is the limit."),
            other => (EXIT_REFUSED, security_advice::of_code(*other)),
        },
        _ => (EXIT_REFUSED, ""),
    }
}

/// Runs a command until it finishes or a signal arrives.
///
/// # Errors
/// The error that ends the command.
pub(super) fn block_on(command: impl Future<Output = Result<(), CliError>>) -> CliResult {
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
pub(super) fn run_to_end(command: impl Future<Output = Result<(), CliError>>) -> CliResult {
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
pub(super) fn quietly(result: Result<(), CliError>) -> CliResult {
    match result {
        Err(error) if error.code == 0 => Ok(()),
        result => Ok(result?),
    }
}

/// Collects the errors of a command that handles several items. All items are tried, and the first error determines the
/// exit code.
#[derive(Debug, Default)]
pub(super) struct Failures(Option<CliError>);

impl Failures {
    /// Returns the value on success, or records the error and returns `None`. Every error after the first is printed
    /// immediately.
    pub(super) fn keep<T>(&mut self, outcome: Result<T, CliError>) -> Option<T> {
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
    pub(super) fn end(self) -> Result<(), CliError> {
        self.0.map_or(Ok(()), Err)
    }
}

/// Prints a line such as "created orders" for each topic or group whose outcome is a success. `done` is the verb.
///
/// # Errors
/// The first item that failed.
pub(super) fn settle<T>(
    connect: &Connect,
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
pub(super) fn key_value(text: &str) -> Result<(String, String), String> {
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
    let described = explain(admin, Kind::Topic, admin.describe_topics(&[topic]).await?).await.into_iter().next();
    let (_, described) = described.ok_or_else(|| CliError::missing(format!("there is no topic {topic}")))?;
    let described = described?;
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
    fn exit_codes_tell_the_reason() {
        let missing = ClientError::Broker { api: "Metadata", code: ErrorCode::UnknownTopicOrPartition, message: None };
        assert_eq!(CliError::from(missing.clone()).code, EXIT_MISSING);
        let late = ClientError::Timeout { what: "x", cause: Some(Box::new(missing)) };
        assert_eq!(CliError::from(late).code, EXIT_MISSING, "the cause decides");
        let gone = ClientError::Disconnected { address: "b:1".into() };
        let error = CliError::from(gone);
        assert_eq!(error.code, EXIT_UNREACHABLE);
        assert!(error.to_string().contains("--bootstrap"), "{error}");
    }

    #[test]
    fn settings_are_split_at_the_first_sign() {
        assert_eq!(key_value("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert!(key_value("a").is_err());
    }
}
