//! Closes the files of a broker with logins or ACLs to users outside their owner and group.
//!
//! Such a user could read all records, and guess passwords offline from the salted credentials.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use millrace_metadata::config::INITIAL_USERS_FILE;
use millrace_storage::{JOURNAL_DIR, METADATA_DIR, SET_ASIDE_DIR, TOPICS_DIR, WAL_DIR};
use rustix::fs::Mode;
use rustix::process::umask;

use crate::config::Config;

fn is_private(config: &Config) -> bool {
    config.has_login_or_acls() || config.broker.configured(INITIAL_USERS_FILE).is_some()
}

/// Closes the files that this process creates from now on. A umask that lets everybody write stays, since brokers of
/// several users need it to share a directory as their store.
pub fn close_new_files(config: &Config) {
    if is_private(config) {
        let previous = umask(Mode::RWXG | Mode::RWXO);
        umask(if previous.contains(Mode::WOTH) { previous | Mode::RWXO } else { previous });
    }
}

/// Closes the existing folders. The data directory itself is the operator's, and may have other content.
pub(super) fn close_folders(config: &Config) {
    if !is_private(config) {
        return;
    }
    let names = [METADATA_DIR, TOPICS_DIR, JOURNAL_DIR, WAL_DIR, SET_ASIDE_DIR, "remote"];
    for path in names.into_iter().map(|name| config.data_dir.join(name)).filter(|path| path.exists()) {
        let closed = std::fs::metadata(&path).and_then(|folder| match folder.permissions().mode() {
            mode if mode & 0o007 == 0 => Ok(()),
            mode => std::fs::set_permissions(&path, Permissions::from_mode(mode & 0o7770)),
        });
        if let Err(error) = closed {
            tracing::warn!(%error, path = %path.display(), "other users of this machine may read this folder");
        }
    }
}
