//! Periodic background tasks. They read the free disk space, rebalance file descriptors, release idle mappings,
//! maintain the metrics, report omitted log lines, and check that a majority of the brokers is reachable.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusHandle;
use millrace_replica::DiskSpace;
use millrace_storage::{DataDir, Disk, Reserve, StorageJob};

use super::majority;
use super::reserve::SPACE_INTERVAL;
use super::tier_watch::TierWatch;
use crate::metrics::{SHARE_SESSIONS, gauge_value};
use crate::repeated_log;
use crate::state::ServerState;

/// How often the file descriptors are divided anew.
const DESCRIPTORS_INTERVAL: Duration = Duration::from_secs(10);

/// How often samples of histograms are sorted into their buckets. Until then each sample uses 16 bytes.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);

/// A mapping is released when no read has used it for this long, or at most twice as long. The scrub leaves what
/// it reads in that time mapped.
const MAPPINGS_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the periodic background tasks.
pub(crate) fn start(shared: &Arc<ServerState>, recorder: PrometheusHandle) {
    majority::start(shared);
    actix_rt::spawn(super::listener_probes::run(Arc::clone(shared)));
    actix_rt::spawn(super::lost_logs::run(Arc::clone(shared)));
    actix_rt::spawn(super::referral::run(Arc::clone(shared)));
    actix_rt::spawn(watch_disk_space(Arc::clone(shared)));
    actix_rt::spawn(super::reserve::keep(Arc::clone(shared)));
    actix_rt::spawn(super::disk_usage::run(Arc::clone(shared)));
    actix_rt::spawn(release_mappings(Arc::clone(shared)));
    let room = Arc::clone(shared);
    actix_rt::spawn(async move {
        loop {
            room.share_descriptors();
            tokio::time::sleep(DESCRIPTORS_INTERVAL).await;
        }
    });
    let sums = Arc::clone(shared);
    actix_rt::spawn(async move {
        let mut tiers = TierWatch::default();
        loop {
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
            recorder.run_upkeep();
            sums.read_pools();
            sums.sample_flushes();
            sums.replication.summarise(sums.clock.instant());
            sums.replication.recoveries.settle(&sums.node.directory.image(), sums.clock.instant());
            sums.node.sweep_responses();
            sums.node.remote.sweep(sums.clock.instant());
            sums.node.quotas.sweep(sums.clock.instant());
            metrics::gauge!(SHARE_SESSIONS).set(gauge_value(sums.node.share_sessions.load(Relaxed)));
            tiers.check(&sums.node, sums.clock.instant());
            repeated_log::write_counts();
        }
    });
}

async fn release_mappings(shared: Arc<ServerState>) {
    loop {
        tokio::time::sleep(MAPPINGS_INTERVAL).await;
        let job = StorageJob::background("release idle mappings", millrace_storage::release_idle_mappings);
        if let Err(error) = shared.storage.threads.run(job) {
            tracing::debug!(%error, "cannot queue the release of idle mappings; it runs again later");
        }
    }
}

/// Reads the free space and probes the filesystem on a storage thread. One job runs at a time, so that a hanging disk
/// does not fill the queue.
async fn watch_disk_space(shared: Arc<ServerState>) {
    loop {
        let disk = Arc::clone(&shared.storage.disk);
        let node = Arc::clone(&shared.node);
        let now = shared.clock.instant();
        let (done, probed) = tokio::sync::oneshot::channel();
        let job = StorageJob::new("disk space", move || {
            read_disk_space(&*disk, node.directory.space());
            node.logs.refresh(&node.directory, now);
            if node.logs.outlook().is_some_and(|outlook| outlook.awaits_retention) {
                disk.reserve().into_iter().for_each(Reserve::note_full);
            }
            drop(done.send(DataDir::probe(&*disk)));
        });
        match shared.storage.threads.run(job) {
            Ok(()) => probed.await.into_iter().for_each(|probe| shared.life.set_disk_failure(probe.err())),
            Err(error) => tracing::debug!(%error, "cannot queue the free disk space check; it runs again later"),
        }
        tokio::time::sleep(SPACE_INTERVAL).await;
    }
}

/// Publishes the free space of `disk`. It blocks on the disk.
pub(super) fn read_disk_space(disk: &dyn Disk, published: &DiskSpace) {
    if let Some(reserve) = disk.reserve() {
        reserve.watch();
        if published.is_used_up() {
            reserve.note_full();
        }
        published.set_emergency_missing(reserve.missing_bytes());
    }
    match disk.space() {
        Ok(space) => published.refresh(space.total, space.free),
        Err(error) => tracing::warn!(%error, "the free disk space cannot be read"),
    }
}
