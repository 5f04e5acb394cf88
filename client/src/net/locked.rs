//! Access to a client for the calls that an application makes for each record.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use millrace_types::Now;

use super::{Front, Host, Inner};

/// The time after which an application that always finds records lets the other tasks of its thread run.
const YIELD_INTERVAL: Duration = Duration::from_millis(2);

/// A locked client, which advances only on request.
pub(crate) struct LockedClient<'a, F: Front> {
    host: &'a Arc<Host<F>>,
    inner: MutexGuard<'a, Inner<F>>,
    pub(crate) now: Now,
}

impl<F: Front> Host<F> {
    pub(crate) fn locked(self: &Arc<Self>) -> LockedClient<'_, F> {
        let mut inner = self.lock();
        let now = self.clock.after(&mut inner.read);
        LockedClient { host: self, inner, now }
    }
}

impl<F: Front> LockedClient<'_, F> {
    pub(crate) fn advance(&mut self) {
        self.host.carry_out(&mut self.inner, self.now);
    }
}

impl<F: Front> Deref for LockedClient<'_, F> {
    type Target = F;

    fn deref(&self) -> &F {
        &self.inner.front
    }
}

impl<F: Front> DerefMut for LockedClient<'_, F> {
    fn deref_mut(&mut self) -> &mut F {
        &mut self.inner.front
    }
}

thread_local! {
    /// The end of the turn of this thread's consumers, and whether they have begun to yield. All of them yield together,
    /// or one branch of a `select!` would go on while another one yields.
    static TURN_ENDS: Cell<Option<(std::time::Instant, bool)>> = const { Cell::new(None) };
}

impl<F: Front> LockedClient<'_, F> {
    /// Whether to [`yield_turn`] now. Heartbeats need the same thread, and tokio's own budget counts calls, not time.
    pub(crate) fn is_turn_over(&self) -> bool {
        let now = self.host.clock.start + Duration::from_micros(self.now.instant.as_micros());
        let (ends, yields) = match TURN_ENDS.get() {
            Some((ends, yields)) if now < ends => return yields,
            Some((_, false)) => (now + YIELD_INTERVAL, true),
            // No call has come back from its yield, so they were all cancelled.
            _ => (now + YIELD_INTERVAL, false),
        };
        TURN_ENDS.set(Some((ends, yields)));
        yields
    }
}

/// Lets the other tasks of this thread run, and begins the next turn.
pub(crate) async fn yield_turn() {
    let turn = TURN_ENDS.get();
    tokio::task::yield_now().await;
    if TURN_ENDS.get() == turn {
        TURN_ENDS.set(None);
    }
}
