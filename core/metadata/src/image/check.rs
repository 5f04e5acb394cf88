//! Checks the invariants of an image (I16).

use std::sync::Arc;

use super::Image;
use crate::named::ByCollidingName;

impl Image {
    /// Checks the invariants of the state.
    ///
    /// # Errors
    /// Describes the first violated invariant.
    pub fn check(&self) -> Result<(), String> {
        if self.by_name.len() != self.by_id.len() {
            return Err(format!("{} topics by name, {} by id", self.by_name.len(), self.by_id.len()));
        }
        let ambiguous = self.by_id.iter().filter(|one| ByCollidingName::is_possible(&one.0.name)).count();
        if ambiguous != self.collisions.len() {
            return Err(format!("{ambiguous} names can collide, {} are in the index", self.collisions.len()));
        }
        for (at, acceptor) in self.acceptors.iter().enumerate() {
            if self.acceptors[..at].iter().any(|other| other.broker == acceptor.broker) {
                return Err(format!("broker {} is an acceptor twice", acceptor.broker));
            }
        }
        for topic in self.topics() {
            let name = &topic.name;
            if !self.topic_by_id(topic.id).is_some_and(|other| Arc::ptr_eq(other, topic)) {
                return Err(format!("the id of topic {name} leads to another topic"));
            }
            if self.topic_by_public_id(topic.public_id()).is_none_or(|other| other.id != topic.id) {
                return Err(format!("the public id of topic {name} leads to another topic"));
            }
            if topic.policy != self.derive_policy(topic) {
                return Err(format!("the policy of topic {name} is outdated"));
            }
            if topic.partitions.is_empty() {
                return Err(format!("topic {name} has no partitions"));
            }
            for (number, assignment) in topic.partitions.iter().enumerate() {
                if assignment.replicas.is_empty() {
                    return Err(format!("partition {name}-{number} has no replicas"));
                }
                if let Some(unknown) = assignment.involved().find(|id| !self.brokers.contains_key(id)) {
                    return Err(format!("partition {name}-{number} is on the unregistered broker {unknown}"));
                }
                if assignment.target_witness().is_some_and(|id| assignment.has_replica(id)) {
                    return Err(format!(
                        "the target witness of partition {name}-{number} is on a broker with a replica"
                    ));
                }
            }
        }
        self.security.check()
    }
}
