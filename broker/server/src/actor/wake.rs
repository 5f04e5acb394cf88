//! The only message that goes through an actor's mailbox.

use actix::Message;

/// Tells an actor to take a turn and process its events. At most one `Wake` is pending per actor.
#[derive(Debug)]
pub(crate) struct Wake;

impl Message for Wake {
    type Result = ();
}
