//! Removes the imports that the source no longer has (rule E10).
//!
//! The sweep follows each read of the source's offsets that had no error. In its steps, "epoch" means our metadata
//! epoch:
//!
//! - Our coordinators list their imported offsets. Those that the executor has not found at the source are candidates
//!   for removal. Reason: A new executor needs no state from the previous one.
//! - The request for that list names the epoch of the executor's read. From then on, the coordinator adds no offset
//!   from an import with an earlier epoch. Reason: A delayed import would bring a removed offset back.
//! - The readiness check of a promotion (E13) also stores in the metadata the lowest epoch whose imports may add
//!   offsets. Each coordinator commits that epoch to its own log before it lists. Reason: A coordinator that has just
//!   started or moved does not know the epoch of an earlier list. After a move, its broker's metadata may be too old to
//!   have the stored epoch.
//! - Topics with a stopped or leaderless partition are left out. Reason: We may have the only copy of their offsets.
//! - The executor asks the source's coordinator for each candidate partition by name. Reason: A request for all offsets
//!   silently omits those of an unreachable broker, and those that the link's user may not see.
//! - The executor then checks that the topics still exist in the metadata of that coordinator's broker. Reason: The
//!   offsets may be missing only because their topic was deleted.
//! - Only imports of an earlier epoch are removed, and only in mirrors. If an import has the present epoch, the sweep
//!   raises the epoch, so that the next sweep can remove it. Reason: A delayed removal must spare consumers' commits
//!   and newer imports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_cluster::calls::RoutedCall;
use millrace_coordinator::{HeldImports, Import};
use millrace_host::{Brokers, Failure, RetryBudget, routed, together};
use millrace_metadata::{CONSUMER_OFFSETS, Image, ItemError, Topic};
use millrace_types::{ErrorCode, TopicId, TopicPartition};

use super::offsets::send;
use super::propose::raise_epoch;
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::source::{self, Group};
use crate::timing::Timing;

/// Removes the imports in `mirrors` that `groups` lack. These come from a read without errors, and `image` is our
/// metadata from before it.
pub(crate) async fn sweep(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    image: &Image,
    mirrors: &[Arc<Topic>],
    groups: &[Group],
) -> Vec<Error> {
    let topics = mirrors.iter().map(|topic| (topic.id, &**topic)).collect();
    let sweep = Sweep { source, here, timing, epoch: image.epoch(), topics };
    let mut errors = Vec::new();
    let mut missing = sweep.missing(groups, &mut errors).await;
    if missing.is_empty() {
        return errors;
    }
    sweep.spare_stopped(&mut missing, &mut errors).await;
    let retry_budget = RetryBudget::new(here, timing.retry_budget);
    let results = together(missing.iter().map(|held| sweep.remove(held, retry_budget))).await;
    if results.contains(&Ok(true)) && here.image().epoch() == sweep.epoch {
        errors.extend(raise_epoch(here, mirrors, None).await.err());
    }
    errors.extend(results.into_iter().filter_map(Result::err));
    errors
}

struct Sweep<'a> {
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    timing: Timing,
    epoch: u64,
    topics: BTreeMap<TopicId, &'a Topic>,
}

impl Sweep<'_> {
    /// The imports that `groups` lack.
    async fn missing(&self, groups: &[Group], errors: &mut Vec<Error>) -> Vec<HeldImports> {
        let read: BTreeMap<_, _> = groups.iter().map(|one| ((one.id.as_str(), one.is_share), &one.offsets)).collect();
        let lacking = |mut held: HeldImports| {
            let theirs = read.get(&(&*held.group, held.is_share));
            let has = |key| theirs.is_some_and(|offsets| offsets.contains_key(&key));
            held.epochs.retain(|at, _| self.key(*at).is_some_and(|key| !has(key)));
            (!held.epochs.is_empty()).then_some(held)
        };
        let count = self.here.image().topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partition_count());
        let retry_budget = RetryBudget::new(self.here, self.timing.retry_budget);
        let lists = together((0..count).map(|coordinator| self.list(coordinator, retry_budget))).await;
        let lists = lists.into_iter().filter_map(|list| list.map_err(|error| errors.push(error)).ok());
        lists.flatten().filter_map(lacking).collect()
    }

    async fn list(&self, coordinator: i32, retry_budget: RetryBudget<'_>) -> Result<Vec<HeldImports>> {
        let call = RoutedCall::ListImports { coordinator, epoch: self.epoch };
        let held =
            routed(&|call| self.here.call(call), retry_budget, call, &[], |body| HeldImports::decode(&body).ok()).await;
        let unlisted = |code| unfinished(code, &format!("a coordinator here does not list its imports: {code}"));
        held.map_err(Failure::into_cause).map_err(unlisted)
    }

    /// Leaves out the topics in which a partition has stopped, or may have. Ours may be their only offsets.
    async fn spare_stopped(&self, missing: &mut Vec<HeldImports>, errors: &mut Vec<Error>) {
        let reports = self.here.reports().await;
        let mut running: BTreeSet<TopicId> =
            missing.iter().flat_map(|held| held.epochs.keys().map(|at| at.topic)).collect();
        running.retain(|id| {
            let Some(topic) = self.topics.get(id) else { return false };
            (0..topic.partition_count()).all(|index| {
                let report = reports.get(&TopicPartition::new(*id, index));
                if report.is_none() {
                    let cause = format!("{}-{index} has no leader here", topic.name);
                    errors.push(unfinished(ErrorCode::LeaderNotAvailable, &cause));
                }
                report.is_some_and(|report| report.stop.is_none())
            })
        });
        missing.retain_mut(|held| {
            held.epochs.retain(|at, _| running.contains(&at.topic));
            !held.epochs.is_empty()
        });
    }

    /// Removes the imports whose absence the source confirms. Returns whether one of them needs a later epoch.
    async fn remove(&self, held: &HeldImports, retry_budget: RetryBudget<'_>) -> Result<bool> {
        if retry_budget.is_over() {
            return Err(unfinished(ErrorCode::RequestTimedOut, "they are too many for one round"));
        }
        let topics: BTreeMap<_, _> = held.epochs.keys().filter_map(|at| self.topics.get_key_value(&at.topic)).collect();
        let topics: Vec<&Topic> = topics.into_values().copied().collect();
        let theirs = source::confirmed_offsets(self.source, &held.group, held.is_share, &topics).await?;
        let mut gone = held.epochs.clone();
        gone.retain(|at, _| self.key(*at).is_some_and(|key| !theirs.contains_key(&key)));
        if gone.values().any(|epoch| *epoch < self.epoch) {
            let offsets = gone.keys().map(|at| (*at, (-1, Arc::default()))).collect();
            let removal = Import { epoch: self.epoch, is_share: held.is_share, is_restore: false, offsets };
            send(self.here, retry_budget, &held.group, removal).await?;
        }
        Ok(gone.values().any(|epoch| *epoch == self.epoch))
    }

    /// The source's name for a partition, if it is swept.
    fn key(&self, at: TopicPartition) -> Option<(String, i32)> {
        Some((self.topics.get(&at.topic)?.name.to_string(), at.partition))
    }
}

fn unfinished(code: ErrorCode, cause: &str) -> Error {
    ItemError::new(code, format!("offsets that the source has deleted may remain: {cause}")).into()
}
