//! Runs the search for hanging transactions. It shares its thread and its timer with the metadata core, which exists
//! on every broker.

use std::sync::Arc;

use millrace_replica::{Caller, Core, ReplyTo};
use millrace_types::{Instant, Now};

use super::Host;
use super::calls::send_call;
use crate::hanging::{HangingEffect, HangingEvent, HangingTransactions};

/// The search for hanging transactions.
#[derive(Debug, Default)]
pub(super) struct HostedHanging {
    /// `None` until the metadata core starts, because creating this one needs the host's context.
    core: Option<HangingTransactions>,
}

impl HostedHanging {
    pub(super) fn start(&mut self, now: Now, host: &impl Host) {
        let front = &host.context().front;
        let max_timeout = front.settings.transaction_max_timeout;
        self.core = Some(HangingTransactions::new(now.instant, Arc::clone(&front.directory), max_timeout));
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

    pub(super) fn deadline(&self) -> Instant {
        self.core.as_ref().map_or(Instant::NEVER, HangingTransactions::deadline)
    }
}
