//! Puts a backup into the store whenever its content has changed, and deletes the old ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{ListGroupsRequest, OffsetFetchRequest};
use millrace_cluster::keys::KeyRing;
use millrace_metadata::security::UserCredential;
use millrace_metadata::tiering::cluster_folder;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_node::host::is_executor;
use millrace_tier::{Request, Response};
use millrace_types::{BrokerId, Instant};

use super::format::{Backup, SavedGroup, backups_of};
use super::store;
use crate::caller::Caller;
use crate::error::ServiceError;
use crate::host::Pool;
use crate::lag::coordinators;

/// The number of backups that stay in the store.
const KEPT: usize = 3;

/// The time between two looks at the metadata.
const POLL: Duration = Duration::from_secs(1);

/// The pause before the next backup after a failure, or if the metadata has changed. No restore finds a new topic
/// before that backup.
const SOON: Duration = Duration::from_secs(10);

/// The least time between two warnings.
const QUIET: Duration = Duration::from_mins(1);

/// The most groups in one request.
const GROUPS_AT_ONCE: usize = 50;

type Groups = BTreeMap<String, SavedGroup>;

/// The name of the backup that this broker has put last, and the values from which it was made.
type Written = (String, (Backup, Vec<UserCredential>, Option<Arc<KeyRing>>));

/// Takes the backups while this broker is the executor.
pub(crate) async fn run(broker: Caller) {
    let directory = &broker.node.directory;
    let interval = directory.image().local().config.number("remote.backup.interval.ms");
    let interval = Duration::from_millis(interval.unsigned_abs());
    let (mut written, mut saved_epoch, mut tried, mut quiet_until) = (None, None, None::<Instant>, Instant::ZERO);
    let mut failing_since = None;
    loop {
        broker.host.sleep(POLL.min(interval)).await;
        let (image, now) = (directory.image(), broker.host.instant());
        let pause = if saved_epoch == Some(image.epoch()) { interval } else { SOON.min(interval) };
        let is_due = image.tiering().is_used() && tried.is_none_or(|at| now.since(at) >= pause);
        if is_due && directory.store().is_verified() && is_executor(directory) {
            let result = back_up(&broker, &image, &mut written).await;
            (tried, saved_epoch) = (Some(now), result.is_ok().then(|| image.epoch()));
            // A coordinator that moves fails a single backup, which is no reason for an alarm.
            failing_since = failing_since.or(Some(now)).filter(|_| result.is_err());
            let lasting = result.as_ref().err().filter(|_| failing_since.is_some_and(|at| now.since(at) >= QUIET));
            directory.store().set_backup_failure(lasting.map(|error| error.message().to_owned()));
            if let Some(error) = result.err().filter(|_| quiet_until <= now) {
                quiet_until = now.after(QUIET);
                tracing::warn!(
                    cause = error.message(),
                    "the backup of the metadata and the group offsets is out of date; retrying"
                );
            }
        } else if is_due && failing_since.take().is_some() {
            directory.store().set_backup_failure(None);
        }
    }
}

async fn back_up(broker: &Caller, image: &Image, written: &mut Option<Written>) -> Result<(), ServiceError> {
    let folder = backups_of(&cluster_folder(image.cluster_id()));
    // A new cluster that was given the same id must not delete the backups of the lost one.
    let owner = format!("-{:016x}.json", image.tiering().store_id.unwrap_or(0));
    let mut paths = match store::call(broker, Request::List { folder: folder.clone(), after: None }).await? {
        Some(Response::Page { objects, .. }) => objects.into_iter().map(|object| object.path).collect(),
        _ => Vec::new(),
    };
    paths.retain(|path| path.ends_with(&owner));
    let (mut groups, gathered) = gather(broker).await;
    // The groups of a coordinator that does not answer keep their previous offsets.
    if let Some(newest) = paths.last().filter(|_| gathered.is_err()) {
        groups = store::read(broker, newest).await?.unwrap_or_default().groups.into_iter().chain(groups).collect();
    }
    let values = (Backup::of(image, groups), image.security().credentials().cloned().collect(), broker.host.keys());
    if written.as_ref().is_none_or(|(path, earlier)| paths.last() != Some(path) || *earlier != values) {
        let (taken_at, nonce) = (broker.host.now().wall, broker.host.random());
        let encode = move || {
            let mut backup = Backup { taken_at, ..values.0.clone() };
            values.2.iter().try_for_each(|keys| backup.seal(&values.1, keys, nonce))?;
            backup.encode().map(|bytes| (bytes, values))
        };
        let encoded = broker.host.work(Pool::Blocking, encode).await?;
        let (bytes, values) = encoded.map_err(|error| ServiceError::internal(error.to_string()))?;
        // The epoch comes first, so that a broker with stale metadata never has the newest backup.
        let path = format!("{folder}{:012}-{taken_at:014}{owner}", image.epoch());
        store::call(broker, Request::Put(path.clone(), vec![bytes.into()])).await?;
        paths.insert(paths.partition_point(|other| *other < path), path.clone());
        *written = Some((path, values));
    }
    for path in paths.into_iter().rev().skip(KEPT) {
        store::call(broker, Request::Delete(path)).await?;
    }
    gathered
}

/// Returns the groups of all coordinators, and the reason if some may be missing.
async fn gather(broker: &Caller) -> (Groups, Result<(), ServiceError>) {
    let (mut groups, mut result) = (Groups::new(), Ok(()));
    let leaders = coordinators::of_topic(broker, CONSUMER_OFFSETS);
    for coordinator in leaders.keys().flatten() {
        result = result.and(gather_from(broker, *coordinator, &mut groups).await);
    }
    if leaders.contains_key(&None) || leaders != coordinators::of_topic(broker, CONSUMER_OFFSETS) {
        result = Err(ServiceError::internal("a coordinator of groups is missing or has just moved".to_owned()));
    }
    (groups, result)
}

async fn gather_from(broker: &Caller, coordinator: BrokerId, groups: &mut Groups) -> Result<(), ServiceError> {
    let listed = broker.ask(coordinator, &ListGroupsRequest::default(), 5).await?;
    let mut result = ServiceError::check(listed.error_code, None);
    for listed in listed.groups.chunks(GROUPS_AT_ONCE) {
        let all_topics = OffsetFetchRequestGroup::default().with_topics(None);
        let wanted = listed.iter().map(|group| all_topics.clone().with_group_id(group.group_id.clone())).collect();
        let fetched = broker.ask(coordinator, &OffsetFetchRequest::default().with_groups(wanted), 8).await?;
        for (group, fetched) in listed.iter().zip(fetched.groups) {
            result = ServiceError::check(fetched.error_code, None).and(result);
            let mut saved = SavedGroup { is_share: group.protocol_type.as_str() == "share", offsets: Vec::new() };
            for topic in &fetched.topics {
                saved.offsets.extend(topic.partitions.iter().filter(|one| one.committed_offset >= 0).map(|one| {
                    let text = one.metadata.as_deref().unwrap_or_default().to_owned();
                    (topic.name.to_string(), one.partition_index, one.committed_offset, text)
                }));
            }
            groups.extend((!saved.offsets.is_empty()).then(|| (group.group_id.to_string(), saved)));
        }
    }
    result
}
