//! Decides when a broker takes a restore point: on the schedule while it is the executor, and for a command.
//!
//! The first point comes when the cluster begins to use the store, and each further one an interval after the last. A
//! point comes early when a topic to back up was created, deleted or restored, has got more partitions, or has begun to
//! be backed up. New records alone cause no early point, but a restart of the executor can.

use std::time::Duration;

use millrace_host::Host;
use millrace_metadata::config::{CLEANUP_POLICY, REMOTE_BACKUP_ALL_ENABLE, REMOTE_STORAGE_ENABLE, derived};
use millrace_metadata::membership::Feature;
use millrace_metadata::tiering::StoreReport;
use millrace_metadata::{
    Command, ConfigOperation, ConfigOperationKind, ConfigResource, Image, ResourceChange, SCHEMAS, SetConfigs, Topic,
};
use millrace_mutation::mutation;
use millrace_types::{ErrorCode, FolderId, Instant, Timestamp, TopicId, TopicPartition};

use super::full_disk::{is_store_full, is_store_local, make_room};
use super::publish::PointWriter;
use crate::error::{Error, Result};
use crate::host::HostExt;
use crate::writer::{POLL_INTERVAL, RETRY_DELAY, WARNING_INTERVAL, interval};

/// A point uploads from every busy partition. So after a new topic, a large cluster waits this much longer for each.
const PER_PARTITION: Duration = Duration::from_millis(100);

/// The topics that belong into a point, each with its folder and its number of partitions.
type Scope = Vec<(TopicId, FolderId, i32)>;

fn scope(image: &Image) -> Scope {
    let topics = image.topics().filter(|topic| topic.tiering.folder.is_some() || lacks_folder(topic));
    topics
        .map(|one| (one.id, one.tiering.folder.as_ref().map_or(0, |folder| folder.id), one.partition_count()))
        .collect()
}

/// Whether `topic` has keys, locks or schemas, and nobody has decided about its tiering.
#[mutation(LeaveOutNumbers => false)]
pub(super) fn lacks_folder(topic: &Topic) -> bool {
    let is_meant = &*topic.name == SCHEMAS || topic.settings.conditional_bytes.is_some_and(|bytes| bytes > 0);
    is_meant
        && topic.tiering.folder.is_none()
        && topic.settings.compact
        && !topic.is_mirror()
        && !topic.overrides.contains_key(REMOTE_STORAGE_ENABLE.name)
}

/// Tiers the stores and the schemas. They are compacted, so their records stay on the disks.
pub(super) async fn add_folders(host: &dyn Host) -> Result<()> {
    let image = host.directory().image();
    let change = |topic: &Topic| {
        let policy = if topic.settings.delete { "compact,delete" } else { "compact" };
        let policy = (!topic.overrides.contains_key(CLEANUP_POLICY.name)).then_some((CLEANUP_POLICY.name, policy));
        let values = policy.into_iter().chain([(REMOTE_STORAGE_ENABLE.name, "true")]);
        let keys = values.clone().map(|(key, _)| key).collect::<Vec<_>>().join(",");
        let mark = image.membership().supports(Feature::DerivedSettings).then_some((derived::ENTRY, keys));
        let values = values.map(|(key, value)| (key, value.to_owned())).chain(mark);
        let values = values.map(|(key, value)| (key.to_owned(), ConfigOperationKind::Set, Some(value)));
        let resource = ConfigResource::Topic(topic.name.to_string());
        ResourceChange { resource, operation: ConfigOperation::Incremental(values.collect()) }
    };
    let resources: Vec<_> = image
        .topics()
        .filter(|topic| lacks_folder(topic) && !image.tiering().backs_up_all)
        .map(|topic| change(topic))
        .collect();
    if resources.is_empty() {
        return Ok(());
    }
    host.commit(Command::SetConfigs(SetConfigs { resources, validate_only: false })).await
}

/// Returns `false` if the cluster refuses [`add_folders`].
async fn try_add_folders(host: &dyn Host) -> Result<bool> {
    match add_folders(host).await {
        Err(Error::Metadata(refusal))
            if matches!(refusal.code, ErrorCode::InvalidConfig | ErrorCode::PolicyViolation) =>
        {
            let cause = refusal.message;
            tracing::warn!(%cause, "a store of keys or the schemas cannot be tiered, so restore points lack them");
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

/// Enters `remote.backup.all.enable` into the metadata, and gives the existing topics their folders (rule B27).
pub(super) async fn follow_setting(host: &dyn Host) -> Result<()> {
    let image = host.directory().image();
    let tiering = image.tiering();
    let is_on = image.layers().get(REMOTE_BACKUP_ALL_ENABLE);
    let has_due_folders = || image.unsorted_topics().any(|topic| tiering.is_folder_due(topic));
    // Until a restored partition has a leader, only its folder has its records.
    let is_seeded = |topic: &Topic| {
        (0..topic.partition_count()).all(|at| host.directory().leader(&TopicPartition::new(topic.id, at)).is_some())
    };
    let is_due = is_on != tiering.backs_up_all
        || (tiering.is_used() && (has_stranded(&image) || has_due_folders()) && image.stranded_topics().all(is_seeded));
    if is_due && host.is_executor() && image.membership().supports(Feature::Undo) {
        host.commit(Command::ReportStore(StoreReport::BackUpAll(is_on))).await?;
    }
    Ok(())
}

fn has_stranded(image: &Image) -> bool {
    image.stranded_topics().next().is_some()
}

/// Whether the cluster goes on using its store. A restored topic in a single broker's own store does not count, since
/// it gives its folder up when another broker joins.
fn has_lasting_folder(image: &Image) -> bool {
    let is_restored = |topic: &Topic| topic.tiering.folder.as_ref().is_some_and(|folder| folder.is_restored);
    image.tiering().backs_up_all
        || image.unsorted_topics().any(|topic| topic.is_tiered())
        || (!is_store_local(image) && image.unsorted_topics().any(|topic| is_restored(topic)))
}

/// Does the work between two points. `followed` is the last metadata epoch that has needed none.
async fn tend(host: &dyn Host, taker: &mut PointWriter, followed: &mut Option<u64>) {
    let image = host.directory().image();
    let health = host.directory().store();
    if *followed != Some(image.epoch()) && host.is_executor() && follow_setting(host).await.is_ok() {
        *followed = Some(image.epoch()).filter(|_| !has_stranded(&image));
        if !image.membership().supports(Feature::RestorePoints) {
            health.release_purges(image.tiering().purges.keys().cloned().collect());
        }
    }
    if is_store_full(host)
        && let Err(cause) = make_room(host, &mut taker.catalog).await
    {
        health.note_points(|status| status.problem = Some(cause.to_string()));
    }
    if let Some((topic, None)) = health.points().orders.erase {
        let end = taker.catalog.erase(host, &topic).await.map_err(|error| error.to_string());
        health.note_points(|status| {
            status.orders.erase = Some((topic, Some(end)));
            status.orders.erased_at = host.now().instant;
        });
    }
}

/// The executor's plan.
struct Schedule {
    /// The time of the next point.
    due: Instant,
    /// The time of the next point if it would have other topics than `scope`, and the last metadata that has these.
    early: Instant,
    scope: Option<(Scope, u64)>,
}

impl Schedule {
    fn is_due(&mut self, now: Instant, image: &Image) -> bool {
        let has_changed = |(known, epoch): &mut (Scope, u64)| {
            let has_changed = *epoch != image.epoch() && *known != scope(image);
            *epoch = if has_changed { *epoch } else { image.epoch() };
            has_changed
        };
        self.due <= now || (self.early <= now && self.scope.as_mut().is_none_or(has_changed))
    }
}

pub(crate) async fn run(host: &dyn Host) {
    let directory = host.directory();
    let mut taker = PointWriter::default();
    let health = directory.store();
    let interval = interval(&directory.image());
    let mut schedule = None::<Schedule>;
    let mut retry_at = Instant::ZERO;
    let mut quiet_until = Instant::ZERO;
    let is_scheduled = || {
        let image = directory.image();
        image.uses_store_here() && image.membership().supports(Feature::RestorePoints) && host.is_executor()
    };
    let mut followed = None;
    loop {
        host.sleep(POLL_INTERVAL.min(interval)).await;
        tend(host, &mut taker, &mut followed).await;
        let now = host.now();
        let is_scheduled_now = is_scheduled();
        schedule = schedule.filter(|_| is_scheduled_now);
        health.note_points(|status| status.follow_schedule(is_scheduled_now, now.instant));
        let is_wanted = health.points().wanted.is_some();
        let is_due =
            is_scheduled_now && schedule.as_mut().is_none_or(|own| own.is_due(now.instant, &directory.image()));
        if !is_wanted && (!is_due || now.instant < retry_at) {
            continue;
        }
        let attempt = async {
            health.doubt().map_or(Ok(()), |doubt| Err(Error::Interrupted(doubt)))?;
            if schedule.is_none() && !is_wanted {
                // The schedule follows the store, so no restart delays a point.
                let age = |at: Timestamp| Duration::from_millis(u64::try_from(now.wall - at).unwrap_or(0));
                if let Some(age) = taker.refresh(host).await?.map(age) {
                    return Ok((age, None));
                }
            }
            // Tiering the stores and the schemas would keep the store in use for ever after backups are switched off.
            let is_refused = !(is_wanted || has_lasting_folder(&directory.image())) || !try_add_folders(host).await?;
            let goes_on = || {
                (is_scheduled() || health.points().wanted.is_some())
                    && !matches!(health.points().orders.erase, Some((_, None)))
                    && !is_store_full(host)
            };
            let image = taker.take(host, is_refused, &goes_on).await?;
            Ok::<_, Error>((Duration::ZERO, Some((scope(&image), image.epoch()))))
        };
        match attempt.await {
            Ok((age, scope)) => {
                let partitions =
                    scope.iter().flat_map(|(scope, _)| scope).map(|(.., count)| count.unsigned_abs()).sum();
                let early = now.instant.after(RETRY_DELAY.max(PER_PARTITION * partitions));
                schedule = Some(Schedule { due: now.instant.after(interval.saturating_sub(age)), early, scope });
                health.note_points(|status| status.found(now.instant, age));
            }
            Err(cause) => {
                retry_at = host.now().instant.after(RETRY_DELAY.min(interval) / 4);
                health.note_points(|status| status.problem = Some(cause.to_string()));
                if !taker.has_listed {
                    health.note_points(|status| status.miss(now.instant, RETRY_DELAY, interval));
                }
                if health.points().overdue(now.instant, interval).is_some() && quiet_until <= now.instant {
                    quiet_until = now.instant.after(WARNING_INTERVAL);
                    tracing::warn!(%cause, "the newest restore point is out of date; retrying");
                }
            }
        }
    }
}
