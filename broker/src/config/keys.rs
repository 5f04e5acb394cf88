//! Loads the secret keys that brokers share from `cluster.key.file`. Rereads the file periodically, so that keys can be
//! rotated without a restart (membership G4).

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use millrace_cluster::keys::KeyRing;
use millrace_metadata::config::BrokerConfig;

use crate::error::StartError;

/// How often the file is read again. Changes are detected by comparing contents. Watching the file would miss the
/// update of a mounted Kubernetes secret, which swaps a symbolic link.
const REREAD: Duration = Duration::from_millis(500);

/// The cluster keys of this process. All clones share one `KeyRing`, the set of keys in the file.
#[derive(Debug, Clone, Default)]
pub struct Keys(Option<Arc<KeyFile>>);

#[derive(Debug)]
struct KeyFile {
    path: PathBuf,
    ring: ArcSwap<KeyRing>,
    /// Set when the thread that rereads the file starts. Dropping it ends that thread.
    follower: OnceLock<Sender<()>>,
}

impl Keys {
    /// Reads the key file, if `cluster.key.file` is configured.
    pub(super) fn of(config: &BrokerConfig) -> Result<Self, StartError> {
        let Some(path) = config.value("cluster.key.file").map(PathBuf::from) else { return Ok(Self(None)) };
        let refused =
            |reason| StartError::ConfigSyntax { place: format!("`cluster.key.file` {}", path.display()), reason };
        let ring = ArcSwap::from_pointee(read(&path).map_err(refused)?);
        Ok(Self(Some(Arc::new(KeyFile { path, ring, follower: OnceLock::new() }))))
    }

    /// Returns the current keys; `None` without a key file. This never blocks, so call it for each use and do not cache
    /// the result.
    #[must_use]
    pub fn current(&self) -> Option<Arc<KeyRing>> {
        self.0.as_ref().map(|file| file.ring.load_full())
    }

    /// Starts the thread that rereads the file, unless it runs already. The thread ends when the last clone of this
    /// `Keys` is dropped.
    pub fn follow(&self) {
        let Some(file) = &self.0 else { return };
        file.follower.get_or_init(|| {
            tracing::info!(keys = %file.ring.load(), "loaded the cluster keys");
            let (file, (follower, end)) = (Arc::downgrade(file), crossbeam_channel::bounded(0));
            if let Err(error) = std::thread::Builder::new().name("keys".to_owned()).spawn(move || follow(&file, &end)) {
                tracing::warn!(%error, "cannot start a thread: a change of `cluster.key.file` needs a restart");
            }
            follower
        });
    }
}

fn read(path: &Path) -> Result<KeyRing, String> {
    let text = super::text::read(path, |_| false).map_err(|error| format!("cannot read it: {error}"))?;
    KeyRing::parse(&text).map_err(|error| error.to_string())
}

fn follow(file: &Weak<KeyFile>, end: &Receiver<()>) {
    let mut reported = None;
    while end.recv_timeout(REREAD) == Err(RecvTimeoutError::Timeout) {
        let Some(file) = file.upgrade() else { return };
        let failure = file.reread().err();
        if let Some(reason) = failure.as_ref().filter(|_| failure != reported) {
            let path = file.path.display();
            tracing::warn!(%path, reason, "cannot use the changed `cluster.key.file`: the previous keys stay in use");
        }
        reported = failure;
    }
}

impl KeyFile {
    /// Loads the keys from the file again. On an error, the previous keys stay in use.
    fn reread(&self) -> Result<(), String> {
        let ring = Arc::new(read(&self.path)?);
        if self.ring.swap(Arc::clone(&ring)) != ring {
            tracing::info!(keys = %ring, "the cluster keys have changed");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_replaces_the_ring_and_a_broken_one_does_not() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("keys");
        let config = BrokerConfig::new([("cluster.key.file", path.display().to_string())]).expect("a known key");
        let error = Keys::of(&config).expect_err("no file").to_string();
        assert!(error.contains("`cluster.key.file`") && error.contains("cannot read"), "{error}");
        let (old, new) = ("01".repeat(32), "02".repeat(32));
        std::fs::write(&path, &old).expect("written");
        let keys = Keys::of(&config).expect("a valid file");
        let reread = |text: &str| {
            std::fs::write(&path, text).expect("written");
            keys.0.as_ref().expect("a file").reread()
        };
        assert!(reread(&format!("{new}\nhalf")).expect_err("half a line").contains("line 2"));
        assert_eq!(keys.current().as_deref(), KeyRing::parse(&old).ok().as_ref());
        assert_eq!(reread(&new), Ok(()));
        assert_eq!(keys.current().as_deref(), KeyRing::parse(&new).ok().as_ref());
        assert!(Keys::of(&BrokerConfig::default()).expect("no key is needed").current().is_none());
    }
}
