//! The threads for work that would block an arbiter.

use millrace_protocol::RecordIter;

use crate::login_workers::LoginWorkers;
use crate::workers::Workers;

/// The threads for work that would block an arbiter.
#[derive(Debug, Default)]
pub struct WorkerState {
    /// Worker threads that check records which must be decompressed or compressed.
    pub(crate) checks: Workers,
    /// Worker threads that build large responses.
    pub(crate) builds: Workers,
    /// Worker threads that do the cryptography of TLS handshakes.
    pub(crate) handshakes: Workers,
    /// Worker threads that check passwords and tokens.
    pub logins: LoginWorkers,
}

impl WorkerState {
    /// Each check may take a whole batch of the memory for `unpacked` ones.
    pub(super) fn within(unpacked: usize) -> Self {
        Self { checks: Workers::at_most(unpacked / RecordIter::max_decompressed()), ..Self::default() }
    }
}
