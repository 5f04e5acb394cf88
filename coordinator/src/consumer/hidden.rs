//! Keeps the topics that a member may not describe out of its subscription by pattern.
//!
//! A pattern is resolved once for the whole group, but its members can have different permissions. So each heartbeat
//! works out which matches are hidden from its sender, and the assignor leaves these out for that member.
//!
//! The hidden topics are not written to the log. A new coordinator learns them from the next heartbeats.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{Principal, TopicId};
use siphasher::sip::SipHasher13;

use super::{Change, ConsumerGroup};
use crate::catalog::Catalog;
use crate::record::Subscription;
use crate::request::ConsumerHeartbeat;
use crate::work::Work;

/// The matches of a member's pattern that the member may not describe.
#[derive(Debug)]
pub(super) struct Hidden {
    basis: Basis,
    /// Members with the same hidden topics share this set.
    pub(super) names: Arc<BTreeSet<Arc<str>>>,
    /// A hash of `names`, by which equal sets are found quickly.
    pub(super) hash: u64,
}

/// Everything from which the hidden topics of a member follow.
#[derive(Debug, PartialEq, Eq)]
struct Basis {
    metadata_version: i64,
    matches_version: i64,
    subscription: Subscription,
    principal: Principal,
    host: Arc<str>,
}

/// Whether the sender of `request` may describe the topic `name`.
fn may_describe(request: &ConsumerHeartbeat, catalog: &dyn Catalog, name: &str) -> bool {
    let host = request.client_host.trim_start_matches('/');
    request.principal.as_ref().is_none_or(|principal| catalog.may_describe(principal, host, name))
}

impl ConsumerGroup {
    /// Updates the hidden topics of the sender of `request`. If they have changed, the group needs a new assignment.
    pub(super) fn follow_permissions(&mut self, request: &ConsumerHeartbeat, work: &mut Work<'_>) {
        let id = &request.member_id;
        let subscription = self.members.get(id).map(|member| &member.subscription);
        let matches = subscription.and_then(|subscription| self.patterns.get(subscription.pattern.as_ref()?));
        let (Some(principal), Some(subscription), Some(matches)) = (&request.principal, subscription, matches) else {
            self.hidden.remove(id);
            return;
        };
        let basis = Basis {
            metadata_version: work.catalog.version(),
            matches_version: matches.version,
            subscription: subscription.clone(),
            principal: principal.clone(),
            host: request.client_host.clone(),
        };
        if self.hidden.get(id).is_some_and(|known| known.basis == basis) {
            return;
        }
        let is_hidden =
            |name: &&Arc<str>| !subscription.names.contains(*name) && !may_describe(request, work.catalog, name);
        let names: BTreeSet<Arc<str>> = matches.topics.iter().filter(is_hidden).cloned().collect();
        let mut hasher = SipHasher13::new();
        names.hash(&mut hasher);
        let hash = hasher.finish();
        let equal = self.hidden.values().find(|other| other.hash == hash && *other.names == names);
        let names = equal.map_or_else(|| Arc::new(names), |other| Arc::clone(&other.names));
        if self.hidden.insert(id.clone(), Hidden { basis, names, hash }).is_none_or(|old| old.hash != hash) {
            self.outdate_target(work);
        }
    }

    /// Removes hidden topics from the target assignment of the sender of `request`. They can be there because the
    /// assignor has run during the heartbeat of another member, before this member's permissions were checked.
    pub(super) fn withhold_hidden(&mut self, request: &ConsumerHeartbeat, work: &mut Work<'_>) {
        let Some(target) = self.targets.get(&request.member_id).filter(|_| request.principal.is_some()) else { return };
        let mut hidden: BTreeSet<TopicId> = target.iter().map(|partition| partition.topic).collect();
        hidden.retain(|topic| !self.may_receive(request, work.catalog, *topic));
        if !hidden.is_empty() {
            let rest = target.iter().filter(|partition| !hidden.contains(&partition.topic)).copied().collect();
            self.write(Change::Target(request.member_id.clone(), Some(rest)), work);
            self.outdate_target(work);
        }
    }

    /// Whether the sender of `request` may learn of `topic`. A topic to which it has subscribed by name was checked
    /// when it subscribed. Such a topic stays assigned, so that the application gets an error from its fetches.
    #[mutation(AssignHiddenTopic => true)]
    pub(super) fn may_receive(&self, request: &ConsumerHeartbeat, catalog: &dyn Catalog, topic: TopicId) -> bool {
        let is_named = |name: &str| {
            self.members.get(&request.member_id).is_some_and(|member| member.subscription.names.contains(name))
        };
        request.principal.is_none()
            || catalog.topic_name(topic).is_none_or(|name| is_named(&name) || may_describe(request, catalog, &name))
    }

    fn outdate_target(&mut self, work: &mut Work<'_>) {
        if self.epoch.epoch == self.target_epoch.epoch {
            self.raise_epoch(work);
        }
    }
}
