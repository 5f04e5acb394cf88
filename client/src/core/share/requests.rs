//! Decides on the next request of each session, and builds it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::{
    GroupId, RequestKind, ShareAcknowledgeRequest, ShareFetchRequest, share_acknowledge_request as acknowledge,
    share_fetch_request as fetch,
};
use millrace_types::{Instant, Offset};
use uuid::Uuid;

use super::session::{AckRange, CLOSE_EPOCH, InFlightRequest, OPEN_EPOCH, RENEW, Session};
use super::{Key, ShareCore};
use crate::core::cluster::Target;
use crate::model::TopicPartition;
use crate::wire::text;

/// Partitions, which a session shares with [`Leaders`] while it has exactly those of its broker.
pub(super) type Partitions = Arc<BTreeMap<Key, TopicPartition>>;

/// The assigned partitions by their leaders.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// The versions of the metadata and of the assignment from which they were taken.
    versions: (u64, u64),
    partitions: BTreeMap<i32, Partitions>,
}

/// Acknowledgements as first offset, last offset and type.
type Runs = Vec<(Offset, Offset, i8)>;

impl ShareCore {
    /// Sends a request in each session that has none in flight and needs one.
    pub(super) fn send_requests(&mut self, now: Instant) {
        self.update_leaders();
        let mut leaders = self.leaders.partitions.clone();
        let holds_records = self.holds_records();
        let may_fetch = self.is_hungry && !holds_records && self.room() > 0;
        let mut sessions = std::mem::take(&mut self.sessions);
        for broker in leaders.keys() {
            sessions.entry(*broker).or_insert_with(|| {
                self.last_number += 1;
                Session { number: self.last_number, renew_at: Instant::NEVER, ..Session::default() }
            });
        }
        self.move_jobs(now, &leaders, &mut sessions);
        sessions.retain(|broker, session| !session.is_unused() || leaders.contains_key(broker));
        for (broker, session) in sessions.iter_mut().filter(|(_, session)| session.in_flight.is_none()) {
            let mut wanted = leaders.remove(broker).unwrap_or_default();
            let has_jobs = || self.jobs.values().any(|job| job.origin.session == session.number);
            let closes = wanted.is_empty() && !holds_records && !has_jobs();
            for (key, _) in self.pauses.iter().filter(|(_, pause)| pause.until > now) {
                if wanted.contains_key(key) {
                    Arc::make_mut(&mut wanted).remove(key);
                }
            }
            // A fetch would also acquire records of each partition whose acknowledgements it carries.
            let fits = session.queued.iter().all(|ack| session.epoch != OPEN_EPOCH && wanted.contains_key(&ack.key()));
            // Renewals go alone, so that a refused one cannot fail a decision.
            let renewals = self.renewals(now, session);
            let decisions = (!renewals.is_empty()).then(|| std::mem::replace(&mut session.queued, renewals));
            let fetches = may_fetch && fits && decisions.is_none() && session.fetched_for < self.empty_polls;
            let request = if fetches && !wanted.is_empty() {
                self.fetch_request(now, session, wanted)
            } else if closes || !session.queued.is_empty() {
                self.acknowledge_request(session, closes)
            } else {
                continue;
            };
            let id = self.cluster.send(now, Target::Broker(*broker), request, self.config.client.request_timeout);
            let acks = std::mem::replace(&mut session.queued, decisions.unwrap_or_default());
            session.in_flight = Some(InFlightRequest { id, sent: now, closes, acks });
        }
        self.sessions = sessions;
    }

    /// Groups the assigned partitions by their leaders, and asks for the metadata of those without one.
    fn update_leaders(&mut self) {
        let moved = std::mem::take(&mut self.cluster.metadata.moved);
        let versions = (self.cluster.metadata.version, self.member.version);
        if moved.is_empty() && versions == self.leaders.versions {
            return;
        }
        let mut leaders: BTreeMap<i32, Partitions> = BTreeMap::new();
        for (key, partition) in self.assigned().collect::<Vec<_>>() {
            let leader = partition.as_ref().and_then(|it| self.cluster.metadata.leader(&it.topic, it.partition));
            let (Some(partition), Some((leader, _))) = (partition, leader) else {
                self.cluster.metadata.look_again();
                continue;
            };
            if self.pauses.contains_key(&key) && moved.contains(&partition) {
                self.pauses.remove(&key);
            }
            Arc::make_mut(leaders.entry(leader).or_default()).insert(key, partition);
        }
        self.leaders = Leaders { versions, partitions: leaders };
    }

    /// Builds a fetch that changes the partitions of `session` to `wanted`.
    fn fetch_request(&self, now: Instant, session: &mut Session, wanted: Partitions) -> RequestKind {
        let mut named = runs(&mut session.queued);
        let compared = if Arc::ptr_eq(&wanted, &session.partitions) { 0 } else { usize::MAX };
        for key in wanted.keys().take(compared).filter(|key| !session.partitions.contains_key(*key)) {
            named.entry(*key).or_default();
        }
        let batch = |(first, last, kind)| {
            let batch = fetch::AcknowledgementBatch::default().with_first_offset(first).with_last_offset(last);
            batch.with_acknowledge_types(vec![kind])
        };
        let rows = named.into_iter().map(|((topic, partition), runs)| {
            let row = fetch::FetchPartition::default().with_partition_index(partition);
            (topic, row.with_acknowledgement_batches(runs.into_iter().map(batch).collect()))
        });
        let topics =
            by_topic(rows).map(|(id, rows)| fetch::FetchTopic::default().with_topic_id(id).with_partitions(rows));
        let forgotten =
            by_topic(session.partitions.keys().take(compared).copied().filter(|key| !wanted.contains_key(key)))
                .map(|(id, partitions)| fetch::ForgottenTopic::default().with_topic_id(id).with_partitions(partitions))
                .collect();
        let max_records = i32::try_from(self.room()).unwrap_or(i32::MAX);
        // The next renewal has to wait for the response.
        let wait = self.config.fetch_max_wait.min(session.renew_at.since(now));
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(&self.member.group))))
            .with_member_id(Some(text(&self.member.id)))
            .with_share_session_epoch(session.take_epoch())
            .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(self.config.fetch_min_bytes)
            .with_max_bytes(self.config.fetch_max_bytes)
            .with_max_records(max_records)
            .with_batch_size(max_records)
            .with_share_acquire_mode(i8::from(self.config.strict_limit))
            .with_topics(topics.collect())
            .with_forgotten_topics_data(forgotten);
        session.partitions = wanted;
        session.fetched_for = self.empty_polls;
        RequestKind::ShareFetch(request)
    }

    fn acknowledge_request(&self, session: &mut Session, closes: bool) -> RequestKind {
        let batch = |(first, last, kind)| {
            let batch = acknowledge::AcknowledgementBatch::default().with_first_offset(first).with_last_offset(last);
            batch.with_acknowledge_types(vec![kind])
        };
        let renews = session.queued.iter().any(|ack| ack.wire() == RENEW);
        let rows = runs(&mut session.queued).into_iter().map(|((topic, partition), runs)| {
            let row = acknowledge::AcknowledgePartition::default().with_partition_index(partition);
            (topic, row.with_acknowledgement_batches(runs.into_iter().map(batch).collect()))
        });
        let topic = |(id, rows)| acknowledge::AcknowledgeTopic::default().with_topic_id(id).with_partitions(rows);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(text(&self.member.group))))
            .with_member_id(Some(text(&self.member.id)))
            .with_share_session_epoch(if closes { CLOSE_EPOCH } else { session.acknowledge_epoch() })
            .with_is_renew_ack(renews)
            .with_topics(by_topic(rows).map(topic).collect());
        RequestKind::ShareAcknowledge(request)
    }
}

/// Sorts the acknowledgements, as brokers demand, and joins neighbours of the same type.
fn runs(acks: &mut [AckRange]) -> BTreeMap<Key, Runs> {
    acks.sort_by_key(|ack| (ack.key(), *ack.offsets.start()));
    let mut all: BTreeMap<Key, Runs> = BTreeMap::new();
    for ack in &*acks {
        let runs = all.entry(ack.key()).or_default();
        let first = *ack.offsets.start();
        let joined = runs.pop_if(|(_, last, kind)| *kind == ack.wire() && last.checked_add(1) == Some(first));
        runs.push((joined.map_or(first, |(first, ..)| first), *ack.offsets.end(), ack.wire()));
    }
    all
}

fn by_topic<T>(rows: impl Iterator<Item = (Uuid, T)>) -> std::collections::btree_map::IntoIter<Uuid, Vec<T>> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    rows.for_each(|(topic, row)| topics.entry(topic).or_default().push(row));
    topics.into_iter()
}
