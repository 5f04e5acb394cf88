//! Runs the steps of a promotion on a copy of the metadata, so that the plan meets each of their refusals.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::Import;
use millrace_coordinator::record::FRAME_BYTES;
use millrace_host::{Brokers, Clock, ClusterAccess, RetryBudget, together};
use millrace_metadata::adoption::{AdoptionCommand, Link};
use millrace_metadata::{CONSUMER_OFFSETS, Command, CommandResult, Image, ItemError, TopicIds, apply};
use millrace_types::{BrokerId, ErrorCode, Now};

use crate::change::scope::Scope;
use crate::change::{offsets, propose};
use crate::error::{Error, Result};
use crate::host::{FenceLock, LocalCluster};
use crate::readiness::{CheckResults, Condition, queues, setup, streams};
use crate::report::Reports;
use crate::source::{Cluster, Group};
use crate::timing::Timing;

/// Adds the conditions that the topics, settings, ACLs, quotas, groups and offsets of `link` would leave unmet.
pub(super) async fn look(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    link: &Link,
    cluster: &Cluster,
    groups: &[Group],
    checks: &mut CheckResults<'_>,
) -> Result<()> {
    let copy = Rehearsal { real: here, image: RefCell::new(here.image()), ids: RefCell::new(TopicIds::new(0)) };
    propose(&copy, AdoptionCommand::Link(link.clone())).await?;
    let scope = Scope::of_link(&copy)?;
    setup::follow(source, &copy, Timing::default(), &scope, cluster, None, checks).await?;
    let topics = scope.followed(cluster);
    queues::look(source, &copy, cluster, &topics, groups, checks).await;
    streams::look(source, &copy, cluster, &topics, groups, checks).await;
    let groups: Vec<&Group> = groups.iter().filter(|group| !group.offsets.is_empty()).collect();
    if !groups.is_empty() {
        checks.fail(Condition::Offsets, oversized(&copy, &groups).await);
        checks.fail(Condition::Offsets, of_other_kinds(here, &groups).await);
    }
    Ok(())
}

/// Names the groups whose offsets do not fit into a record, or the reason why there is no topic for them.
async fn oversized(copy: &Rehearsal<'_>, groups: &[&Group]) -> Vec<Error> {
    if let CommandResult::Failed(error) =
        copy.submit(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() }).await
    {
        return vec![error.into()];
    }
    let batch =
        copy.image().topic(CONSUMER_OFFSETS).and_then(|topic| usize::try_from(topic.settings.max_message_bytes).ok());
    let record = batch.unwrap_or(usize::MAX).saturating_sub(FRAME_BYTES);
    let refusal = |group: &&Group| {
        group.offsets.iter().find_map(|((topic, index), committed)| {
            let id = &group.id;
            let most = Import::max_metadata_bytes(record, &group.id, topic);
            let text = || format!("the offset of group {id} in {topic}-{index} has over {most} bytes of metadata");
            (committed.metadata.len() > most).then(|| Error::refused(text()))
        })
    };
    groups.iter().filter(|group| !group.is_share).filter_map(refusal).collect()
}

/// Names the groups whose ids belong to groups of another kind here. An import without offsets changes nothing.
async fn of_other_kinds(here: &dyn LocalCluster, groups: &[&Group]) -> Vec<Error> {
    if here.image().topic(CONSUMER_OFFSETS).is_none() {
        return Vec::new();
    }
    let retry_budget = RetryBudget::new(here, Timing::default().retry_budget);
    let probes = groups.iter().map(|group| async move {
        let import = Import { epoch: 0, is_share: group.is_share, is_restore: false, offsets: BTreeMap::new() };
        let mut error = offsets::send(here, retry_budget, &group.id, import).await.err();
        if let Some(Error::Here(cause)) = &mut error {
            cause.message = format!("the coordinator of group {} here cannot check it: {}", group.id, cause.code);
        }
        error
    });
    together(probes).await.into_iter().flatten().collect()
}

/// This cluster, with changes that stay in memory.
struct Rehearsal<'a> {
    real: &'a dyn LocalCluster,
    image: RefCell<Arc<Image>>,
    ids: RefCell<TopicIds>,
}

impl Clock for Rehearsal<'_> {
    fn now(&self) -> Now {
        self.real.now()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        self.real.sleep(time)
    }
}

impl ClusterAccess for Rehearsal<'_> {
    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        Box::pin(async move {
            // A large source takes many commands, between which the thread has other work.
            self.sleep(Duration::ZERO).await;
            let mut image = self.image.borrow_mut();
            let planned = millrace_metadata::plan(&image, &mut self.ids.borrow_mut(), command);
            match planned.entry.map(|entry| apply(Arc::make_mut(&mut image), &entry)) {
                Some(Err(error)) => CommandResult::Failed(ItemError::new(ErrorCode::InvalidRequest, error.to_string())),
                _ => planned.result,
            }
        })
    }

    /// The coordinators have no copy, so no call may reach them.
    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        Box::pin(std::future::ready(call.without_receiver()))
    }
}

impl LocalCluster for Rehearsal<'_> {
    fn reports(&self) -> LocalBoxFuture<'_, Reports> {
        self.real.reports()
    }

    fn fence_lock(&self) -> &FenceLock {
        self.real.fence_lock()
    }

    fn is_returning(&self) -> LocalBoxFuture<'_, bool> {
        self.real.is_returning()
    }

    fn rooms(&self) -> LocalBoxFuture<'_, BTreeMap<BrokerId, u64>> {
        self.real.rooms()
    }
}
