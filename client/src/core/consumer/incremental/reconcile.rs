//! Brings a member's partitions in line with the target assignment from the coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, RequestKind, ResponseKind};
use millrace_types::Instant;
use uuid::Uuid;

use super::Partitions;
use crate::core::call::CallId;
use crate::core::cluster::Target;
use crate::core::consumer::group::Phase;
use crate::core::consumer::{ConsumerCore, Selection};
use crate::error::Result;
use crate::model::TopicPartition;

impl ConsumerCore {
    /// Does the group work that is due: joins, applies a new target assignment, and sends a heartbeat.
    pub(in crate::core::consumer) fn advance_incremental(&mut self, now: Instant) {
        self.finish_applying(now);
        self.look_up_names(now);
        let Some(group) = &mut self.group else { return };
        let is_polled = group.last_poll.is_some_and(|at| at.after(self.config.max_poll_interval) > now);
        match group.phase {
            _ if self.leaving.is_some() || self.is_stopping => {}
            Phase::Unjoined if is_polled && group.rejoin_at <= now => self.send_first_heartbeat(now),
            // Partitions change only during a poll, because the application is then not processing their records.
            Phase::Stable if group.polling => {
                self.start_applying(now);
                self.finish_applying(now);
            }
            _ => {}
        }
        if let Some(group) = self.group.as_mut().filter(|group| group.needs_heartbeats())
            && let Some(member) = &mut group.incremental
            && group.rejoin.take().is_some()
        {
            // This protocol has no rejoin. A heartbeat with all fields takes its place.
            member.needs_full_heartbeat = true;
            group.next_heartbeat = now;
        }
        self.send_heartbeat(now);
    }

    /// Starts to change to the target. Topics whose name is unknown are left for later, so that they delay no others.
    fn start_applying(&mut self, now: Instant) {
        let Some(member) = self.incremental().filter(|member| member.has_changes) else { return };
        member.has_changes = false;
        let named =
            |entry: &(Uuid, i32)| Some((*entry, TopicPartition::new(member.names.get(&entry.0)?.clone(), entry.1)));
        let (applying, mut partitions): (Partitions, Vec<_>) = member.target.iter().filter_map(named).unzip();
        member.applying = Some(applying);
        partitions.sort();
        partitions.dedup();
        for partition in &partitions {
            self.cluster.metadata.want(now, &partition.topic);
        }
        self.apply(now, partitions);
    }

    /// Once the application has handled a change, reports it to the coordinator without waiting for the next interval.
    fn finish_applying(&mut self, now: Instant) {
        let Some(group) = self.group.as_mut().filter(|group| matches!(group.phase, Phase::Stable)) else { return };
        let Some(member) = &mut group.incremental else { return };
        let Some(applied) = member.applying.take() else { return };
        member.owned = applied;
        group.next_heartbeat = now;
        self.want_topics_in_use(now);
    }

    /// Limits the metadata cache to the topics that the consumer subscribes to or reads.
    pub(super) fn want_topics_in_use(&mut self, now: Instant) {
        let Selection::Topics(subscribed) = &self.selection else { return };
        let read = self.readers.keys().map(|partition| &partition.topic);
        let topics: BTreeSet<Arc<str>> = subscribed.iter().chain(read).cloned().collect();
        self.topics_seen.keep(&topics.iter().cloned().collect::<Vec<_>>());
        self.cluster.metadata.want_only(now, topics);
    }

    /// Finds the names of the target's topics in the metadata cache, and asks a broker for the others.
    fn look_up_names(&mut self, now: Instant) {
        let Some(member) = self.group.as_mut().and_then(|group| group.incremental.as_mut()) else { return };
        let is_due = member.next_name_lookup.take_if(|at| *at <= now).is_some();
        if !member.has_changes && !is_due {
            return;
        }
        let mut unknown: BTreeSet<Uuid> = member.target.iter().map(|(topic, _)| *topic).collect();
        member.names.retain(|topic, _| unknown.remove(topic));
        for (name, topic) in &self.cluster.metadata.topics {
            if unknown.remove(&topic.id) {
                member.names.insert(topic.id, Arc::clone(name));
                member.has_changes = true;
            }
        }
        if unknown.is_empty() || member.name_lookup.is_some() || member.next_name_lookup.is_some() {
            return;
        }
        let row = |topic| MetadataRequestTopic::default().with_topic_id(topic).with_name(None);
        let request = MetadataRequest::default()
            .with_topics(Some(unknown.into_iter().map(row).collect()))
            .with_allow_auto_topic_creation(false);
        let deadline = now.after(self.config.client.api_timeout);
        let request = RequestKind::Metadata(request);
        member.name_lookup = Some(self.calls.begin(&self.cluster, Target::Any, request, deadline, None));
    }

    /// If `id` is the lookup of topic names, handles its result and returns `None`. Otherwise returns `result` for the
    /// caller to handle.
    pub(in crate::core::consumer) fn names_answered(
        &mut self,
        now: Instant,
        id: CallId,
        result: Result<ResponseKind>,
    ) -> Option<Result<ResponseKind>> {
        let again = now.after(self.config.client.retry_backoff);
        let Some(member) = self.incremental().filter(|member| member.name_lookup == Some(id)) else {
            return Some(result);
        };
        member.name_lookup = None;
        // The broker that has answered may not know a new topic yet.
        member.next_name_lookup = Some(again);
        if let Ok(ResponseKind::Metadata(response)) = result {
            for topic in response.topics {
                let Some(name) = topic.name.filter(|name| !name.is_empty()) else { continue };
                member.names.insert(topic.topic_id, Arc::from(name.as_str()));
                member.has_changes = true;
            }
        }
        None
    }
}
