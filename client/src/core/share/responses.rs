//! Handles the responses to `ShareFetch` and `ShareAcknowledge`.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{ResponseKind, ShareAcknowledgeResponse, ShareFetchResponse};
use kafka_protocol::protocol::StrBytes;
use millrace_types::{ErrorCode, Instant};

use super::acquired::Acquired;
use super::machine::BufferedRecord;
use super::renewal::expiry;
use super::session::{AckRange, Origin, Session};
use super::{Key, ShareCore};
use crate::core::cluster::RequestId;
use crate::error::{ClientError, Result};
use crate::model::TopicPartition;
use crate::model::share::{Acknowledgement, ShareRecord};

const FETCH: &str = "ShareFetch";
const ACKNOWLEDGE: &str = "ShareAcknowledge";

/// The outcome of the acknowledgements of each partition in a response.
type Confirmed = BTreeMap<Key, Result<()>>;

impl ShareCore {
    pub(super) fn session_answered(&mut self, now: Instant, id: RequestId, result: Result<ResponseKind>) {
        let has_sent = |session: &Session| session.in_flight.as_ref().is_some_and(|flight| flight.id == id);
        let broker = self.sessions.iter().find(|(_, session)| has_sent(session)).map(|(broker, _)| *broker);
        let Some((broker, mut session)) = broker.and_then(|broker| self.sessions.remove_entry(&broker)) else { return };
        let Some(flight) = session.in_flight.take() else { return };
        self.changed = true;
        let confirmed = result.and_then(|response| match response {
            ResponseKind::ShareFetch(response) => self.fetched(now, broker, &mut session, response),
            ResponseKind::ShareAcknowledge(response) => self.acknowledged(&session, &response),
            _ => Err(ClientError::protocol(FETCH, "a response to another request")),
        });
        let is_done = |key| confirmed.as_ref().is_ok_and(|confirmed| confirmed.get(&key) == Some(&Ok(())));
        let is_refused = |key: Key| {
            let error = confirmed.as_ref().ok().and_then(|confirmed| confirmed.get(&key)?.as_ref().err());
            error.is_some_and(|error| error.code() != Some(ErrorCode::NotLeaderOrFollower))
        };
        self.renewed(&session, flight.sent, &flight.acks, is_done, is_refused);
        self.settle(flight.acks, |key| {
            let row = confirmed.as_ref().map_err(Clone::clone)?.get(&key).cloned();
            row.unwrap_or_else(|| Err(ClientError::protocol(ACKNOWLEDGE, "a partition has no result")))
        });
        match confirmed {
            Ok(_) if !flight.closes => drop(self.sessions.insert(broker, session)),
            Ok(_) => self.settle(session.queued, |_| Err(Session::ended())),
            Err(error) => self.session_lost(now, session, error),
        }
    }

    /// Gives up a session whose request has failed as a whole. The broker may or may not have counted that request, so
    /// the epoch is unknown. The next fetch opens another session.
    fn session_lost(&mut self, now: Instant, session: Session, error: ClientError) {
        self.settle(session.queued, |_| Err(Session::ended()));
        for key in session.partitions.keys().copied() {
            self.pauses.entry(key).or_default().extend(now, &mut self.cluster);
        }
        let is_of_session = matches!(
            error.code(),
            Some(
                ErrorCode::ShareSessionNotFound
                    | ErrorCode::InvalidShareSessionEpoch
                    | ErrorCode::ShareSessionLimitReached
            )
        );
        if !is_of_session {
            self.retry_or_report(now, error);
        } else if error.code() == Some(ErrorCode::ShareSessionLimitReached) {
            self.cluster.note_retry(now, &error);
        }
    }

    fn retry_or_report(&mut self, now: Instant, error: ClientError) {
        if error.is_retriable() {
            self.cluster.note_retry(now, &error);
            self.cluster.metadata.invalidate();
        } else {
            self.report(error);
        }
    }

    fn acknowledged(&mut self, session: &Session, response: &ShareAcknowledgeResponse) -> Result<Confirmed> {
        check(ACKNOWLEDGE, response.error_code, response.error_message.as_ref())?;
        let metadata = &mut self.cluster.metadata;
        let mut confirmed = Confirmed::new();
        for node in &response.node_endpoints {
            metadata.add_node(node.node_id.0, &node.host, node.port, node.rack.as_deref());
        }
        for topic in &response.responses {
            for row in &topic.partitions {
                let key = (topic.topic_id, row.partition_index);
                let hint = &row.current_leader;
                if row.error_code != 0
                    && let Some(partition) = session.partitions.get(&key)
                {
                    metadata.hint(&partition.topic, key.1, hint.leader_id, hint.leader_epoch);
                } else if row.error_code == ErrorCode::NotLeaderOrFollower.code() && session.partitions.is_empty() {
                    metadata.invalidate();
                }
                confirmed.insert(key, check(ACKNOWLEDGE, row.error_code, row.error_message.as_ref()));
            }
        }
        Ok(confirmed)
    }

    fn fetched(
        &mut self,
        now: Instant,
        broker: i32,
        session: &mut Session,
        response: ShareFetchResponse,
    ) -> Result<Confirmed> {
        check(FETCH, response.error_code, response.error_message.as_ref())?;
        for node in &response.node_endpoints {
            self.cluster.metadata.add_node(node.node_id.0, &node.host, node.port, node.rack.as_deref());
        }
        let mut confirmed = Confirmed::new();
        let buffered = self.buffered.len();
        session.lock = Duration::from_millis(response.acquisition_lock_timeout_ms.try_into().unwrap_or(0));
        for topic in response.responses {
            let origin = Origin { broker, session: session.number, lock: session.lock, topic_id: topic.topic_id };
            for row in topic.partitions {
                let key = (topic.topic_id, row.partition_index);
                let Some(partition) = session.partitions.get(&key) else { continue };
                let message = row.acknowledge_error_message.as_ref();
                confirmed.insert(key, check(ACKNOWLEDGE, row.acknowledge_error_code, message));
                if let Err(error) = check(FETCH, row.error_code, row.error_message.as_ref()) {
                    self.pauses.entry(key).or_default().extend(now, &mut self.cluster);
                    let hint = &row.current_leader;
                    self.cluster.metadata.hint(&partition.topic, key.1, hint.leader_id, hint.leader_epoch);
                    self.retry_or_report(now, error.on_topic(&partition.topic));
                } else if !self.is_leaving {
                    session.queued.extend(self.take_records(now, origin, partition, row));
                }
            }
        }
        if self.buffered.len() > buffered {
            session.renew_at = session.renew_at.min(session.next_renewal(now));
        }
        // A pause that is over was not extended above, so its partition works again.
        self.pauses.retain(|key, pause| pause.until > now || !session.partitions.contains_key(key));
        Ok(confirmed)
    }

    /// Buffers the acquired records of a partition. Returns the acknowledgements of the offsets that have none.
    fn take_records(
        &mut self,
        now: Instant,
        origin: Origin,
        partition: &TopicPartition,
        row: PartitionData,
    ) -> Vec<AckRange> {
        let Acquired { records, missing, defect } = Acquired::read(partition, row, &self.config);
        for (record, delivery_count) in records {
            self.last_number += 1;
            let record = ShareRecord { record, delivery_count, ticket: self.last_number };
            if self.member.lock_limit.is_some() {
                self.supersede(&record);
            }
            self.buffered.push_back(BufferedRecord { origin, record, expires: expiry(now, origin.lock) });
        }
        // To report a gap would finish the offsets for good. The broker may repair a corrupt batch, so its offsets are
        // released, and the pause keeps them from reaching the delivery limit at once.
        let decision = defect.is_some().then_some(Acknowledgement::Release);
        if let Some(error) = defect {
            self.pauses.entry((origin.topic_id, partition.partition)).or_default().extend(now, &mut self.cluster);
            self.report(error);
        }
        let topic_id = origin.topic_id;
        let ack = |offsets| AckRange {
            topic_id,
            partition: partition.clone(),
            offsets,
            decision,
            renews: false,
            commit: None,
        };
        missing.into_iter().map(ack).collect()
    }
}

fn check(api: &'static str, code: i16, message: Option<&StrBytes>) -> Result<()> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(ClientError::broker_with(api, code, message.map(StrBytes::as_str))),
    }
}
