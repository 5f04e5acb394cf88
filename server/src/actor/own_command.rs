//! The actor that waits for the result of one metadata command that the broker itself has issued.
//!
//! The metadata store can send its answer only to an address that it knows how to reach, such as a client connection.
//! So this actor registers under a connection id, and receives the answer as a connection would.

use std::rc::Rc;

use millrace_metadata::{CommandResult, ItemError};
use millrace_node::Answer;
use millrace_node::connection::ConnectionEvent;
use millrace_node::metadata_store::MetadataEvent;
use millrace_replica::{Caller, ConnectionId, ReplyTo};
use millrace_types::Now;
use tokio::sync::oneshot;

use super::arbiter::Local;
use super::mail::Mail;
use super::turn::{self, After, Behaviour};
use crate::inbox::parcel::OwnCommand;

/// Sends the command to the metadata store, and starts the actor that passes its result on.
pub(super) fn submit(local: &Rc<Local>, OwnCommand { command, reply }: OwnCommand) {
    let id = local.next_connection();
    let mail = Rc::new(Mail::new(local.timers.slot(), || ConnectionEvent::Timer));
    local.connections.insert(id, Rc::clone(&mail), None);
    turn::start(CommandActor { id, reply: Some(reply) }, mail, local);
    let from = ReplyTo { caller: Caller::Connection(id), token: 0 };
    local.send(MetadataEvent::Command { from, command }.into());
}

struct CommandActor {
    id: ConnectionId,
    reply: Option<oneshot::Sender<CommandResult>>,
}

impl Behaviour for CommandActor {
    type Event = ConnectionEvent;

    fn step(&mut self, _now: Now, event: ConnectionEvent, _local: &Rc<Local>) {
        let result = match event {
            ConnectionEvent::Answer { answer: Answer::Metadata(result), .. } => result,
            ConnectionEvent::Answer { answer: Answer::Gone(code), .. } => {
                CommandResult::Failed(ItemError::new(code, code.message()))
            }
            _ => return,
        };
        if let Some(reply) = self.reply.take() {
            let _timed_out = reply.send(result);
        }
    }

    fn end_turn(&mut self, _now: Now, local: &Rc<Local>) -> After {
        if self.reply.as_ref().is_none_or(oneshot::Sender::is_closed) || local.connections.is_killed() {
            local.connections.remove(self.id);
            return After::Stop;
        }
        After::Wait
    }
}
