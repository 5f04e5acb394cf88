//! The only message that goes through an actor's mailbox.

use actix::Message;

/// Tells an actor to take a turn and process its events. At most one `Wake` is pending per actor.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Wake;
