//! The object `<cluster id>/alive`, whose changes show that a cluster still uses its folders (rule B21).

use std::time::Duration;

use millrace_host::Host;
use millrace_metadata::tiering::cluster_folder;
use millrace_tier::Request;
use millrace_tier::alive::{Heartbeat, MAX_PERIOD, path, timeout};
use millrace_tier::restore::{Archive, RestoreError};
use millrace_types::restoration_of;

use crate::error::Result;
use crate::writer::{POLL_INTERVAL, interval};

pub(crate) async fn run(host: &dyn Host) {
    let period = interval(&host.directory().image()).clamp(POLL_INTERVAL, MAX_PERIOD);
    loop {
        let image = host.directory().image();
        let mut pause = POLL_INTERVAL;
        let is_due = image.tiering().is_used() && host.directory().store().is_verified() && host.is_executor();
        let writer = image.local().broker.and_then(|id| Some((id, restoration_of(image.broker(id)?.incarnation))));
        if let Some(writer) = writer.filter(|_| is_due) {
            let text = Heartbeat { period, time: host.now().wall, writer }.to_string();
            let put = Request::Put(path(&cluster_folder(image.cluster_id())), vec![text.into()]);
            pause = if host.store(put).await.is_ok() { period } else { period / 3 };
        }
        host.sleep(pause).await;
    }
}

/// Watches the cluster with this folder for two periods, and returns whether it runs. So no clocks are compared. Returns
/// `None` for a cluster of an earlier release.
///
/// # Errors
/// The store fails.
pub fn watch(archive: Archive<'_>, cluster: &str, sleep: &dyn Fn(Duration)) -> Result<Option<bool>> {
    let read = || archive.get(&path(cluster), None);
    let first = match read() {
        Err(RestoreError::Missing(_)) => return Ok(None),
        first => first?,
    };
    for _ in 0..timeout(&first).as_secs() {
        sleep(Duration::from_secs(1));
        if read()? != first {
            return Ok(Some(true));
        }
    }
    Ok(Some(false))
}
