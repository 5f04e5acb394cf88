//! Keeps the alarm about committed records that were set aside, for as long as their files exist.

use std::sync::Arc;
use std::time::Duration;

use millrace_storage::{SetAside, StorageJob};
use tokio::sync::oneshot;

use crate::metrics::{SET_ASIDE_FILES, gauge_value};
use crate::state::{ServerState, StorageState};

/// How often the files are listed. An operator ends the alarm by removing them.
const INTERVAL: Duration = Duration::from_secs(1);

/// Starts the task that publishes the files as a metric, and to the other brokers.
pub(super) fn start(shared: &Arc<ServerState>) {
    actix_rt::spawn(watch(Arc::clone(shared)));
}

async fn watch(shared: Arc<ServerState>) {
    let mut is_first = true;
    loop {
        if let Some(files) = list(&shared.storage).await {
            if std::mem::take(&mut is_first) && !files.is_empty() {
                tracing::error!(
                    files = files.len(),
                    "committed records are set aside; `millrace restore list` shows them"
                );
            }
            metrics::gauge!(SET_ASIDE_FILES).set(gauge_value(files.len()));
            let mut partitions: Vec<_> = files.iter().map(|file| file.partition).collect();
            partitions.dedup();
            shared.node.directory.observed().note_set_aside(shared.node.settings.broker_id, partitions);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn list(storage: &StorageState) -> Option<Vec<SetAside>> {
    let (disk, (done, listed)) = (Arc::clone(&storage.disk), oneshot::channel());
    storage
        .threads
        .run(StorageJob::new("list set-aside records", move || drop(done.send(SetAside::list(&*disk)))))
        .ok()?;
    listed.await.ok()?.ok()
}
