//! Errors about topics and groups that do not exist. They suggest the most similar existing name.

use millrace_client::admin::{Outcomes, TopicDescription};
use millrace_client::{Admin, ClientError};
use millrace_types::ErrorCode;
use millrace_types::shell::fill;

use super::error::CliError;

/// The kind of the missing item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An ordinary topic.
    Topic,
    /// The topic of a key-value store.
    KvStore,
    /// A group of any type.
    Group,
}

impl Kind {
    /// The Kafka error code for a missing topic or group.
    pub(super) fn missing_code(self) -> ErrorCode {
        match self {
            Self::Topic | Self::KvStore => ErrorCode::UnknownTopicOrPartition,
            Self::Group => ErrorCode::GroupIdNotFound,
        }
    }

    /// Lists the names of the existing topics or groups. Returns an empty list if the request fails, since the names
    /// are only used for a suggestion in an error message.
    async fn names(self, admin: &Admin) -> Vec<String> {
        match self {
            Self::Topic | Self::KvStore => {
                admin.list_topics().await.unwrap_or_default().into_iter().map(|topic| topic.name).collect()
            }
            Self::Group => admin.list_groups().await.unwrap_or_default().into_iter().map(|group| group.group).collect(),
        }
    }

    fn error(self, name: &str, known: &[String]) -> CliError {
        let (kind, hint) = match self {
            Self::Topic => {
                ("topic", "`millrace topic list` lists the topics, `millrace topic create TOPIC` creates one.")
            }
            Self::KvStore => {
                ("topic", "`millrace topic list` lists the topics, `millrace kv create TOPIC` creates one.")
            }
            Self::Group => ("group", "`millrace group list` lists the groups."),
        };
        let hint = fill(hint, &[("TOPIC", name)]);
        CliError::missing(format!("there is no {kind} {name}{}\n  {hint}", suggestion(name, known)))
    }
}

fn suggestion(name: &str, known: &[String]) -> String {
    nearest(name, known).map(|name| format!("; did you mean {name}?")).unwrap_or_default()
}

/// Returns the notice for a `topic` that does not exist, and that the first record will therefore create.
pub(super) async fn creation_notice(admin: &Admin, topic: &str) -> Option<String> {
    let error = admin.describe_topics(&[topic]).await.ok()?.pop()?.1.err()?;
    if error.code() != Some(Kind::Topic.missing_code()) {
        return None;
    }
    Some(format!(
        "created the topic {topic}, which did not exist{}",
        suggestion(topic, &Kind::Topic.names(admin).await)
    ))
}

/// Turns the errors in the outcomes into messages for the user. Fetches the existing topic or group names, for
/// suggestions, at most once.
pub(super) async fn explain<T>(
    admin: &Admin,
    kind: Kind,
    outcomes: Outcomes<String, T>,
) -> Vec<(String, Result<T, CliError>)> {
    let denied = |error: &ClientError| error.code() == Some(kind.missing_code());
    let any = outcomes.iter().any(|(_, outcome)| outcome.as_ref().is_err_and(denied));
    let known = if any { kind.names(admin).await } else { Vec::new() };
    let explained = |(name, outcome): (String, Result<T, ClientError>)| {
        let outcome = outcome
            .map_err(|error| if denied(&error) { kind.error(&name, &known) } else { CliError::about(&name, &error) });
        (name, outcome)
    };
    outcomes.into_iter().map(explained).collect()
}

/// Describes one topic, or explains that it is missing.
pub(super) async fn describe_topic(admin: &Admin, kind: Kind, topic: &str) -> Result<TopicDescription, CliError> {
    let described = explain(admin, kind, admin.describe_topics(&[topic]).await?).await.pop();
    described.ok_or_else(|| kind.error(topic, &[]))?.1
}

/// Returns the name in `known` that is closest to `wanted`, ignoring case. Returns `None` if no name is close enough to
/// suggest a typo.
fn nearest<'a>(wanted: &str, known: &'a [String]) -> Option<&'a str> {
    let wanted = wanted.to_lowercase();
    let length = wanted.chars().count();
    let limit = length / 3;
    known
        .iter()
        // A cheap first filter: the edit distance is at least the difference in length.
        .filter(|name| name.chars().count().abs_diff(length) <= limit)
        .map(|name| (strsim::osa_distance(&wanted, &name.to_lowercase()), name.as_str()))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_name_is_found() {
        let known = ["orders", "payments", "t"].map(str::to_owned);
        for (wanted, expected) in [
            ("order", Some("orders")),
            ("ordres", Some("orders")),
            ("ORDERS", Some("orders")),
            ("payment", Some("payments")),
            ("u", None),
            ("shipments-of-today", None),
            ("", None),
        ] {
            assert_eq!(nearest(wanted, &known), expected, "{wanted}");
        }
    }

    #[test]
    fn the_error_contains_the_name_and_a_hint() {
        let error = Kind::Topic.error("order", &["orders".to_owned()]);
        assert_eq!(error.code, 4);
        assert!(error.to_string().starts_with("there is no topic order; did you mean orders?\n"), "{error}");
        let error = Kind::Group.error("x", &[]).to_string();
        assert_eq!(error, "there is no group x\n  `millrace group list` lists the groups.");
    }
}
