//! Sends a replica's messages, as far as the state of its disk allows.

use millrace_mutation::mutation;

use super::{Continuation, State};
use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::message::Message;

impl State {
    /// Sends a message, unless the disk has failed: the replica then cannot guarantee that its state is durable.
    pub(crate) fn send(&self, to: ReplicaKey, message: Message, out: &mut Vec<Effect>) {
        if !self.is_poisoned {
            out.push(Effect::Send { to, message });
        }
    }

    /// Sends a vote response only after the vote is durable (rule R3).
    #[mutation(VoteBeforeWrite => self.send(to, message, out))]
    pub(crate) fn send_when_durable(&mut self, to: ReplicaKey, message: Message, out: &mut Vec<Effect>) {
        if self.writes.is_pending() {
            self.writes.then(Continuation::Send { to, message: Box::new(message) });
        } else {
            self.send(to, message, out);
        }
    }
}
