//! Finds the changelogs of Kafka Streams that keep their later records when a group returns to earlier offsets.
//!
//! The application then applies its input to a state that already includes it. Under both group protocols, it names a
//! changelog `GROUP-STORE-changelog`. Only a streams group that has had a member here could tell its topology.

use std::collections::BTreeSet;

use millrace_services::caller::Caller;
use millrace_types::acl::{Operation, ResourceType};

/// Returns the changelogs of `groups` that the user may describe.
pub(super) fn changelogs(caller: &Caller, groups: &[String]) -> Vec<String> {
    let groups: BTreeSet<&str> = groups.iter().map(String::as_str).collect();
    let image = caller.node.directory.image();
    let names = image.topics().map(|topic| &*topic.name).filter(|name| is_changelog_of(name, &groups));
    names.filter(|name| caller.may(Operation::Describe, ResourceType::Topic, name)).map(str::to_owned).collect()
}

/// The names of both the group and the store can contain a hyphen.
fn is_changelog_of(topic: &str, groups: &BTreeSet<&str>) -> bool {
    let stem = topic.strip_suffix("-changelog").unwrap_or_default();
    stem.match_indices('-').any(|(end, _)| groups.contains(&stem[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changelog_has_the_names_of_its_group_and_of_a_store() {
        let groups = BTreeSet::from(["my-app"]);
        assert!(is_changelog_of("my-app-word-counts-changelog", &groups));
        for other in ["my-app-changelog", "my-apps-counts-changelog", "my-app-counts-repartition"] {
            assert!(!is_changelog_of(other, &groups), "{other}");
        }
    }
}
