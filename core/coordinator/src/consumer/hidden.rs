//! Keeps the topics that a member may not describe out of its subscription by pattern.
//!
//! A pattern is resolved once for the whole group, but its members can have different permissions. So each heartbeat
//! works out which matches are hidden from its sender, and the assignor leaves these out for that member.
//!
//! The hidden topics are not written to the log. A new coordinator learns them from the next heartbeats.
//!
//! Kafka instead filters the matching topics once for the whole group, with the permissions of the member whose
//! heartbeat makes it evaluate the pattern. Here the group epoch still rises when a matching topic changes that a
//! member may not describe. The member can notice the rise, but learns neither the topic's name nor its id.
//!
//! A group with the consumer protocol can also have classic members, whose assignment would show them which of their
//! topics exist. So, unlike in Kafka, a JoinGroup to such a group needs DESCRIBE on each subscribed topic. The
//! heartbeat that converts a classic group to the consumer protocol needs DESCRIBE on all members' topics.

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
use crate::work::GroupContext;

/// The principal of a member, and its address as in a request.
type Viewer = (Principal, Arc<str>);

/// The matches of a member's pattern that the member may not describe.
#[derive(Debug)]
pub(super) struct HiddenTopics {
    /// The sender of the member's last heartbeat.
    viewer: Viewer,
    /// `None` until the pattern is resolved.
    basis: Option<VisibilityInputs>,
    /// Members with the same hidden topics share this set.
    pub(super) names: Arc<BTreeSet<Arc<str>>>,
    /// A hash of `names`, by which equal sets are found quickly.
    pub(super) hash: u64,
}

/// Everything from which the hidden topics of a member follow.
#[derive(Debug, PartialEq, Eq)]
struct VisibilityInputs {
    metadata_version: i64,
    matches_version: i64,
    subscription: Subscription,
    viewer: Viewer,
}

/// Whether a client may describe the topic `name`. A client without a `principal` may do everything.
fn may_describe(principal: Option<&Principal>, host: &str, catalog: &dyn Catalog, name: &str) -> bool {
    principal.is_none_or(|principal| catalog.may_describe(principal, host.trim_start_matches('/'), name))
}

/// Whether a client may describe all topics that members of the classic protocol have named.
///
/// A classic group does not look at these names. The coordinator's own assignments do, and would show which of the
/// topics exist.
#[mutation(TrustClassicSubscription => true)]
pub(crate) fn may_describe_classic<'a>(
    principal: Option<&Principal>,
    host: &str,
    catalog: &dyn Catalog,
    names: impl IntoIterator<Item = &'a Arc<str>>,
) -> bool {
    names.into_iter().all(|name| may_describe(principal, host, catalog, name))
}

impl ConsumerGroup {
    /// Remembers whose permissions apply to the pattern of the sender of `request`.
    pub(super) fn note_viewer(&mut self, request: &ConsumerHeartbeat, subscription: &Subscription) {
        let viewer = if subscription.pattern.is_some() { request.principal.as_ref() } else { None };
        let Some(principal) = viewer else {
            self.hidden.remove(&request.member_id);
            return;
        };
        let viewer = (principal.clone(), request.client_host.clone());
        match self.hidden.get_mut(&request.member_id) {
            Some(known) => known.viewer = viewer,
            None => {
                let unknown = HiddenTopics { viewer, basis: None, names: Arc::default(), hash: 0 };
                self.hidden.insert(request.member_id.clone(), unknown);
            }
        }
    }

    /// Updates the hidden topics of the member `id`. If they have changed, the group needs a new assignment.
    pub(super) fn follow_permissions(&mut self, id: &str, work: &mut GroupContext<'_>) {
        if self.find_hidden(id, work.catalog) {
            self.outdate_target(work);
        }
    }

    /// Works out the hidden topics of each member whose subscription is new. The assignor must not run before that.
    ///
    /// Otherwise a second assignment would be needed exactly if a hidden topic matches. A client could then try out
    /// patterns, and spell the names of all topics from the group's epochs.
    #[mutation(AssignBeforeHiding)]
    pub(super) fn hide_from_new_subscriptions(&mut self, catalog: &dyn Catalog) {
        let is_new = |(id, hidden): &(&Arc<str>, &HiddenTopics)| {
            let subscription = self.members.get(*id).map(|member| &member.subscription);
            hidden.basis.as_ref().map(|basis| &basis.subscription) != subscription
        };
        let ids: Vec<Arc<str>> = self.hidden.iter().filter(is_new).map(|(id, _)| id.clone()).collect();
        for id in ids {
            self.find_hidden(&id, catalog);
        }
    }

    /// Updates the hidden topics of the member `id`. Returns whether they were unknown or have changed.
    fn find_hidden(&mut self, id: &str, catalog: &dyn Catalog) -> bool {
        let subscription = self.members.get(id).map(|member| &member.subscription);
        let matches = subscription.and_then(|subscription| self.patterns.get(subscription.pattern.as_ref()?));
        let Some(known) = self.hidden.get_mut(id) else { return false };
        let Some((subscription, matches)) = subscription.zip(matches) else {
            known.basis = None;
            return false;
        };
        let basis = VisibilityInputs {
            metadata_version: catalog.version(),
            matches_version: matches.version,
            subscription: subscription.clone(),
            viewer: known.viewer.clone(),
        };
        if known.basis.as_ref() == Some(&basis) {
            return false;
        }
        let (principal, host) = &basis.viewer;
        let is_hidden = |name: &&Arc<str>| {
            !subscription.names.contains(*name) && !may_describe(Some(principal), host, catalog, name)
        };
        let names: BTreeSet<Arc<str>> = matches.topics.iter().filter(is_hidden).cloned().collect();
        let mut hasher = SipHasher13::new();
        names.hash(&mut hasher);
        let hash = hasher.finish();
        let has_changed = known.basis.is_none() || known.hash != hash;
        let equal = self.hidden.values().find(|other| other.hash == hash && *other.names == names);
        let names = equal.map_or_else(|| Arc::new(names), |other| Arc::clone(&other.names));
        if let Some(known) = self.hidden.get_mut(id) {
            known.basis = Some(basis);
            known.names = names;
            known.hash = hash;
        }
        has_changed
    }

    /// Removes hidden topics from the target assignment of the sender of `request`. They can be there because the
    /// assignor has run during the heartbeat of another member, before this member's permissions were checked.
    pub(super) fn withhold_hidden(&mut self, request: &ConsumerHeartbeat, work: &mut GroupContext<'_>) {
        if request.principal.is_none() {
            return;
        }
        let Some(target) = self.targets.get(&request.member_id) else { return };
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
        let is_visible = |name: &str| may_describe(request.principal.as_ref(), &request.client_host, catalog, name);
        request.principal.is_none()
            || catalog.public_name(topic).is_none_or(|name| is_named(&name) || is_visible(&name))
    }

    fn outdate_target(&mut self, work: &mut GroupContext<'_>) {
        if self.epoch.epoch == self.target_epoch.epoch {
            self.raise_epoch(work);
        }
    }
}
