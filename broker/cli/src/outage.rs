//! Tells the user why a command is waiting for the cluster, once per outage.

use std::time::Duration;

use millrace_client::ClientError;

/// How long an outage may last before the command warns about it. A normal election finishes sooner.
pub(super) const WARNING_DELAY: Duration = Duration::from_secs(1);

/// The current outage, if there is one.
#[derive(Default)]
pub(super) struct Outage {
    since: Option<Duration>,
    is_reported: bool,
}

impl Outage {
    /// Prints `obstacle`, the error that the command is blocked by, once the outage has lasted for [`WARNING_DELAY`].
    /// `None` means that the outage is over.
    pub(super) fn update(&mut self, now: Duration, obstacle: Option<&ClientError>) {
        let Some(obstacle) = obstacle else {
            *self = Self::default();
            return;
        };
        if !self.is_reported && now >= *self.since.get_or_insert(now) + WARNING_DELAY {
            self.is_reported = true;
            super::complain(&format!("waiting: {obstacle}"));
        }
    }
}
