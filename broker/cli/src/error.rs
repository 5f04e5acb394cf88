//! The error of a command, with its exit code and advice.

use millrace_client::kv::Condition;
use millrace_client::{ClientError, OtherProtocol};
use millrace_server::signals::StopSignal;
use millrace_tier::Failure;
use millrace_tier::restore::RestoreError;
use millrace_types::ErrorCode;

use super::exit_code::{EXIT_CONDITION, EXIT_FENCED, EXIT_MISSING, EXIT_REFUSED, EXIT_UNKNOWN, EXIT_UNREACHABLE};
use super::security_advice;
use super::suggested::about_operands;

/// The hint printed when a partition has no leader.
const NO_LEADER: &str =
    "A majority of its replicas has to run: start their brokers. `millrace topic describe TOPIC` shows where they are.";

/// Why a command failed, with the process's exit code.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct CliError {
    /// The exit code: 1 for a local failure, 3 to 8 for a failure of the cluster or the network, above 128 for a
    /// signal. `millrace check` has codes of its own.
    pub code: u8,
    message: String,
}

impl CliError {
    /// A local failure, with exit code 1.
    #[must_use]
    pub fn new(message: impl Into<String>) -> Self {
        Self { code: 1, message: message.into() }
    }

    /// A failure with the given exit code.
    #[must_use]
    pub fn with_code(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The error for a topic, partition or group that does not exist.
    #[must_use]
    pub fn missing(message: impl Into<String>) -> Self {
        Self { code: EXIT_MISSING, message: message.into() }
    }

    /// Creates the error for a command that was ended by a signal. It carries an exit code but no message.
    #[must_use]
    pub fn ended_by(signal: StopSignal) -> Self {
        Self { code: signal.exit_code(), message: String::new() }
    }

    /// Wraps the error of a write, so that every exit code but one means that nothing was written.
    #[must_use]
    pub fn of_write(error: ClientError) -> Self {
        if error.possibly_written() {
            return Self::with_code(EXIT_UNKNOWN, format!("the outcome is unknown: {error}"));
        }
        error.into()
    }

    /// Wraps a client error. The message is prefixed with `what`, which names the item that failed, such as a topic,
    /// unless the message names it.
    #[must_use]
    pub fn about(what: &str, error: &ClientError) -> Self {
        let Self { code, message } = error.clone().into();
        let is_named = message.contains(&format!("'{what}'")) || message.contains(&format!(" {what}: "));
        Self { code, message: if is_named { message } else { format!("{what}: {message}") } }
    }
}

/// The hint for a topic that is no key-value store.
pub(super) const NO_STORE: &str = "`millrace kv create NAME` creates a store, as a new topic.";

const IS_QUEUE: &str = "The group is a queue with unfinished jobs. `millrace queue delete GROUP --force` deletes it.";

const NO_ROOM_FOR_GROUP: &str = "The broker's memory for groups has no room for the group's owner. `millrace group delete \
    --idle 1h` lists the unused groups, and deletes them with --yes. Or raise group.state.total.bytes.";

/// The ways in which a client notices that a broker has closed its connection without a response.
const CLOSED_AT_ONCE: [&str; 4] =
    ["closes it without a response", "Connection reset", "Broken pipe", "the TLS handshake was interrupted"];

/// A broker cannot say why it refuses a connection, since it has no request to answer.
const TOO_MANY_CONNECTIONS: &str = "The port is open, but new connections are closed. This address may have too many: \
    see max.connections.per.ip, max.connections and the broker's log. Otherwise the broker is stopping or hangs, or a \
    proxy does not reach it. `millrace cluster status --admin HOST:9644` asks without a Kafka connection.";

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let (code, hint) = advice(&error);
        let hint = if hint.is_empty() { String::new() } else { format!("\n  {}", about_operands(hint)) };
        // The names of the request and of the code would only say the same again.
        let text = match &error {
            ClientError::Broker { message: Some(message), .. } if !message.is_empty() => message.to_string(),
            ClientError::Broker { code, .. } => code.message().to_owned(),
            other => other.to_string(),
        };
        Self { code, message: text + &hint }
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
        ClientError::NoBroker { reason, .. } if is_closed_at_once(reason) => (EXIT_UNREACHABLE, TOO_MANY_CONNECTIONS),
        ClientError::BrokerUnreachable { reason, .. } if is_closed_at_once(reason) => (
            EXIT_UNREACHABLE,
            "That broker may have too many connections: see max.connections.per.ip, max.connections and its log. Or let \
             it advertise an address that this machine reaches: `millrace serve --advertise`.",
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
        ClientError::Broker { api: "DeleteGroups", code: ErrorCode::PolicyViolation, .. } => (EXIT_REFUSED, IS_QUEUE),
        ClientError::Broker { api: "ListOffsets", code: ErrorCode::PolicyViolation, .. } => (EXIT_REFUSED, NO_STORE),
        ClientError::Broker {
            api: "OffsetCommit" | "JoinGroup" | "SyncGroup",
            code: ErrorCode::PolicyViolation,
            ..
        } => (EXIT_REFUSED, NO_ROOM_FOR_GROUP),
        ClientError::Timeout { cause: Some(cause), .. } | ClientError::NotDelivered { cause, .. } => advice(cause),
        ClientError::Timeout { cause: None, .. } => (
            EXIT_UNREACHABLE,
            "A broker answers, but the cluster has not completed the request: a majority of its brokers has to run. `millrace broker list` shows \
             which do; --timeout waits longer.",
        ),
        ClientError::ConditionFailed { unmet } if unmet.condition == Condition::Fence => (EXIT_FENCED, ""),
        ClientError::ConditionFailed { .. } => (EXIT_CONDITION, ""),
        ClientError::RevisionGone { .. } => (EXIT_MISSING, "Without --from, a watch begins with all keys."),
        ClientError::Config { .. } => (1, ""),
        ClientError::UnknownPartition { .. } => (EXIT_MISSING, "`millrace topic describe TOPIC` lists the partitions."),
        ClientError::Broker { code, .. } => advice_for_code(*code),
        _ => (EXIT_REFUSED, ""),
    }
}

fn is_closed_at_once(reason: &str) -> bool {
    CLOSED_AT_ONCE.iter().any(|text| reason.contains(text))
}

fn advice_for_code(code: ErrorCode) -> (u8, &'static str) {
    match code {
        ErrorCode::UnknownTopicOrPartition => {
            (EXIT_MISSING, "`millrace topic list` lists the topics, `millrace topic create TOPIC` creates one.")
        }
        ErrorCode::TopicAlreadyExists => (EXIT_REFUSED, "Use --if-not-exists to accept an existing topic."),
        ErrorCode::InvalidConfig => {
            (EXIT_REFUSED, "`millrace topic describe NAME --json` lists the keys, for any topic.")
        }
        ErrorCode::NonEmptyGroup => {
            (EXIT_REFUSED, "Stop its members first; `millrace group describe GROUP` lists them.")
        }
        ErrorCode::InconsistentGroupProtocol => (
            EXIT_REFUSED,
            "If the group is a queue, take its jobs with `millrace queue work GROUP -- COMMAND`, or look at them \
                 without --group.",
        ),
        ErrorCode::GroupIdNotFound => (EXIT_MISSING, "`millrace group list` lists the groups."),
        ErrorCode::CoordinatorNotAvailable => (
            EXIT_UNREACHABLE,
            "The partition of __consumer_offsets that keeps the group has no leader; `millrace topic describe \
                 __consumer_offsets` shows where its replicas are.",
        ),
        ErrorCode::RequestTimedOut => (EXIT_UNREACHABLE, ""),
        ErrorCode::MessageTooLarge => (EXIT_REFUSED, "The topic's max.message.bytes is the limit."),
        other => (EXIT_REFUSED, security_advice::of_code(other)),
    }
}

impl From<RestoreError> for CliError {
    fn from(error: RestoreError) -> Self {
        let is_down = matches!(&error, RestoreError::Store(cause) if cause.failure == Failure::Unavailable);
        Self::with_code(if is_down { EXIT_UNREACHABLE } else { EXIT_REFUSED }, error.to_string())
    }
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
        let undecided = ClientError::Broker { api: "CreateTopics", code: ErrorCode::RequestTimedOut, message: None };
        assert_eq!(CliError::from(undecided).code, EXIT_UNREACHABLE, "a cluster without a majority refuses nothing");
        let gone = ClientError::Disconnected { address: "b:1".into() };
        let error = CliError::from(gone);
        assert_eq!(error.code, EXIT_UNREACHABLE);
        assert!(error.to_string().contains("--bootstrap"), "{error}");
    }
}
