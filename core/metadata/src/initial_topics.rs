//! Reads `initial.topics`, whose entries are `NAME[:PARTITIONS[:REPLICAS[:CLEANUP_POLICY]]]`.

use std::str::FromStr;

use crate::config::{BrokerConfig, CLEANUP_POLICY, INITIAL_TOPICS};
use crate::name::{check_topic_name, is_reserved};
use crate::new_topic::NewTopic;
use crate::plan::MAX_PARTITIONS_PER_COMMAND;

/// Returns the topics of `initial.topics`.
///
/// # Errors
/// Names the first entry that is malformed, and its remedy.
pub fn initial_topics(config: &BrokerConfig) -> Result<Vec<NewTopic>, String> {
    let text = config.configured(INITIAL_TOPICS).unwrap_or_default();
    let mut words = text.split([',', ';']).flat_map(str::split_whitespace).peekable();
    let mut topics: Vec<NewTopic> = Vec::new();
    while let Some(word) = words.next() {
        // The policy `compact,delete` contains the separator of the entries.
        let rest = words.next_if(|next| word.matches(':').count() == 3 && matches!(*next, "compact" | "delete"));
        let entry = rest.map_or_else(|| word.to_owned(), |rest| format!("{word},{rest}"));
        let topic = topic(&entry).map_err(|reason| {
            format!("`{INITIAL_TOPICS}` holds `{entry}`: {reason}; write NAME[:PARTITIONS[:REPLICAS[:CLEANUP_POLICY]]]")
        })?;
        match topics.iter().find(|other| other.name == topic.name) {
            None => topics.push(topic),
            Some(other) if *other == topic => {}
            Some(_) => return Err(format!("`{INITIAL_TOPICS}` has two entries for `{}`: remove one", topic.name)),
        }
    }
    Ok(topics)
}

fn topic(entry: &str) -> Result<NewTopic, String> {
    // The image that has introduced this form ignores further fields, and files rely on that.
    let mut fields = entry.split(':');
    let [name, partitions, replicas, policy] = [(); 4].map(|()| fields.next().unwrap_or_default());
    check_topic_name(name)?;
    if is_reserved(name) {
        return Err("this name is reserved".to_owned());
    }
    let mut topic = NewTopic {
        partitions: count(partitions)?,
        replication_factor: count(replicas)?,
        ..NewTopic::with_defaults(name)
    };
    if usize::try_from(topic.partitions).is_ok_and(|count| count > MAX_PARTITIONS_PER_COMMAND) {
        return Err(format!("a new topic has at most {MAX_PARTITIONS_PER_COMMAND} partitions"));
    }
    if !policy.is_empty() {
        let policy = CLEANUP_POLICY.key.normalize(policy).map_err(|error| error.to_string())?;
        topic.configs.push((CLEANUP_POLICY.name.to_owned(), Some(policy)));
    }
    Ok(topic)
}

/// Returns -1, which selects the broker's default, for an empty field.
fn count<T: FromStr + From<i8> + PartialOrd>(field: &str) -> Result<T, String> {
    if matches!(field, "" | "-1") {
        return Ok(T::from(-1));
    }
    field.parse::<T>().ok().filter(|count| *count > T::from(0)).ok_or_else(|| format!("`{field}` is no valid count"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<NewTopic>, String> {
        initial_topics(&BrokerConfig::new([("initial.topics", text)]).unwrap())
    }

    #[test]
    fn fields_are_optional_and_any_usual_separator_works() {
        let topics = read("a, b:2;c::3\n d:4:1:compact,delete,a,").unwrap();
        let shapes: Vec<_> = topics.iter().map(|one| (&*one.name, one.partitions, one.replication_factor)).collect();
        assert_eq!(shapes, [("a", -1, -1), ("b", 2, -1), ("c", -1, 3), ("d", 4, 1)]);
        assert_eq!(topics[3].configs[0].1.as_deref(), Some("compact,delete"));
    }

    #[test]
    fn a_malformed_entry_is_named() {
        for entry in ["a/b", ":1", "a:0", "a:x", "a:10001", "a:1:99999", "a:1:1:tidy", "__cluster_metadata"] {
            assert!(read(&format!("fine,{entry}")).unwrap_err().contains(&format!("`{entry}`")), "{entry}");
        }
        assert!(read("a:1,a:2").unwrap_err().contains("two entries"));
    }
}
