//! Keeps a broker that has just started from being ready before it adds its redundancy to the cluster, and warns about
//! internal topics with too few replicas (membership J15, J16).
//!
//! An orchestrator stops the next broker when this one is ready. The check ends for good once it has passed, so the
//! failure of another broker never takes this one out of service.

use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::Directory;
use millrace_metadata::membership::Feature;
use millrace_metadata::moves::moving;
use millrace_metadata::{ShortTopic, acceptor_count, short_topics};
use millrace_replica::PartitionView;
use millrace_types::{BrokerId, Instant, Offset};

use super::reminder::WarningTimer;
use crate::state::ServerState;

/// How often a starting broker checks its redundancy.
const INTERVAL: Duration = Duration::from_millis(100);

/// A check looks at every replica, so each adds this much to the interval.
const INTERVAL_PER_REPLICA: Duration = Duration::from_micros(20);

/// How often the internal topics are checked.
const TOPICS_INTERVAL: Duration = Duration::from_secs(1);

/// How long a starting broker waits without any progress. It is then ready nevertheless, since the remedy may be the
/// start of another broker that waits for this one.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Redundancy that the cluster is about to gain.
#[derive(Debug, PartialEq, Eq)]
struct PendingRedundancy {
    reason: String,
    /// A figure that changes while the cluster gets closer.
    progress: u64,
}

/// Makes the first check, and starts the task that goes on. Call it before the broker counts as ready.
pub(super) fn start(shared: &Arc<ServerState>) {
    if shared.peers.queues.is_none() {
        return;
    }
    let mut last = None;
    let mut waits = check(shared, &mut last);
    let shared = Arc::clone(shared);
    actix_rt::spawn(async move {
        while waits {
            let replicas = u32::try_from(shared.node.directory.len()).unwrap_or(u32::MAX);
            tokio::time::sleep(INTERVAL + INTERVAL_PER_REPLICA * replicas).await;
            waits = check(&shared, &mut last);
        }
        warn_of_short_topics(&shared).await;
    });
}

/// Publishes the redundancy that the broker waits for. `last` is that of the previous check, with the time since which
/// it has not changed. Returns whether to check again.
fn check(shared: &ServerState, last: &mut Option<(PendingRedundancy, Instant)>) -> bool {
    let now = shared.clock.instant();
    // Without a majority the broker is not ready anyway, and cannot know how far its replicas are behind.
    if shared.without_majority().is_some() {
        *last = None;
        return true;
    }
    *last = awaited(&shared.node.directory, shared.node.settings.broker_id).map(|awaited| {
        let since = last.take().filter(|(before, _)| *before == awaited).map_or(now, |(_, since)| since);
        (awaited, since)
    });
    if let Some((PendingRedundancy { reason, .. }, _)) = last.take_if(|(_, since)| since.after(TIMEOUT) <= now) {
        tracing::warn!(reason, "the broker counts as ready although the cluster has gained no redundancy for 30 s");
    }
    shared.life.set_awaited(last.as_ref().map(|(awaited, _)| awaited.reason.clone()));
    last.is_some()
}

/// Returns the redundancy that the cluster can gain with the brokers that are reachable now.
fn awaited(directory: &Directory, me: BrokerId) -> Option<PendingRedundancy> {
    let image = directory.image();
    let reachable = |ids: &mut dyn Iterator<Item = BrokerId>| ids.filter(|id| directory.is_reachable(*id)).count();
    let staying = || image.staying_brokers().map(|broker| broker.id);
    let acceptors = acceptor_count(staying().count());
    let can_grow = image.membership().supports(Feature::DynamicMembership) && reachable(&mut staying()) >= acceptors;
    if image.acceptors().len() == 1 && acceptors > 1 && can_grow {
        return Some(PendingRedundancy {
            reason: format!("the metadata log has 1 of {acceptors} acceptors"),
            progress: 0,
        });
    }
    let mut behind = directory.partitions_where(|_| true);
    behind.retain(|view| catches_up(directory, view, me));
    let copies = directory.space().copies().into_iter().filter_map(|partition| directory.partition(&partition));
    let ends = behind.iter().cloned().chain(copies).map(|view| view.log.log_end().cast_unsigned());
    let progress = ends.fold(moving(&image).count() as u64, u64::wrapping_add);
    let holders = reachable(&mut image.data_brokers().map(|broker| broker.id));
    let raised = short_topics(&image).into_iter().find(|short| short.is_raised() && holders >= short.aim);
    let reason = match raised {
        Some(ShortTopic { name, replicas, aim, .. }) => format!("the topic {name} has {replicas} of {aim} replicas"),
        None if behind.is_empty() => return None,
        None => format!("{} replicas of this broker are catching up with their leaders", behind.len()),
    };
    Some(PendingRedundancy { reason, progress })
}

/// Whether the partition counts on this replica, and the replica is out of sync for no other cause than its absence.
fn catches_up(directory: &Directory, view: &PartitionView, me: BrokerId) -> bool {
    let image = directory.image();
    let partition = view.partition;
    let known = image.topic_by_id(partition.topic).and_then(|topic| topic.assignment(partition.partition));
    let stays = known.is_some_and(|known| known.replicas.contains(&me) && known.target_replicas().contains(&me));
    let is_able = !view.is_full() && !view.waits_for_space() && view.readable_end() == Offset::MAX;
    stays && is_able && directory.leader(&partition).is_some_and(|leader| !leader.in_sync.contains(&me))
}

async fn warn_of_short_topics(shared: &ServerState) {
    let mut reminder = None;
    loop {
        tokio::time::sleep(TOPICS_INTERVAL).await;
        let now = shared.clock.instant();
        let short = short_topics(&shared.node.directory.image());
        if short.is_empty() {
            reminder = None;
        } else if reminder.get_or_insert_with(|| WarningTimer::new(now)).is_due(now) {
            short.iter().for_each(|cause| tracing::warn!(%cause, "an internal topic has too few replicas"));
        }
    }
}
