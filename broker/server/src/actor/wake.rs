//! The only message that goes through an actor's mailbox, and the actix actor that takes it.

use actix::{Actor, ActorContext, Context, Handler, Message, Running};

/// Tells an actor to take a turn and process its events. At most one `Wake` is pending per actor.
#[derive(Debug)]
pub(crate) struct Wake;

impl Message for Wake {
    type Result = ();
}

/// Wakes an actor from a separate task. A direct wake-up would be handled before the arbiter's other tasks can run.
pub(super) fn after_others(wake: Box<dyn FnOnce()>) {
    actix_rt::spawn(async move {
        tokio::task::yield_now().await;
        wake();
    });
}

/// An actor without the type of its core, so that its mailbox and its task are compiled once.
pub(super) struct AnyActor(pub(super) Box<dyn FnMut() -> Running>);

impl Actor for AnyActor {
    type Context = Context<Self>;
}

impl Handler<Wake> for AnyActor {
    type Result = ();

    fn handle(&mut self, _: Wake, context: &mut Self::Context) {
        if (self.0)() == Running::Stop {
            context.stop();
        }
    }
}
