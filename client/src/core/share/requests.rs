//! Decides on the next request of each session, and builds it.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    GroupId, RequestKind, ShareAcknowledgeRequest, ShareFetchRequest, share_acknowledge_request as acknowledge,
    share_fetch_request as fetch,
};
use millrace_types::{Instant, Offset};
use uuid::Uuid;

use super::session::{CLOSE, Flight, OPEN, Session, Verdict};
use super::{Key, ShareCore};
use crate::core::cluster::Target;
use crate::model::TopicPartition;
use crate::wire::text;

type Partitions = BTreeMap<Key, TopicPartition>;

/// Acknowledgements as first offset, last offset and type.
type Runs = Vec<(Offset, Offset, i8)>;

impl ShareCore {
    /// Sends a request in each session that has none in flight and needs one.
    pub(super) fn send_requests(&mut self, now: Instant) {
        let mut leaders = self.by_leader();
        let holds_records = self.holds_records();
        let may_fetch = self.is_hungry && !holds_records;
        let mut sessions = std::mem::take(&mut self.sessions);
        for broker in leaders.keys() {
            sessions.entry(*broker).or_insert_with(|| {
                self.last_number += 1;
                Session { number: self.last_number, ..Session::default() }
            });
        }
        sessions.retain(|broker, session| session.epoch != OPEN || leaders.contains_key(broker));
        for (broker, session) in sessions.iter_mut().filter(|(_, session)| session.in_flight.is_none()) {
            let mut wanted = leaders.remove(broker).unwrap_or_default();
            let closes = wanted.is_empty() && !holds_records;
            wanted.retain(|key, _| self.pauses.get(key).is_none_or(|pause| pause.until <= now));
            // A fetch would also acquire records of each partition whose acknowledgements it carries.
            let fits = session.queued.iter().all(|verdict| wanted.contains_key(&verdict.key()));
            let request = if may_fetch && fits && !wanted.is_empty() && session.fetched_for < self.empty_polls {
                self.fetch_request(session, wanted)
            } else if closes || !session.queued.is_empty() {
                self.acknowledge_request(session, closes)
            } else {
                continue;
            };
            let id = self.cluster.send(now, Target::Broker(*broker), request, self.config.client.request_timeout);
            session.in_flight = Some(Flight { id, closes, verdicts: std::mem::take(&mut session.queued) });
        }
        self.sessions = sessions;
    }

    /// Groups the assigned partitions by their leaders, and asks for the metadata of those without one.
    fn by_leader(&mut self) -> BTreeMap<i32, Partitions> {
        let moved = std::mem::take(&mut self.cluster.metadata.moved);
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
            leaders.entry(leader).or_default().insert(key, partition);
        }
        leaders
    }

    /// Builds a fetch that changes the partitions of `session` to `wanted`.
    fn fetch_request(&self, session: &mut Session, wanted: Partitions) -> RequestKind {
        let mut named = runs(&mut session.queued);
        for key in wanted.keys().filter(|key| !session.partitions.contains_key(*key)) {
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
        let forgotten = by_topic(session.partitions.keys().copied().filter(|key| !wanted.contains_key(key)))
            .map(|(id, partitions)| fetch::ForgottenTopic::default().with_topic_id(id).with_partitions(partitions))
            .collect();
        let max_records = i32::try_from(self.config.max_poll_records).unwrap_or(i32::MAX);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(&self.member.group))))
            .with_member_id(Some(text(&self.member.id)))
            .with_share_session_epoch(session.take_epoch())
            .with_max_wait_ms(i32::try_from(self.config.fetch_max_wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(self.config.fetch_min_bytes)
            .with_max_bytes(self.config.fetch_max_bytes)
            .with_max_records(max_records)
            .with_batch_size(max_records)
            .with_topics(topics.collect())
            .with_forgotten_topics_data(forgotten);
        (session.partitions, session.fetched_for) = (wanted, self.empty_polls);
        RequestKind::ShareFetch(request)
    }

    fn acknowledge_request(&self, session: &mut Session, closes: bool) -> RequestKind {
        let batch = |(first, last, kind)| {
            let batch = acknowledge::AcknowledgementBatch::default().with_first_offset(first).with_last_offset(last);
            batch.with_acknowledge_types(vec![kind])
        };
        let rows = runs(&mut session.queued).into_iter().map(|((topic, partition), runs)| {
            let row = acknowledge::AcknowledgePartition::default().with_partition_index(partition);
            (topic, row.with_acknowledgement_batches(runs.into_iter().map(batch).collect()))
        });
        let topic = |(id, rows)| acknowledge::AcknowledgeTopic::default().with_topic_id(id).with_partitions(rows);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(text(&self.member.group))))
            .with_member_id(Some(text(&self.member.id)))
            .with_share_session_epoch(if closes { CLOSE } else { session.take_epoch() })
            .with_topics(by_topic(rows).map(topic).collect());
        RequestKind::ShareAcknowledge(request)
    }
}

/// Sorts the acknowledgements, as brokers demand, and joins neighbours of the same type.
fn runs(verdicts: &mut [Verdict]) -> BTreeMap<Key, Runs> {
    verdicts.sort_by_key(|verdict| (verdict.key(), *verdict.offsets.start()));
    let mut all: BTreeMap<Key, Runs> = BTreeMap::new();
    for verdict in &*verdicts {
        let (runs, first) = (all.entry(verdict.key()).or_default(), *verdict.offsets.start());
        let joined = runs.pop_if(|(_, last, kind)| *kind == verdict.wire() && last.checked_add(1) == Some(first));
        runs.push((joined.map_or(first, |(first, ..)| first), *verdict.offsets.end(), verdict.wire()));
    }
    all
}

fn by_topic<T>(rows: impl Iterator<Item = (Uuid, T)>) -> std::collections::btree_map::IntoIter<Uuid, Vec<T>> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    rows.for_each(|(topic, row)| topics.entry(topic).or_default().push(row));
    topics.into_iter()
}
