//! The start offsets and deliveries that a share group has in another cluster, or in a restore point (rule E10).
//!
//! For a share group, an import sets a partition's start offset. The record with that partition's delivery state keeps
//! the import's metadata epoch until the group first fetches in this cluster, after which the state no longer counts as
//! imported.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Instant, Offset, TopicId, TopicPartition};

use super::delayed::PAGE;
use super::delivery::{Delivery, RecordRun};
use super::leader::Leader;
use super::{Env, ShareContext, ShareGroup, ShareGroups};
use crate::catalog::Catalog;
use crate::deliveries::{CarriedStates, Deliveries, Place};
use crate::import::{ExistingOffset, HeldImports};
use crate::memory::check_room;
use crate::record::by_topic;
use crate::response::{FetchedOffset, FetchedOffsets, FetchedTopic, Refusal};

/// How often jobs that await their dead letters look for the promotion.
const PROMOTION_POLL: Duration = Duration::from_secs(1);

/// The approximate memory of a page without its jobs, and of a job in it.
const PAGE_BYTES: usize = 192;
const JOB_BYTES: usize = 32;

/// The deliveries that come with an imported start offset (queues Q19).
#[mutation(CarryOnlyStart => None)]
fn carried(text: &str) -> Option<Deliveries> {
    Deliveries::decode(text.as_bytes())
}

impl Delivery {
    /// Whether the state still follows the source, which writes the dead letters.
    pub(super) fn follows_source(&self, at: TopicPartition, catalog: &dyn Catalog) -> bool {
        self.leader.imported_in.is_some()
            && catalog.topic_name(at.topic).and_then(|name| catalog.adopted(&name)).is_some_and(|it| it.is_mirror)
    }

    /// The next time at which the state changes by itself, or may have dead letters to write.
    pub(super) fn next_look(&self, at: TopicPartition, work: &ShareContext<'_, '_>) -> Option<Instant> {
        let waits = self.queue.counted.awaiting_dead_letters > 0 && self.follows_source(at, work.env.catalog);
        let look = waits.then(|| work.env.now.instant.after(PROMOTION_POLL));
        self.deadline(&work.rules()).into_iter().chain(look).min()
    }
}

impl ShareGroup {
    /// Takes the state in `text` from the partition's start offset on. A lower start offset says that the log lacks it.
    fn resume(&mut self, at: TopicPartition, text: &[u8], work: &mut ShareContext<'_, '_>) -> Result<(), Refusal> {
        if !self.members.is_empty() {
            return Err(ErrorCode::NonEmptyGroup.into());
        }
        check_room(work.charges.delayed.account(), text.len())?;
        let malformed = || Refusal::new(ErrorCode::InvalidRequest, "The state of deliveries is malformed.");
        let state = Deliveries::decode(text).ok_or_else(malformed)?;
        let start = self.partitions.get(&at).map(Delivery::start);
        let Some(start) = start.filter(|start| (state.start()..state.next).contains(start)) else { return Ok(()) };
        let state = state.moved(|offset| offset.max(start));
        let runs = state.spans.iter().filter(|span| span.place == Place::Flight).count();
        let pages = state.spans.chunk_by(|one, next| one.offsets.start / PAGE == next.offsets.start / PAGE).count();
        check_room(work.charges.members.account(), runs * size_of::<RecordRun>())?;
        check_room(work.charges.delayed.account(), pages * PAGE_BYTES + (state.spans.len() - runs) * JOB_BYTES)?;
        self.install(at, &state, work);
        self.store(at, work);
        Ok(())
    }
}

impl ShareGroups {
    /// Returns the start offsets of the group `id`, with its deliveries in place of the metadata.
    pub(crate) fn export(&self, id: Arc<str>, catalog: &dyn Catalog) -> FetchedOffsets {
        let Some(group) = self.groups.get(&id) else { return FetchedOffsets { group: id, topics: Vec::new() } };
        let topic = |(topic, numbers): (TopicId, Vec<i32>)| {
            let row = |partition: i32| {
                let state = group.partitions.get(&TopicPartition::new(topic, partition))?.export();
                let offset = state.start();
                let metadata = state.encode().into();
                Some(FetchedOffset { partition, offset, leader_epoch: -1, metadata, error: ErrorCode::None })
            };
            let name = catalog.topic_name(topic)?;
            Some(FetchedTopic { name, partitions: numbers.into_iter().filter_map(row).collect() })
        };
        FetchedOffsets { topics: by_topic(group.partitions.keys()).into_iter().filter_map(topic).collect(), group: id }
    }

    /// Gives a group without members the deliveries that a client has sent. Each partition counts once.
    pub(crate) fn resume(
        &mut self,
        id: &str,
        topics: &[(Arc<str>, CarriedStates)],
        env: &mut Env<'_>,
    ) -> Result<(), Refusal> {
        let mut seen = BTreeSet::new();
        for (name, states) in topics {
            let (topic, _) = env.catalog.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
            for (number, text) in states {
                let at = TopicPartition::new(topic, *number);
                if seen.insert(at) {
                    let result = self.with_group(id, env, |group, work| group.resume(at, text, work));
                    result.ok_or(ErrorCode::GroupIdNotFound)??;
                }
            }
        }
        Ok(())
    }

    /// Compares an import with the start offset and the deliveries of the group `id` in a partition.
    pub(crate) fn find(&self, id: &str, at: TopicPartition, start: Offset, state: &str) -> ExistingOffset {
        self.groups.get(id).and_then(|group| group.partitions.get(&at)).map_or(ExistingOffset::Nothing, |delivery| {
            let is_equal =
                delivery.start() == start && (carried(state).is_none() || delivery.export().encode() == state);
            delivery
                .leader
                .imported_in
                .map_or(ExistingOffset::Commit, |epoch| ExistingOffset::Import { epoch, is_equal })
        })
    }

    /// Each group's imports in mirrors.
    pub(crate) fn imports(&self, catalog: &dyn Catalog) -> impl Iterator<Item = HeldImports> {
        self.groups.values().map(move |group| {
            let adopted = |id| catalog.adopted(&catalog.topic_name(id)?);
            let all = group.partitions.iter().filter_map(|(at, delivery)| Some((*at, delivery.leader.imported_in?)));
            let epochs = all.filter(|(at, _)| adopted(at.topic).is_some_and(|topic| topic.is_mirror)).collect();
            HeldImports { group: group.id.clone(), is_share: true, epochs }
        })
    }

    /// Removes a start offset. A group without members goes with its last one, since share groups never expire.
    pub(crate) fn remove_import(&mut self, id: &str, at: TopicPartition, env: &mut Env<'_>) {
        self.with_group(id, env, |group, work| group.remove_partition(at, work));
        if self.groups.get(id).is_some_and(|group| group.partitions.is_empty()) {
            self.delete(id, env);
        }
    }

    /// Sets start offsets and deliveries, and creates the group if necessary. The metadata of `epoch` have the group's
    /// settings. `imported_in` is the epoch of an adoption's read.
    pub(crate) fn import(
        &mut self,
        id: &Arc<str>,
        epoch: u64,
        imported_in: Option<u64>,
        starts: impl Iterator<Item = (TopicPartition, Offset, Arc<str>)>,
        env: &mut Env<'_>,
    ) -> Result<(), ErrorCode> {
        let starts: Vec<_> = starts.map(|(at, start, text)| (at, start, carried(&text))).collect();
        if env.catalog.version() < epoch.cast_signed() && starts.iter().any(|(.., state)| state.is_some()) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        env.is_import = true;
        self.create(id, env).map_err(|refusal| refusal.error)?;
        self.with_group(id, env, |group, work| {
            for (at, start, state) in starts {
                let leader = Leader { imported_in, ..Leader::default() };
                if state.is_some()
                    && let Some(delivery) = group.partitions.get_mut(&at)
                {
                    delivery.leader = leader;
                } else {
                    group.begin_partition(at, start, leader, work);
                }
                if let Some(state) = state {
                    group.install(at, &state, work);
                }
                group.store(at, work);
            }
        });
        Ok(())
    }
}
