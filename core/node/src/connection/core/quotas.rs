//! The state of a connection's quotas, as its host needs it.

use millrace_pools::Owner;
use millrace_types::{Instant, Principal};

use super::Connection;
use crate::connection::request::Request;

impl Connection {
    /// Returns the identity whose permissions and quotas apply.
    #[must_use]
    pub const fn principal(&self) -> &Principal {
        &self.state.principal
    }

    /// Looks up the owner to which the pools charge this client.
    #[must_use]
    pub fn owner(&self) -> Owner {
        self.state.owner(&self.shared.directory.image())
    }

    /// The memory of the ACL decisions, batches and transactions that the connection remembers.
    #[must_use]
    pub fn remembered_bytes(&self) -> usize {
        self.state.decisions.memory() + self.state.last_batches.memory() + self.state.confirmed.memory()
    }

    pub(crate) fn clear_caches(&mut self) {
        self.state.decisions = Default::default();
        self.state.confirmed = Default::default();
    }

    /// Whether the client has exceeded a quota, so that the connection neither accepts nor begins requests for a while.
    /// The client is silent because it was told to wait, so the connection must not be closed as idle.
    #[must_use]
    pub fn is_muted(&self) -> bool {
        self.state.throttle.is_muted()
    }

    /// Whether one of the client's share sessions runs jobs. Such a client may be silent for hours, and may drop its
    /// acknowledgements if the connection is closed as idle.
    #[must_use]
    pub fn runs_jobs(&self, now: Instant) -> bool {
        self.state.share_sessions.values().any(|session| session.runs_jobs(now))
    }

    /// Whether the connection is muted, and none of its requests has begun. A shutdown need not wait for such requests.
    #[must_use]
    pub fn is_only_muted(&self) -> bool {
        self.is_muted() && self.requests.iter().all(Request::is_held)
    }

    /// Whether the client has a quota of thread time. If so, the host reports the time that it spends on the connection
    /// as [`Worked`](crate::connection::ConnectionEvent::Worked).
    #[must_use]
    pub fn is_timed(&self) -> bool {
        self.state.throttle.is_timed()
    }

    /// Returns the size of the Produce requests that only wait for their own work. Requests that wait for the end of a
    /// mute or for another kind of request are left out, since that can take minutes.
    #[must_use]
    pub fn produce_bytes(&self) -> usize {
        let produces = self.requests.iter().take_while(|request| !request.delays_produce());
        let counts = |request: &&Request| request.is_produce() && !(request.is_held() && self.is_muted());
        produces.filter(counts).map(|request| request.size).sum()
    }

    /// Whether a Produce request waits for another kind of request, and so is missing from
    /// [`produce_bytes`](Self::produce_bytes).
    #[must_use]
    pub fn has_delayed_produce(&self) -> bool {
        self.requests.iter().skip_while(|request| !request.delays_produce()).any(Request::is_produce)
    }
}
