//! The actor of the metadata core.

use std::rc::Rc;

use millrace_node::host::{HostedMetadata, MetadataInput};
use millrace_node::metadata_core::MetadataEvent;
use millrace_types::Now;

use super::arbiter::{ArbiterHost, Local};
use super::journal_thread::JournalThread;
use super::mail::Mail;
use super::turn::{self, After, Behaviour};
use crate::metrics::figure;

/// Starts the actor on the calling thread's arbiter.
pub(super) fn start(local: &Rc<Local>, hosted: HostedMetadata, journal: JournalThread) {
    let mail = Rc::new(Mail::new(local.timers.slot(), || MetadataInput::Core(MetadataEvent::Timer)));
    let is_first = local.metadata.set(Rc::clone(&mail)).is_ok() && local.journal.set(journal).is_ok();
    debug_assert!(is_first, "a broker has one metadata core");
    mail.push(MetadataInput::Core(MetadataEvent::Start));
    turn::start(MetadataActor(hosted), mail, local);
}

struct MetadataActor(HostedMetadata);

impl Behaviour for MetadataActor {
    type Event = MetadataInput;

    fn step(&mut self, now: Now, event: MetadataInput, local: &Rc<Local>) {
        self.0.step(now, event, &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<Local>) -> After {
        local.shared.meters.metadata_commands.set(figure(self.0.core().queued()));
        self.0.end_turn(&mut ArbiterHost(local));
        After::Wait
    }
}
