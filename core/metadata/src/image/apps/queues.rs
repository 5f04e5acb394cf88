//! Relates queues and their topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{Principal, ScramMechanism};

use crate::Image;
use crate::config::{DEAD_LETTER_USER, QUEUE_GUARD_ENABLE, is_queue_key};
use crate::topic::Topic;

impl Image {
    /// Whether `group` has a key that only queues have.
    #[must_use]
    pub fn is_queue(&self, group: &str) -> bool {
        self.group_configs().get(group).is_some_and(|own| own.keys().any(|key| is_queue_key(key)))
    }

    /// The topics that name the queue `group` in `queue.names`, sorted by name. This visits every topic.
    #[must_use]
    pub fn queue_topics(&self, group: &str) -> Vec<&Arc<Topic>> {
        let names_it = |topic: &&Arc<Topic>| self.queues_of(topic).any(|name| **name == *group);
        let mut topics: Vec<_> = self.unsorted_topics().filter(names_it).collect();
        topics.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        topics
    }

    /// The queues whose jobs `topic` holds. A name whose group is no queue does not count.
    pub fn queues_of<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = &'a Arc<str>> {
        topic.settings.queues.iter().filter(|name| self.is_queue(name))
    }

    /// Whether the brokers may name the queue `group` in `queue.names` of a topic that it reads. That pins the
    /// retention, so the group's owner must be allowed to configure the topic.
    ///
    /// The user of the dead letters counts only for the topic with the queue's name. That user may be an
    /// administrator, while the workers choose the other topics.
    #[must_use]
    pub fn may_bind(&self, group: &str, topic: &str, overrides: &BTreeMap<String, String>) -> bool {
        let is_exempt = self.defaults().is_of_cluster(topic) || QUEUE_GUARD_ENABLE.set_in(overrides) == Some(false);
        let configures = |user: &str| self.signer_may(user, Operation::AlterConfigs, ResourceType::Topic, topic);
        let owner = self.resource_owner(ResourceType::Group, group);
        let signer = self.group_configs().get(group).and_then(|own| own.get(DEAD_LETTER_USER.name));
        let is_permitted = !self.authorizer().is_enabled()
            || matches!(&owner, Some(millrace_pools::Owner::User(user)) if configures(&format!("{user}@")))
            || (group == topic && signer.is_some_and(|user| configures(user)));
        !is_exempt && self.is_queue(group) && is_permitted
    }

    /// Whether the ACLs permit `operation` to the user who has signed a queue's settings as `PRINCIPAL@HOST`.
    #[must_use]
    pub fn signer_may(&self, signature: &str, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let (principal, host) = signature.rsplit_once('@').unwrap_or((signature, ""));
        let mut principal = Principal::user_from_text(principal).unwrap_or_else(Principal::anonymous);
        if self.may_lack_groups(&principal) {
            // This gives `Principal::UNKNOWN_GROUPS`, to which the denials of all groups apply.
            principal = principal.with_groups(&["*".to_owned()]);
        }
        self.authorizer().allows(self.security(), &principal, host, operation, kind, name)
    }

    /// Whether `principal` may be a token's user whose groups were left out, as they are before feature level 4.
    #[must_use]
    pub fn may_lack_groups(&self, principal: &Principal) -> bool {
        let has_password =
            ScramMechanism::EVERY.iter().any(|it| self.security().credential(principal.name(), *it).is_some());
        principal.groups().next().is_none() && !principal.is_anonymous() && !has_password
    }
}
