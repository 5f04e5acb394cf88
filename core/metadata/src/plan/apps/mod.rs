//! The plans of the applications.

pub(super) mod adoption;
pub(super) mod backup;
pub(super) mod derived_settings;
pub(super) mod queues;
