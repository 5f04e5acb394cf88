//! The actor of the metadata core.

use std::rc::Rc;

use millrace_node::host::{HostedMetadata, MetadataInput};
use millrace_node::metadata_core::MetadataEvent;
use millrace_types::Now;

use super::arbiter::{ArbiterHost, ArbiterState};
use super::journal_thread::JournalThread;
use super::mailbox::Mailbox;
use super::turn::{self, Behaviour, TurnOutcome};
use crate::metrics::gauge_value;

/// Starts the actor on the calling thread's arbiter.
pub(super) fn start(local: &Rc<ArbiterState>, hosted: HostedMetadata, journal: JournalThread) {
    let mailbox = Rc::new(Mailbox::new(local.timers.slot(), || MetadataInput::Core(MetadataEvent::Timer)));
    let is_first = local.metadata.set(Rc::clone(&mailbox)).is_ok() && local.journal.set(journal).is_ok();
    debug_assert!(is_first, "a broker has one metadata core");
    mailbox.push(MetadataInput::Core(MetadataEvent::Start));
    turn::start(MetadataActor(hosted), mailbox, local);
}

struct MetadataActor(HostedMetadata);

impl Behaviour for MetadataActor {
    type Event = MetadataInput;

    fn step(&mut self, now: Now, event: MetadataInput, local: &Rc<ArbiterState>) {
        self.0.step(now, event, &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<ArbiterState>) -> TurnOutcome {
        local.shared.meters.metadata_commands.set(gauge_value(self.0.core().queued()));
        self.0.end_turn(&mut ArbiterHost(local));
        TurnOutcome::Wait
    }
}
