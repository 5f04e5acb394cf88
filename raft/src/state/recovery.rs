//! Whether a replica may have lost records that it had acknowledged (rule R11).

/// The recovering flag: its value in memory, and its value in the write-ahead log, which the next start reads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recovery {
    is_recovering: bool,
    is_written: bool,
}

impl Recovery {
    pub(crate) const fn new(is_recovering: bool) -> Self {
        Self { is_recovering, is_written: is_recovering }
    }

    pub(crate) const fn is_recovering(self) -> bool {
        self.is_recovering
    }

    /// Ends the recovery: the replica has all its records again.
    pub(crate) const fn end(&mut self) {
        self.is_recovering = false;
    }

    /// Whether the end of the recovery is not yet written to the write-ahead log.
    pub(crate) const fn is_end_unwritten(self) -> bool {
        self.is_written && !self.is_recovering
    }

    pub(crate) const fn end_written(&mut self) {
        self.is_written = false;
    }
}
