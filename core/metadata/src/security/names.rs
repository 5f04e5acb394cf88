//! The names that the ACLs set apart for a team.

use millrace_types::acl::{PatternType, ResourceType, WILDCARD};

use super::acls::Acls;

impl Acls {
    /// The length of the longest prefix of the topic `name` that has an ACL.
    #[must_use]
    pub fn topic_prefix(&self, name: &str) -> Option<usize> {
        self.prefixes(ResourceType::Topic, name.as_bytes()).next().map(|(.., prefix)| prefix.len())
    }

    /// Whether an ACL applies to the group `name`, and not to the shorter name `parent` with which it begins.
    #[must_use]
    pub fn sets_group_apart(&self, name: &str, parent: &str) -> bool {
        self.patterns(ResourceType::Group, name).any(|(.., pattern)| pattern.len() > parent.len())
    }

    /// Whether an ACL names exactly the topic `name`.
    #[must_use]
    pub fn names_topic(&self, name: &str) -> bool {
        name != WILDCARD && self.has_pattern((ResourceType::Topic, PatternType::Literal, name.as_bytes()))
    }
}
