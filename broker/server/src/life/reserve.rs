//! Keeps the emergency reserve at the size that the logs need.

use std::sync::Arc;
use std::time::Duration;

use millrace_storage::{Reserve, StorageJob};

use crate::state::ServerState;

/// How often the free disk space is read. Copies rely on the figure to keep the reserve of the disk.
pub(super) const SPACE_INTERVAL: Duration = Duration::from_millis(250);

/// How often the logs are counted while the disk has room. The reserve counts their growth in between.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);

/// Refills the reserve on a background thread, one job at a time. A start does not wait for it. Never returns.
pub(super) async fn keep(shared: Arc<ServerState>) {
    let Some(reserve) = shared.storage.disk.reserve() else { return };
    let mut next_count = shared.clock.instant();
    loop {
        let now = shared.clock.instant();
        let counts = reserve.is_disk_full() || next_count <= now;
        if counts || reserve.needs_refill() {
            next_count = if counts { now.after(COUNT_INTERVAL) } else { next_count };
            let disk = Arc::clone(&shared.storage.disk);
            let directory = Arc::clone(&shared.node.directory);
            let (done, ended) = tokio::sync::oneshot::channel::<()>();
            let job = StorageJob::background("refill the reserve", move || {
                let stored = counts.then(|| directory.log_sizes().values().sum());
                disk.reserve().into_iter().for_each(|reserve| refill(reserve, stored));
                drop(done);
            });
            // A job that the queue refuses is dropped, and the next one takes its place.
            let _refused = shared.storage.threads.run(job);
            let _dropped = ended.await;
        }
        tokio::time::sleep(SPACE_INTERVAL).await;
    }
}

fn refill(reserve: &Reserve, stored: Option<u64>) {
    stored.into_iter().for_each(|stored| reserve.recount(stored));
    let was_missing = reserve.missing_bytes() > 0;
    match reserve.refill() {
        Err(error) if !was_missing => tracing::warn!(%error, "the emergency reserve cannot be filled"),
        Ok(()) if was_missing => tracing::info!("the emergency reserve is filled again"),
        _ => {}
    }
}
