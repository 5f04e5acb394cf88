//! One partition of a `ShareFetch` or `ShareAcknowledge`, from the request to the response.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use millrace_cluster::Directory;
use millrace_coordinator::{AckType, Acknowledgement, PartitionExchange, PartitionExchanged, ReadPlan, SharePosition};
use millrace_metadata::Image;
use millrace_replica::PartitionView;
use millrace_tier::Search;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Offset, TopicPartition};

use super::apps::thinning::BatchReader;
use super::records;
use crate::api::access::Resource;
use crate::api::leaders::Leaders;
use crate::api::{Context, lookup};

/// The state of one partition while a request is served.
#[derive(Debug)]
pub(in crate::api) struct Part {
    /// The partition as the client names it, with the public id.
    pub(in crate::api) partition: TopicPartition,
    /// The partition with our own topic id, once [`Self::survey`] has found it.
    pub(super) own: TopicPartition,
    /// The result of the acknowledgements.
    pub(in crate::api) acknowledged: ErrorCode,
    /// Why the partition cannot be read.
    pub(in crate::api) error: ErrorCode,
    /// The offsets that are locked for the member, each with its delivery count.
    pub(in crate::api) acquired: Vec<(RangeInclusive<Offset>, i16)>,
    /// The batches with the acquired records.
    pub(in crate::api) records: Bytes,
    /// The batches of the current offer, in the pieces in which they were read.
    pub(super) offered: Vec<Bytes>,
    /// Whether the request names the partition. Its response then has the partition in any case.
    pub(super) is_named: bool,
    /// Whether the client may not read the topic.
    is_refused: bool,
    /// Whether acknowledgements count although this broker does not lead the partition, as in a queue.
    pub(super) relays: bool,
    /// Whether the request fetches from the partition.
    pub(super) fetches: bool,
    /// The acknowledgements that the coordinator has not answered yet.
    pub(super) pending: Vec<Acknowledgement>,
    /// The entry, without its offer, of the last call that had these acknowledgements. They may have taken effect, so
    /// they are repeated even if this broker no longer leads.
    pub(super) unanswered: Option<PartitionExchange>,
    /// Where the coordinator last said that delivery continues.
    pub(super) position: Option<SharePosition>,
    /// The records that the coordinator of a queue last asked for.
    pub(super) plan: Option<Arc<ReadPlan>>,
    /// The error of the session's previous response.
    pub(super) told: ErrorCode,
    /// The high watermark before the last read.
    pub(super) seen: Offset,
    /// The search for the offset at which a new group begins.
    pub(super) search: Option<Search>,
    /// Whether the download of the next records has failed. The response reports it, but does not come sooner.
    pub(super) store_fails: bool,
}

impl Part {
    pub(super) const fn new(partition: TopicPartition) -> Self {
        Self {
            partition,
            own: partition,
            acknowledged: ErrorCode::None,
            error: ErrorCode::None,
            acquired: Vec::new(),
            records: Bytes::new(),
            offered: Vec::new(),
            is_named: false,
            is_refused: false,
            relays: false,
            fetches: false,
            pending: Vec::new(),
            unanswered: None,
            position: None,
            plan: None,
            told: ErrorCode::None,
            seen: -1,
            search: None,
            store_fails: false,
        }
    }

    /// Creates a partition that the request names, with its batches of acknowledgements.
    pub(super) fn named(partition: TopicPartition, batches: &[(Offset, Offset, Vec<i8>)], may_renew: bool) -> Self {
        let part = Self { is_named: true, ..Self::new(partition) };
        match acknowledgements(batches, may_renew) {
            Some(pending) => Self { pending, ..part },
            None => Self { acknowledged: ErrorCode::InvalidRequest, ..part },
        }
    }

    /// Releases the acknowledged records instead, and reports that their locks had ended. A test asks for this.
    pub(super) fn lose_locks(&mut self) {
        for acknowledgement in &mut self.pending {
            acknowledgement.ack = AckType::Release;
            self.acknowledged = ErrorCode::InvalidRecordState;
        }
    }

    /// Whether the client may read the topic. If not, records the error for the rest of the request. The permission is
    /// checked before each read, so a waiting fetch gets no records that were written after it was revoked.
    pub(super) fn is_permitted(&mut self, cx: &mut Context<'_>, image: &Image) -> bool {
        if !self.is_refused
            && let Ok(topic) = lookup::topic_by_id(image, self.partition.topic.0)
            && let Err(refusal) = cx.require(Operation::Read, Resource::Topic(&topic.name))
        {
            self.is_refused = true;
            self.error = refusal;
            self.fail_pending(refusal);
        }
        !self.is_refused
    }

    /// Returns the partition's replica, and its entry in a call to the coordinator without an offer. If this broker
    /// does not lead the partition, records the error and returns `None`.
    pub(super) fn survey(
        &mut self,
        directory: &Directory,
        image: &Image,
    ) -> Option<(Arc<PartitionView>, PartitionExchange)> {
        let led = lookup::topic_by_id(image, self.partition.topic.0)
            .inspect(|topic| self.own.topic = topic.id)
            .and_then(|topic| lookup::hosted(directory, topic, self.partition.partition))
            .and_then(|view| Ok((lookup::led(&view, -1)?, view)));
        self.error = led.as_ref().err().copied().unwrap_or(ErrorCode::None);
        let Ok((leader_epoch, view)) = led else {
            // A refused renewal sends its worker to the new leader.
            let decides = !self.pending.is_empty() && self.pending.iter().all(|one| one.ack != AckType::Renew);
            if self.relays && decides && self.unanswered.is_none() && self.error == ErrorCode::NotLeaderOrFollower {
                let epoch = directory.leader(&self.own).map_or(0, |leader| leader.epoch);
                self.unanswered = Some(PartitionExchange::relayed(self.own, epoch, self.pending.clone()));
            }
            if self.unanswered.is_none() {
                self.fail_pending(self.error);
            }
            return None;
        };
        self.seen = view.log.high_watermark();
        let partition = self.own;
        let log_start = view.log.log_start();
        let acknowledgements = self.pending.clone();
        let initial = None;
        let offer = None;
        let epochs = Vec::new();
        let nonces = Vec::new();
        Some((
            view,
            PartitionExchange { partition, leader_epoch, log_start, acknowledgements, initial, offer, epochs, nonces },
        ))
    }

    /// The number of records that the member gives back with its pending acknowledgements.
    pub(super) fn decided(&self) -> u64 {
        let decisions = self.pending.iter().filter(|one| one.ack != AckType::Renew);
        decisions.map(|one| one.offsets.end().abs_diff(*one.offsets.start()) + 1).sum()
    }

    /// Ends the acknowledgements that have no answer yet with `error`.
    pub(super) fn fail_pending(&mut self, error: ErrorCode) {
        self.unanswered = None;
        if !std::mem::take(&mut self.pending).is_empty() && self.acknowledged != ErrorCode::InvalidRecordState {
            self.acknowledged = error;
        }
    }

    /// Notes that `exchange` is sent to the coordinator.
    pub(super) fn sent(&mut self, exchange: &PartitionExchange) {
        self.unanswered = (!self.pending.is_empty()).then(|| PartitionExchange {
            acknowledgements: self.pending.clone(),
            initial: None,
            offer: None,
            epochs: Vec::new(),
            nonces: Vec::new(),
            ..*exchange
        });
    }

    /// Takes the coordinator's answer. `budget` is the number of bytes that may still be decompressed.
    pub(super) fn exchanged(&mut self, cx: &Context<'_>, answer: PartitionExchanged, budget: &mut usize) {
        self.fail_pending(answer.acknowledged);
        let reader = BatchReader { front: cx.shared, client: Some(&*cx.connection), partition: self.own };
        self.records = records::cut(&std::mem::take(&mut self.offered), &answer.acquired, |header, batch| {
            // Only a queue has a plan. Plain share groups get whole batches, as in Kafka.
            answer.plan.as_ref().and_then(|_| reader.thin(header, batch, &answer.acquired, budget))
        });
        self.plan = answer.plan.map(Arc::new);
        self.acquired = answer.acquired;
        self.position = Some(answer.position);
        if answer.position == SharePosition::Fenced && self.fetches {
            self.error = ErrorCode::NotLeaderOrFollower;
        }
    }

    /// Whether the response should not wait any longer because of this partition. An error counts only the first time.
    /// A client needs seconds to drop a deleted topic, and would send its requests in a tight loop meanwhile.
    pub(super) fn has_result(&self) -> bool {
        !self.acquired.is_empty() || (self.error != ErrorCode::None && self.error != self.told)
    }

    /// The id and the epoch of the partition's leader if the client should go there (KIP-951), otherwise -1 for both.
    pub(in crate::api) fn leader(&self, cx: &Context<'_>, leaders: &mut Leaders) -> (i32, i32) {
        let moved = ErrorCode::NotLeaderOrFollower;
        let has_moved = self.error == moved || self.acknowledged == moved;
        let leader = has_moved.then(|| leaders.current(cx, self.own, moved, -1)).flatten();
        leader.map_or((-1, -1), |(broker, epoch)| (broker.0, epoch))
    }
}

/// Converts batches of acknowledgements. Returns `None` unless they ascend, and each has one known type for all of its
/// offsets or one for each.
fn acknowledgements(batches: &[(Offset, Offset, Vec<i8>)], may_renew: bool) -> Option<Vec<Acknowledgement>> {
    let mut all: Vec<Acknowledgement> = Vec::new();
    let mut end = 0;
    for (first, last, types) in batches {
        if *first < end || last < first {
            return None;
        }
        end = last.checked_add(1)?;
        let each = match i64::try_from(types.len()).ok()? {
            1 => end - first,
            count if count == end - first => 1,
            _ => return None,
        };
        for (at, kind) in (0..).zip(types) {
            let ack = match kind {
                // These are a gap in the log and an accepted record.
                0 | 1 => AckType::Finish,
                2 => AckType::Release,
                3 => AckType::Reject,
                4 if may_renew => AckType::Renew,
                _ => return None,
            };
            let from = first + at * each;
            let joined = all.pop_if(|previous| previous.ack == ack && previous.offsets.end() + 1 == from);
            let start = joined.map_or(from, |previous| *previous.offsets.start());
            all.push(Acknowledgement { offsets: start..=from + each - 1, ack });
        }
    }
    Some(all)
}
