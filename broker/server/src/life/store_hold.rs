//! Keeps a copy of a data directory from changing the store beside its original (tiered storage B16, B29).
//!
//! A copy leads the same partitions as its original, and would fence it or overwrite its objects.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::REMOTE_STORE_URL;
use millrace_metadata::tiering::cluster_folder;
use millrace_storage::DataDir;
use millrace_storage::restored::Evidence;
use millrace_tier::alive::{self, Verdict, Watch};
use millrace_tier::{Call, Failure, HELD_BESIDE_ORIGINAL, HELD_FOR_WATCH, Lane, Request, Response};
use millrace_types::{DirectoryId, Instant, restoration_of};

use super::duplicate::is_accepted;
use super::reminder::WarningTimer;
use super::set_aside::on_disk;
use crate::config::Config;
use crate::error::StartError;
use crate::state::ServerState;

/// An empty file that lasts until the hold ends. A start consumes `restored.json`, and a copy may be restarted.
const MARK: &str = "store-held";

/// How long the only acceptor's changes wait for another broker at least, since a late refusal cannot undo them. The
/// wait has an end because that broker runs the cluster while the others are down, and its backups must go on.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

const SESSION_INTERVAL: Duration = Duration::from_millis(50);
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// The reasons why a broker holds its changes.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoreHold {
    pub(super) has_peers: bool,
    pub(super) is_copy: bool,
}

/// Returns whether the directory is a copy that may share the store with its original, and notes that durably.
pub(super) fn note_copy(config: &Config, data_dir: &DataDir) -> Result<bool, StartError> {
    let disk = data_dir.disk();
    if disk.list(Path::new(""))?.iter().any(|entry| entry.name == MARK) {
        return Ok(true);
    }
    let url = config.broker.configured(REMOTE_STORE_URL).filter(|url| !url.is_empty());
    let own = config.absolute_data_dir().join("remote");
    let is_shared = url.is_some_and(|url| !std::path::absolute(url).is_ok_and(|path| path == own));
    if !is_shared || !matches!(data_dir.restored()?, Some(Evidence::Copied | Evidence::Declared | Evidence::Refused(_)))
    {
        return Ok(false);
    }
    match disk.create(Path::new(MARK), 0, 0).and_then(|_| disk.sync_dir(Path::new(""))) {
        Err(error) if !error.is_full() => Err(error.into()),
        // A broker must start on a full disk.
        _ => Ok(true),
    }
}

/// Lets the broker change the store once neither its peers nor the store show an original.
pub(super) async fn release(shared: Arc<ServerState>, hold: StoreHold, directory: DirectoryId, start: Instant) {
    let health = shared.node.directory.store();
    let mut reminder = WarningTimer::new(start);
    let mut watch = Watch::default();
    let mut verdict = Some(Verdict::Unknown);
    let mut next_read = if hold.is_copy { start } else { start.after(READ_INTERVAL) };
    loop {
        let is_only_acceptor = shared.node.directory.image().is_only_acceptor(directory);
        let is_trusted = !hold.has_peers || is_accepted(&shared.peers);
        if is_trusted && !hold.is_copy {
            break;
        }
        if (hold.is_copy || is_only_acceptor) && next_read <= shared.clock.instant() {
            verdict = read(&shared, &mut watch).await;
            next_read = shared.clock.instant().after(READ_INTERVAL);
        }
        let now = shared.clock.instant();
        let is_refused = shared.life.was_refused_as_duplicate() || shared.life.removal_reason().is_some();
        let is_allowed = is_trusted || may_change_store_alone(is_only_acceptor, is_refused, now.since(start));
        let cause = match verdict {
            Some(Verdict::Taken) => Some(HELD_BESIDE_ORIGINAL),
            _ if !is_allowed => None,
            Some(Verdict::Unknown) => Some(HELD_FOR_WATCH),
            Some(Verdict::Free) | None => break,
        };
        health.set_hold(cause);
        if shared.store.has_held_changes() && reminder.is_due(now) {
            let cause = cause.unwrap_or("no other broker has accepted this one, so its data directory may be a copy");
            tracing::warn!(is_refused, cause, "not changing the remote store");
        }
        tokio::time::sleep(SESSION_INTERVAL).await;
    }
    if hold.is_copy && verdict == Some(Verdict::Free) {
        health.allow_passing_claims();
    }
    health.set_hold(None);
    shared.store.release_changes();
    if hold.is_copy {
        // A mark that stays only makes the next start watch again.
        let _removed = on_disk(&shared.storage, |disk| disk.remove_if_there(Path::new(MARK)).ok()).await;
    }
}

/// Reads `alive` once. Returns `None` if the cluster has none, as under an earlier release.
async fn read(shared: &ServerState, watch: &mut Watch) -> Option<Verdict> {
    let image = shared.node.directory.image();
    let is_verified = shared.node.directory.store().is_verified();
    if image.cluster_id().is_empty() {
        return Some(Verdict::Unknown);
    }
    image.tiering().store_id.filter(|_| image.tiering().is_used())?;
    let request = Request::Get(alive::path(&cluster_folder(image.cluster_id())), None);
    let (done, outcome) = tokio::sync::oneshot::channel();
    shared.store.call(Call::new(Lane::Control, request, move |outcome| drop(done.send(outcome))));
    let content = match outcome.await {
        Ok(Ok(Response::Bytes(content))) => Some(content),
        Ok(Err(error)) if error.failure == Failure::NotFound && is_verified => return None,
        _ => None,
    };
    let report = shared.peers.report();
    let peers: Vec<_> = report
        .sessions
        .iter()
        .filter_map(|(id, peer)| Some((*id, restoration_of(peer.session?.incarnation))))
        .collect();
    Some(watch.note(shared.clock.instant(), content.as_ref(), &peers))
}

/// Whether a broker without a session may change the store. Only the only acceptor has a majority without one.
fn may_change_store_alone(is_only_acceptor: bool, is_refused: bool, waited: Duration) -> bool {
    is_only_acceptor && !is_refused && waited >= SESSION_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_opens_the_store_only_to_an_only_acceptor_that_nobody_refuses() {
        assert!(may_change_store_alone(true, false, SESSION_TIMEOUT));
        assert!(!may_change_store_alone(true, false, READ_INTERVAL));
        assert!(!may_change_store_alone(true, true, Duration::MAX));
        assert!(!may_change_store_alone(false, false, Duration::MAX));
    }
}
