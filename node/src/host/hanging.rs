//! Runs the search for hanging transactions. It shares its thread and its timer with the metadata store, which exists
//! on every broker.

use std::sync::Arc;

use millrace_replica::{Caller, Core, ReplyTo};
use millrace_types::{Instant, Now};

use super::calls::send_call;
use super::{Address, Host};
use crate::hanging::{HangingEffect, HangingEvent, HangingTransactions};

/// The search for hanging transactions, and the timer that it shares with the metadata store.
#[derive(Debug)]
pub(super) struct HostedHanging {
    /// `None` until the metadata store starts, because creating the core needs the host's context.
    core: Option<HangingTransactions>,
    /// The deadline of the metadata store.
    store_due: Instant,
    /// The earliest deadline of the other cores that run beside the metadata store.
    others_due: Instant,
}

impl HostedHanging {
    pub(super) const fn new() -> Self {
        Self { core: None, store_due: Instant::NEVER, others_due: Instant::NEVER }
    }

    pub(super) fn start(&mut self, now: Now, host: &mut impl Host) {
        let front = &host.context().front;
        let max_timeout = front.settings.transaction_max_timeout;
        self.core = Some(HangingTransactions::new(now.instant, Arc::clone(&front.directory), max_timeout));
        self.set_timer(host);
    }

    /// Passes an event to the core and carries out its effects.
    pub(super) fn step(&mut self, now: Now, event: HangingEvent, host: &mut impl Host) {
        let Some(core) = &mut self.core else { return };
        let mut effects = Vec::new();
        core.step(now, event, &mut effects);
        for effect in effects {
            match effect {
                // The core waits for all answers before it makes other calls, so it needs no tokens.
                HangingEffect::Call(call) => send_call(now, ReplyTo { caller: Caller::Hanging, token: 0 }, call, host),
                HangingEffect::Aborted => host.hanging_transaction_aborted(),
            }
        }
    }

    /// Records that the metadata store needs a timer event at `at`.
    pub(super) fn wake_store_at(&mut self, at: Instant, host: &mut impl Host) {
        self.store_due = at;
        self.set_timer(host);
    }

    /// Records that another core beside the metadata store needs a timer event at `at`.
    pub(super) fn wake_others_at(&mut self, at: Instant, host: &mut impl Host) {
        if std::mem::replace(&mut self.others_due, at) != at {
            self.set_timer(host);
        }
    }

    /// Runs the search if it is due, and sets the shared timer again. The caller then passes the timer event to the
    /// metadata store.
    pub(super) fn timer_fired(&mut self, now: Now, host: &mut impl Host) {
        self.others_due = Instant::NEVER;
        if self.store_due <= now.instant {
            self.store_due = Instant::NEVER;
        }
        if self.deadline() <= now.instant {
            self.step(now, HangingEvent::Timer, host);
        }
        self.set_timer(host);
    }

    fn deadline(&self) -> Instant {
        self.core.as_ref().map_or(Instant::NEVER, HangingTransactions::deadline)
    }

    fn set_timer(&self, host: &mut impl Host) {
        host.set_timer(Address::Metadata, self.store_due.min(self.others_due).min(self.deadline()));
    }
}
