//! The object `<cluster id>/alive`, whose changes show that a cluster still uses its folders (rule B21).

use std::time::Duration;

use millrace_metadata::tiering::cluster_folder;
use millrace_tier::Request;
use millrace_tier::restore::{Archive, RestoreError};

use crate::error::Result;
use crate::host::Host;
use crate::writer::{POLL_INTERVAL, interval};

/// The longest time between two puts.
const PERIOD: Duration = Duration::from_secs(30);

pub(crate) async fn run(host: &dyn Host) {
    let period = interval(&host.directory().image()).clamp(POLL_INTERVAL, PERIOD);
    loop {
        let (image, mut pause) = (host.directory().image(), POLL_INTERVAL);
        if image.tiering().is_used() && host.directory().store().is_verified() && host.is_executor() {
            let text = format!("{} {}\n", period.as_millis(), host.now().wall);
            let put = Request::Put(format!("{}alive", cluster_folder(image.cluster_id())), vec![text.into()]);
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
    let read = || archive.get(&format!("{cluster}alive"), None);
    let first = match read() {
        Err(RestoreError::Missing(_)) => return Ok(None),
        first => first?,
    };
    let period = std::str::from_utf8(&first).ok().and_then(|text| text.split(' ').next()?.parse().ok());
    for _ in 0..2 * period.map_or(PERIOD, Duration::from_millis).min(PERIOD).as_secs() + 2 {
        sleep(Duration::from_secs(1));
        if read()? != first {
            return Ok(Some(true));
        }
    }
    Ok(Some(false))
}
