//! Warns when a client of `millrace dev` relies on a difference from Kafka, and refuses requests under `--strict`.
//!
//! The broker cannot see what a test expects. So it warns as soon as a request or a topic could depend on a difference.

mod broker_change;

use millrace_metadata::config::{Difference, Fidelity, NUM_PARTITIONS};
use millrace_metadata::{
    Command, ConfigResource, Image, ItemError, NewTopic, Outcome, ResourceChange, Topic, is_internal, preview_settings,
};

/// No test waits this many milliseconds, so longer times of a topic cause no warning.
const PATIENCE_MS: i64 = 600_000;

/// The most records of metadata that Kafka writes for one request.
const MAX_CHANGES: usize = 10_000;

/// The milliseconds between Kafka's searches for transactions that have timed out.
pub(crate) const TRANSACTION_CHECK_MS: u32 = 10_000;

/// Warns of `difference`, if that is still due. `subject` names the setting, topic, group or transactional id.
pub(crate) fn warn(fidelity: &Fidelity, difference: Difference, subject: &str) {
    if fidelity.take_warning(difference) {
        let subject = format!("{subject:.300}");
        let text = difference.on_kafka();
        // The packages for Python and Node.js find the line by its first words.
        tracing::warn!(%subject, "Unlike Millrace, {text}. The flag --strict follows Kafka.");
    }
}

/// Warns if `topic` gets more replicas by default than it would on Kafka.
pub fn warn_of_default_replicas(fidelity: &Fidelity, image: &Image, topic: &str) {
    if image.brokers().len() > 1 {
        warn(fidelity, Difference::DefaultReplicas, topic);
    }
}

/// Warns of a request that Kafka refuses for `difference`. `subject` names the part that Kafka refuses.
///
/// # Errors
/// Kafka's error, if the broker follows Kafka.
pub(crate) fn check(fidelity: &Fidelity, difference: Difference, subject: &str) -> Outcome<()> {
    if fidelity.removes(difference) {
        let text = format!("{subject} is refused because of --strict: {}.", difference.on_kafka());
        return Err(ItemError::new(difference.refusal(), text));
    }
    warn(fidelity, difference, subject);
    Ok(())
}

/// Checks a value that a request gives to `key`. The error is that of [`check`].
pub(crate) fn check_setting(fidelity: &Fidelity, key: &str, value: Option<&str>) -> Outcome<()> {
    if fidelity.is_checked()
        && let Some(value) = value
        && let Some(difference) = Difference::of_setting(key, value)
    {
        return check(fidelity, difference, &format!("{key}={value:.200}"));
    }
    Ok(())
}

/// Checks a `change` as a whole, if it is one of brokers. The error is that of [`check`].
pub(crate) fn check_broker_change(fidelity: &Fidelity, image: &Image, change: &ResourceChange) -> Outcome<()> {
    if fidelity.is_checked()
        && let ConfigResource::Broker(broker) = change.resource
        && let Some((_, mut new)) = preview_settings(image, change)
    {
        new.values_mut().for_each(|value| *value = value.trim().to_owned());
        let difference = broker_change::difference(broker, &change.operation, image.layers(), &new);
        return difference.map_or(Ok(()), |difference| check(fidelity, difference, "The change"));
    }
    Ok(())
}

/// Checks the timeout of an admin request that changes something. The error is that of [`check`].
pub(crate) fn check_timeout(fidelity: &Fidelity, timeout_ms: i32) -> Outcome<()> {
    if timeout_ms > 0 {
        return Ok(());
    }
    check(fidelity, Difference::ZeroTimeout, "A request without a timeout")
}

/// Checks the size of a `command` that a request causes. The error is that of [`check`].
pub(crate) fn check_size(fidelity: &Fidelity, image: &Image, command: &Command) -> Outcome<()> {
    if fidelity.is_checked() && size_on_kafka(image, command) > MAX_CHANGES {
        return check(fidelity, Difference::HugeChange, "The request");
    }
    Ok(())
}

/// Kafka writes one record of metadata for each topic, partition and setting that a request changes.
fn size_on_kafka(image: &Image, command: &Command) -> usize {
    let partitions = |topic: &NewTopic| match (topic.assignments.len(), topic.partitions) {
        (0, -1) => usize::try_from(image.layers().get(NUM_PARTITIONS)).unwrap_or(0),
        (0, count) => usize::try_from(count).unwrap_or(0),
        (assigned, _) => assigned,
    };
    match command {
        Command::CreateTopics(creation) => {
            let new = creation.topics.iter().filter(|topic| image.topic(&topic.name).is_none());
            let records: usize = new.map(|topic| 1 + partitions(topic) + topic.configs.len()).sum();
            // Kafka first counts the partitions, also those of topics that exist.
            records.max(creation.topics.iter().map(partitions).sum())
        }
        Command::DeleteTopics(deletion) => deletion.topics.len(),
        Command::SetConfigs(changes) => changes.resources.iter().map(|change| settings_on_kafka(image, change)).sum(),
        _ => 0,
    }
}

/// Kafka writes the settings that get another value. For a broker, it also writes those that the request repeats.
fn settings_on_kafka(image: &Image, change: &ResourceChange) -> usize {
    let Some((old, new)) = preview_settings(image, change) else { return 0 };
    let is_broker = matches!(change.resource, ConfigResource::Broker(_));
    let is_written = |key: &&String| old.get(*key) != new.get(*key) || is_broker && change.operation.names(key);
    let removed = old.keys().filter(|key| !new.contains_key(*key));
    new.keys().filter(is_written).count() + removed.count()
}

/// Warns if a test could wait for the retention or the compaction of `topic`.
pub(crate) fn check_topic(fidelity: &Fidelity, topic: &Topic) {
    if !fidelity.is_checked() || is_internal(&topic.name) {
        return;
    }
    let settings = &topic.settings;
    if settings.delete && ((0..PATIENCE_MS).contains(&settings.retention_ms) || settings.retention_bytes >= 0) {
        warn(fidelity, Difference::RetentionChecks, &topic.name);
    }
    if settings.compact && settings.segment_ms.min(settings.max_compaction_lag_ms) < PATIENCE_MS {
        warn(fidelity, Difference::IdleCompaction, &topic.name);
    }
}

#[cfg(test)]
mod tests;
