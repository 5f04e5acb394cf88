//! Runs the state machine of consumer groups in a coordinator.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::{
    Catalog, CheckpointCursor, FetchOffsets, GroupConfig, GroupPools, GroupRequest, GroupResponse, GroupShard, Outcome,
    ShareCall, ShareRequest, ShareResponse, WriteResult,
};
use millrace_metadata::config::OFFSETS_RETENTION_MINUTES;
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_mutation::mutation;
use millrace_protocol::Record;
use millrace_replica::PartitionView;
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now, ProducerId, TransactionOutcome};

use super::GroupCoordinator;
use super::catalog::ImageCatalog;
use crate::call::{Answer, Call};
use crate::coordinator::Shard;
use crate::settings::Settings;

impl GroupCoordinator {
    /// Creates the coordinator for the partition of `view`. It stays idle until its `Start` event. `seed` must be
    /// random, because member ids are generated from it.
    #[must_use]
    pub fn new(view: Arc<PartitionView>, settings: &Settings, seed: u64) -> Self {
        let config = GroupConfig {
            min_session_timeout: settings.group.min_session_timeout,
            max_session_timeout: settings.group.max_session_timeout,
            initial_rebalance_delay: settings.group.initial_rebalance_delay,
            max_group_size: settings.group.max_size,
            offset_metadata_max_bytes: settings.offsets.metadata_max_bytes,
            offsets_retention: settings.offsets.retention,
            offsets_retention_check_interval: settings.offsets.retention_check_interval,
            consumer: settings.consumer_group.clone(),
            share: settings.share_group,
            streams: settings.streams_group,
            ..GroupConfig::default()
        };
        Self::with_config(view, (config, None), settings.offsets.commit_timeout, seed)
    }

    /// Gives the groups the current metadata, from which they learn of new, grown and deleted topics. The host calls
    /// this before each event.
    pub fn set_image(&mut self, image: Arc<Image>) {
        self.may_probe = image.membership().supports(Feature::LeadershipProbes);
        let version = image.epoch().cast_signed();
        let ((config, catalog), shard) = self.config_and_shard();
        catalog.take_if(|catalog| catalog.version() != version);
        let catalog = catalog.get_or_insert_with(|| {
            let minutes = image.layers().get(OFFSETS_RETENTION_MINUTES).unsigned_abs();
            config.offsets_retention = Duration::from_secs(60 * minutes);
            Arc::new(ImageCatalog::new(image))
        });
        if let Some(shard) = shard.filter(|shard| shard.catalog_version() != version) {
            shard.set_catalog(Arc::clone(catalog));
            shard.set_offsets_retention(config.offsets_retention);
        }
    }

    /// Charges the groups to the broker's pools. Otherwise they have no limit.
    pub(crate) fn with_pools(mut self, pools: GroupPools) -> Self {
        let ((config, _), _) = self.config_and_shard();
        config.pools = pools;
        self
    }
}

/// Consumers name their partitions. With an old offset they would repeat records, even in transactions.
#[mutation(FetchFromDeposedCoordinator => false)]
fn is_for_consumer(fetch: &FetchOffsets) -> bool {
    fetch.require_stable || fetch.topics.is_some()
}

/// After other errors a member joins again, and so finds the successor of a deposed coordinator.
fn ends_member(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::FencedInstanceId
            | ErrorCode::UnreleasedInstanceId
            | ErrorCode::GroupMaxSizeReached
            | ErrorCode::InconsistentGroupProtocol
            | ErrorCode::GroupIdNotFound
    )
}

/// No client repeats such a commit. A consumer reports the error to its application, and a producer aborts.
fn ends_commit(error: ErrorCode) -> bool {
    ends_member(error)
        || matches!(error, ErrorCode::IllegalGeneration | ErrorCode::UnknownMemberId | ErrorCode::StaleMemberEpoch)
}

impl Shard for GroupShard {
    type Config = (GroupConfig, Option<Arc<dyn Catalog>>);
    type Request = GroupRequest;
    type Response = GroupResponse;

    const TOPIC: &'static str = CONSUMER_OFFSETS;
    const CALLS_AFTER_COMMIT: bool = true;

    fn create(config: &Self::Config, _epoch: LeaderEpoch, seed: u64) -> Self {
        let (config, catalog) = config;
        let mut shard = Self::new(config.clone(), seed);
        if let Some(catalog) = catalog {
            shard.set_catalog(Arc::clone(catalog));
        }
        shard
    }

    fn needs_confirmation(request: &GroupRequest) -> bool {
        matches!(request, GroupRequest::Fetch(fetch) if is_for_consumer(fetch))
            // With an old state, a promotion would repeat finished jobs.
            || matches!(request, GroupRequest::Share(ShareRequest::Export(_)))
            // A deposed coordinator does not know of offsets that were moved back.
            || matches!(request, GroupRequest::Share(ShareRequest::Backlog(..)))
            // Its successor would still write dead letters.
            || matches!(request, GroupRequest::Share(ShareRequest::Call(_, ShareCall::HoldDeadLetters(_))))
    }

    fn is_final_refusal(response: &GroupResponse) -> bool {
        match response {
            GroupResponse::Join(joined) => ends_member(joined.error),
            GroupResponse::Sync(synced) => ends_member(synced.error),
            GroupResponse::Heartbeat(error) | GroupResponse::Failed(error) => ends_member(*error),
            GroupResponse::Commit(topics) => {
                topics.iter().flat_map(|topic| &topic.partitions).any(|(_, error)| ends_commit(*error))
            }
            GroupResponse::ConsumerHeartbeat(Err(refusal))
            | GroupResponse::StreamsHeartbeat(Err(refusal))
            | GroupResponse::Share(ShareResponse::Heartbeat(Err(refusal))) => ends_member(refusal.error),
            // A worker stops a job that it has lost.
            GroupResponse::Share(ShareResponse::Lease(locks)) => locks.0.contains(&None),
            _ => false,
        }
    }

    fn makes_room(request: &GroupRequest) -> bool {
        matches!(
            request,
            GroupRequest::Share(
                ShareRequest::Backlog(..) | ShareRequest::Call(_, ShareCall::CountJobs | ShareCall::HoldDeadLetters(_))
            )
        )
    }

    fn failed(error: ErrorCode) -> GroupResponse {
        GroupResponse::Failed(error)
    }

    fn inherit(&mut self, previous: &mut Self) {
        Self::inherit(self, previous);
    }

    fn replay(&mut self, record: &Record) -> Result<(), impl Display> {
        Self::replay(self, record.key.as_deref().unwrap_or_default(), record.value.as_deref())
    }

    fn replay_in_transaction(&mut self, producer: ProducerId, record: &Record) -> Result<(), impl Display> {
        Self::replay_in_transaction(self, producer, record.key.as_deref().unwrap_or_default(), record.value.as_deref())
    }

    fn replay_marker(&mut self, producer: ProducerId, outcome: TransactionOutcome) {
        Self::replay_marker(self, producer, outcome);
    }

    fn on_written(&mut self, written: WriteResult, out: &mut Outcome) {
        Self::on_written(self, written, out);
    }

    fn loaded(&mut self, now: Now, out: &mut Outcome) {
        Self::loaded(self, now, out);
    }

    fn set_max_record_bytes(&mut self, bytes: usize) {
        Self::set_max_record_bytes(self, bytes);
    }

    fn set_clock_doubt(&mut self, doubt: i64) {
        Self::set_clock_doubt(self, doubt);
    }

    fn handle(&mut self, now: Now, token: u64, request: GroupRequest, out: &mut Outcome) {
        Self::handle(self, now, token, request, out);
    }

    fn next_deadline(&self) -> Instant {
        Self::next_deadline(self)
    }

    fn on_timer(&mut self, now: Now, out: &mut Outcome) {
        Self::on_timer(self, now, out);
    }

    fn forget_topics(&mut self, now: Now, topics: &BTreeSet<Arc<str>>, out: &mut Outcome) {
        Self::forget_topics(self, now, topics, out);
    }

    fn next_call(&mut self) -> Option<(u64, Call)> {
        let (token, partition, call) = self.next_dead_letter_call()?;
        Some((token, Call::Routed(RoutedCall::DeadLetters(partition, call.encode()))))
    }

    fn on_answer(&mut self, now: Now, token: u64, answer: Answer, out: &mut Outcome) {
        let answer = match answer.routed() {
            RoutedAnswer::Done => Ok(Bytes::new()),
            RoutedAnswer::Data(body) => Ok(body),
            RoutedAnswer::TopicDeleted => Err(ErrorCode::UnknownTopicOrPartition),
            RoutedAnswer::Failed(error) => Err(error),
        };
        self.on_dead_letter_answer(now, token, answer, out);
    }

    fn checkpoint_bytes(&self) -> Option<usize> {
        self.allows_checkpoint().then(|| self.live_bytes())
    }

    fn checkpoint(
        &self,
        cursor: &CheckpointCursor,
        max_bytes: usize,
        records: &mut Vec<millrace_coordinator::Record>,
    ) -> Option<CheckpointCursor> {
        Self::checkpoint(self, cursor, max_bytes, records)
    }
}
