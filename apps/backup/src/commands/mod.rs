//! Backups, restores and the remote store in the command line.

pub(crate) mod backup;
pub(crate) mod remote;
pub(crate) mod restore;
pub(crate) mod undo;
