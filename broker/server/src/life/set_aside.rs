//! Keeps the alarms about committed records that were set aside and about unknown logs, for as long as their files
//! exist. Unknown logs also keep earlier releases out.

use std::sync::Arc;
use std::time::Duration;

use millrace_storage::small_files::mark_unknown_logs;
use millrace_storage::{Disk, SetAside, StorageJob, partition_dir};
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
    let mut marked = None;
    loop {
        if let Some(files) = on_disk(&shared.storage, |disk| SetAside::list(disk).ok()).await.flatten() {
            if std::mem::take(&mut is_first) && !files.is_empty() {
                tracing::error!(
                    files = files.len(),
                    "committed records are set aside; `millrace restore list DIR` shows them"
                );
            }
            metrics::gauge!(SET_ASIDE_FILES).set(gauge_value(files.len()));
            let mut partitions: Vec<_> = files.iter().map(|file| file.partition).collect();
            partitions.dedup();
            shared.node.directory.observed().note_set_aside(shared.node.settings.broker_id, partitions);
        }
        drop_removed_logs(&shared).await;
        // Before the first image, the metadata core may not have listed its unknown logs yet.
        let is_listed = shared.node.directory.image().epoch() > 0;
        let has_any = !shared.node.directory.observed().unknown_logs().is_empty();
        if is_listed && marked != Some(has_any) {
            let written = on_disk(&shared.storage, move |disk| mark_unknown_logs(disk, has_any).ok()).await;
            marked = written.flatten().map(|()| has_any);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn drop_removed_logs(shared: &ServerState) {
    let observed = shared.node.directory.observed();
    let mut logs = observed.unknown_logs();
    if logs.is_empty() {
        return;
    }
    let removed = on_disk(&shared.storage, move |disk| {
        logs.retain(|log| disk.list(&partition_dir(*log)).is_err_and(|error| error.is_not_found()));
        logs
    });
    observed.drop_unknown_logs(&removed.await.unwrap_or_default());
}

pub(super) async fn on_disk<T: Send + 'static>(
    storage: &StorageState,
    read: impl FnOnce(&dyn Disk) -> T + Send + 'static,
) -> Option<T> {
    let disk = Arc::clone(&storage.disk);
    let (done, result) = oneshot::channel();
    storage.threads.run(StorageJob::new("list kept records", move || drop(done.send(read(&*disk))))).ok()?;
    result.await.ok()
}
