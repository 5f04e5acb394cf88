//! The volatile flag, which must be durable before records are acknowledged from the page cache (rule R3).

use crate::settings::FlushMode;

/// The state of the volatile flag in the write-ahead log. The flag means that acknowledged records may be unflushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Volatile {
    /// The flag is not set: only flushed records are acknowledged.
    #[default]
    Clear,
    /// The flag is being written.
    Setting,
    /// The flag is durable.
    Set,
    /// The flag is being cleared, since everything is flushed.
    Clearing,
}

impl Volatile {
    /// Returns the new value of the flag to write to the WAL, or `None` if no write is due. The flag is set in
    /// `PageCache` mode before the first unflushed record is acknowledged. It is cleared in `Durable` mode once all
    /// records are flushed.
    pub(crate) fn follow(&mut self, mode: FlushMode, is_all_flushed: bool) -> Option<bool> {
        let (from, next) = match mode {
            FlushMode::PageCache if !is_all_flushed => (Self::Clear, Self::Setting),
            FlushMode::Durable if is_all_flushed => (Self::Set, Self::Clearing),
            FlushMode::PageCache | FlushMode::Durable => return None,
        };
        (*self == from).then(|| {
            *self = next;
            next == Self::Setting
        })
    }

    /// Records that the flag's new value, `is_set`, is durable.
    pub(crate) const fn written(&mut self, is_set: bool) {
        *self = if is_set { Self::Set } else { Self::Clear };
    }

    /// Whether the write-ahead log may still contain the flag: it is set, or its clearing is not durable yet.
    pub(crate) const fn may_be_set(self) -> bool {
        matches!(self, Self::Set | Self::Clearing)
    }
}
