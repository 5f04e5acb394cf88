//! Periodic background tasks. They read the free disk space, rebalance file descriptors, maintain the metrics, report
//! omitted log lines, and check that a majority of the brokers is reachable.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusHandle;
use millrace_storage::StorageJob;

use super::majority;
use crate::metrics::{SHARE_SESSIONS, figure};
use crate::repeated_log;
use crate::server_state::ServerState;

/// How often the free disk space is read.
const SPACE_INTERVAL: Duration = Duration::from_secs(10);

/// How often samples of histograms are sorted into their buckets. Until then each sample uses 16 bytes.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the periodic background tasks.
pub(crate) fn start(shared: &Arc<ServerState>, recorder: PrometheusHandle) {
    majority::start(shared);
    let room = Arc::clone(shared);
    actix_rt::spawn(async move {
        loop {
            read_disk_space(&room);
            room.share_descriptors();
            tokio::time::sleep(SPACE_INTERVAL).await;
        }
    });
    let sums = Arc::clone(shared);
    actix_rt::spawn(async move {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            recorder.run_upkeep();
            sums.replication.summarise(sums.clock.instant());
            sums.node.sweep_responses();
            sums.node.quotas.sweep(sums.clock.instant());
            metrics::gauge!(SHARE_SESSIONS).set(figure(sums.node.share_sessions.load(Relaxed)));
            repeated_log::write_counts();
        }
    });
}

fn read_disk_space(shared: &Arc<ServerState>) {
    let (disk, settings) = (Arc::clone(&shared.disk), Arc::clone(&shared.node.settings));
    let job = StorageJob::new("disk space", move || match disk.space() {
        Ok(space) => settings.space.refresh(space.total, space.free),
        Err(error) => tracing::warn!(%error, "the free disk space cannot be read"),
    });
    if let Err(error) = shared.storage.run(job) {
        tracing::debug!(%error, "cannot queue the free disk space check; it runs again later");
    }
}
