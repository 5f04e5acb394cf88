//! The plans of backups, restores and undos.

pub(in crate::plan) mod restore_topic;
