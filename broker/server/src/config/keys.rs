//! Loads the secret keys that brokers share from `cluster.key.file`. Rereads the file periodically, so that keys can be
//! rotated without a restart (membership G4).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use millrace_cluster::concern::{Concern, Restart};
use millrace_cluster::keys::KeyRing;
use millrace_metadata::config::{BrokerConfig, CLUSTER_KEY_FILE};

use crate::error::StartError;
use crate::file_watcher::{FileWatcher, Reloadable};
use crate::metrics::Concerns;

/// The cluster keys of this process. All clones share one `KeyRing`, the set of keys in the file.
#[derive(Debug, Clone, Default)]
pub struct Keys(Option<Arc<KeyFile>>);

#[derive(Debug)]
struct KeyFile {
    path: PathBuf,
    ring: ArcSwap<KeyRing>,
    file_watcher: FileWatcher,
}

impl Keys {
    /// Reads the key file, if `cluster.key.file` is configured.
    pub(super) fn of(config: &BrokerConfig) -> Result<Self, StartError> {
        let Some(path) = config.get(CLUSTER_KEY_FILE).map(PathBuf::from) else { return Ok(Self(None)) };
        let refused =
            |reason| StartError::ConfigSyntax { location: format!("`cluster.key.file` {}", path.display()), reason };
        let ring = ArcSwap::from_pointee(read(&path).map_err(refused)?);
        Ok(Self(Some(Arc::new(KeyFile { path, ring, file_watcher: FileWatcher::default() }))))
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
        if let Some(file) = &self.0
            && file.file_watcher.start("keys", Arc::downgrade(file) as _)
        {
            tracing::info!(keys = %file.ring.load(), "loaded the cluster keys");
        }
    }
}

fn read(path: &Path) -> Result<KeyRing, String> {
    let text = super::text::read(path, |_| false).map_err(|error| format!("cannot read it: {error}"))?;
    KeyRing::parse(&text).map_err(|error| error.to_string())
}

impl Reloadable for KeyFile {
    fn reread(&self) -> Result<(), String> {
        let ring = read(&self.path);
        let concern = ring.as_ref().err().map(|why| {
            let summary = format!("`cluster.key.file` cannot be used: {why}");
            let advice = "Repair the file. The previous keys stay in use only until the broker stops.";
            Concern { restart: Restart::Fails, ..Concern::new("certificate-unusable", summary, advice) }
        });
        Concerns::current().set("cluster keys".to_owned(), concern);
        let ring = Arc::new(ring?);
        if self.ring.swap(Arc::clone(&ring)) != ring {
            tracing::info!(keys = %ring, "the cluster keys have changed");
        }
        Ok(())
    }

    fn warn(&self, reason: &str) {
        let path = self.path.display();
        tracing::warn!(%path, reason, "cannot use the changed `cluster.key.file`: the previous keys stay in use");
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
        let old = "01".repeat(32);
        let new = "02".repeat(32);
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
