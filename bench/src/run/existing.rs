//! Compares the options of a run with a topic that exists, which takes none of them.

use millrace_driver::raw::settings::Settings;
use millrace_driver::topic::{DEFAULT_PARTITIONS, TopicOptions};

/// Returns a warning if an existing topic lacks settings that the options ask for.
pub(super) fn unapplied(options: &TopicOptions, settings: &Settings) -> Option<String> {
    let partitions = (options.partitions != DEFAULT_PARTITIONS).then(|| ("partitions", options.partitions.to_string()));
    let replicas = (options.replication_factor > 0).then(|| ("replicas", options.replication_factor.to_string()));
    let keys = options.topic_config.iter().map(|(key, value)| (key.as_str(), value.clone()));
    let asked = partitions.into_iter().chain(replicas).chain(keys);
    let others = asked.filter(|(name, value)| settings.get(*name) != Some(value));
    let others: Vec<String> = others.map(|(name, value)| format!("{name} {value}")).collect();
    (!others.is_empty()).then(|| format!("the topic exists, so it does not get {}", others.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_an_existing_topic_lacks_are_named() {
        let settings =
            ["partitions", "replicas", "flush.messages"].map(|name| (name.to_owned(), "1".to_owned())).into();
        let mut options = TopicOptions {
            topic: Some("t".to_owned()),
            partitions: DEFAULT_PARTITIONS,
            replication_factor: -1,
            topic_config: vec![("flush.messages".to_owned(), "1".to_owned())],
            keep_topic: false,
        };
        assert_eq!(unapplied(&options, &settings), None);
        options.partitions = 9;
        options.replication_factor = 3;
        assert!(unapplied(&options, &settings).unwrap().ends_with("does not get partitions 9, replicas 3"));
    }
}
