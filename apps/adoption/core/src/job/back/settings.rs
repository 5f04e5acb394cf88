//! Gives queues at the source the values that were set here (rule E18).

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::core::raw::Target;
use millrace_host::admin::{Resource, alter_configs};
use millrace_host::text;
use millrace_metadata::config::{DEAD_LETTER_KEYS, DEAD_LETTER_TOPIC, DEAD_LETTER_USER, SHARE_TOPICS, derived};
use millrace_types::acl::Operation;

use crate::error::Result;
use crate::job::side::Side;
use crate::readiness::{CheckResults, Condition};
use crate::source::{self, Group, ask};

type Values = BTreeMap<String, String>;

/// Carries the settings of the queues of `topics`, and names the keys that still differ.
pub(super) async fn carry(theirs: &Side<'_>, topics: &[&str], groups: &[Group], checks: &mut CheckResults<'_>) {
    let image = theirs.job.here.image();
    let cluster = theirs.cluster();
    let named = topics.iter().filter_map(|name| image.topic(name)).flat_map(|topic| topic.settings.queues.iter());
    let reading = groups.iter().filter(|group| !group.offsets.is_empty()).map(|group| group.id.as_str());
    let all: BTreeSet<&str> = named.map(|id| &**id).chain(reading).collect();
    let ids: Vec<&str> = all.into_iter().filter(|id| image.is_queue(id)).collect();
    for (id, config) in ids.iter().zip(source::group_configs(theirs.brokers, &cluster, &ids).await) {
        let there = checks.ok(Condition::LeftBehind, config);
        let Some((own, there)) = image.group_configs().get(*id).zip(there) else { continue };
        let (keys, mut left) = differences(own, &there.values);
        for key in keys {
            let sent = theirs.retry(async || set(theirs, id, key, &own[key]).await).await;
            left.extend(checks.ok(Condition::LeftBehind, sent).is_none().then_some(key));
        }
        checks.add(Condition::LeftBehind, left.iter().map(|key| format!("{key} of queue {id}")));
    }
}

/// Sorts the keys that differ into those to set, and those that need the operator:
///
/// - A key that is missing here may never have arrived.
/// - A key for dead letters would give the queue the permissions of the link's user (queues Q2).
/// - Without the dead-letter topic, a lower delivery limit would drop jobs.
fn differences<'a>(ours: &'a Values, theirs: &'a Values) -> (Vec<&'a str>, Vec<&'a str>) {
    let differs = |key: &str| ours.get(key) != theirs.get(key);
    let mut keys: BTreeSet<&str> = ours.keys().chain(theirs.keys()).map(String::as_str).collect();
    keys.retain(|key| differs(key) && ![DEAD_LETTER_USER.name, SHARE_TOPICS.name, derived::ENTRY].contains(key));
    let has_target = !differs(DEAD_LETTER_TOPIC.name);
    keys.into_iter().partition(|key| has_target && ours.contains_key(*key) && !key.starts_with(DEAD_LETTER_KEYS))
}

async fn set(theirs: &Side<'_>, id: &str, key: &str, value: &str) -> Result<()> {
    let request = alter_configs(Resource::Group, id, [(key, Some(text(value)))].into_iter());
    let rows = ask!(theirs.brokers, Target::Any, IncrementalAlterConfigs, request)?.responses;
    rows.iter().try_for_each(|row| source::check("AlterConfigs", row.error_code, Operation::AlterConfigs, id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_return_deletes_no_key_and_configures_no_dead_letters() {
        let values = |keys: &[&str]| keys.iter().map(|key| ((*key).to_owned(), String::new())).collect::<Values>();
        let copy = "errors.deadletterqueue.copy.record.enable";
        let topic = DEAD_LETTER_TOPIC.name;
        let ours = values(&["a", copy, topic, DEAD_LETTER_USER.name, SHARE_TOPICS.name]);
        assert_eq!(differences(&ours, &values(&["b", topic])), (vec!["a"], vec!["b", copy]));
        assert_eq!(differences(&ours, &values(&[copy])), (vec![], vec!["a", topic]));
    }
}
