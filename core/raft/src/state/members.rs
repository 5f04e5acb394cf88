//! The current configuration, and the pending one that is still being persisted (rules R3, R15).

use millrace_types::LeaderEpoch;

use crate::configuration::{Configuration, ConfigurationId};

/// The members of the partition as this replica knows them.
#[derive(Debug, Clone)]
pub(crate) struct Members {
    /// The configuration in force, which is durable.
    current: Configuration,
    /// The newest configuration that is not durable yet.
    pending: Option<ConfigurationId>,
    /// Whether a leader has checked this replica's log since the start, and since a voter last brought a configuration.
    is_log_checked: bool,
}

impl Members {
    pub(crate) const fn new(current: Configuration) -> Self {
        Self { current, pending: None, is_log_checked: false }
    }

    pub(crate) const fn current(&self) -> &Configuration {
        &self.current
    }

    /// Whether a newer configuration is still being persisted.
    pub(crate) const fn is_changing(&self) -> bool {
        self.pending.is_some()
    }

    pub(crate) const fn is_log_checked(&self) -> bool {
        self.is_log_checked
    }

    pub(crate) const fn set_log_checked(&mut self, is_checked: bool) {
        self.is_log_checked = is_checked;
    }

    /// Marks configuration `id` as pending. Returns `false` and does nothing unless `id` is newer than both the current
    /// and the pending configuration.
    pub(crate) fn adopt(&mut self, id: ConfigurationId) -> bool {
        let is_newer = id > self.current.id.max(self.pending.unwrap_or_default());
        if is_newer {
            self.pending = Some(id);
        }
        is_newer
    }

    /// Returns a copy of the current configuration whose id has the new leader's `epoch`, and marks the copy as
    /// pending.
    pub(crate) fn take_over(&mut self, epoch: LeaderEpoch) -> Configuration {
        let mut next = self.current.clone();
        next.id.epoch = epoch;
        self.pending = Some(next.id);
        self.is_log_checked = true;
        next
    }

    /// Puts a durable configuration in force. Returns the previous one, or `None` if a newer one is in force already.
    pub(crate) fn install(&mut self, configuration: Configuration) -> Option<Configuration> {
        if self.pending == Some(configuration.id) {
            self.pending = None;
        }
        let is_newer = configuration.id > self.current.id;
        is_newer.then(|| std::mem::replace(&mut self.current, configuration))
    }
}
