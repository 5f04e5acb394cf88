//! The actor that empties an arbiter's inbox, and the periodic tasks of an arbiter.

use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, Context, StreamHandler};
use futures_util::FutureExt;
use millrace_cluster::sessions::replica_event;
use millrace_node::host::Message;
use millrace_replica::ReplicaEvent;
use millrace_storage::Reserve;
use tokio::task::yield_now;

use super::arbiter::{ArbiterHost, ArbiterState};
use super::{admission, local_connection, own_call};
use crate::inbox::WakeUps;
use crate::inbox::message::{ArbiterMessage, Completion, ForceRequest};
use crate::watchdog::CHECK_INTERVAL;

/// The maximum number of storage completions that the router handles before it turns to messages from other arbiters.
/// The flushes of a group are one completion.
const COMPLETIONS_PER_TURN: usize = 1_024;

pub(super) struct Router {
    local: Rc<ArbiterState>,
    batch: Vec<ArbiterMessage>,
}

impl Router {
    /// Starts the router, the timers and the idle-connection sweep of the calling thread's arbiter.
    pub(super) fn start(local: Rc<ArbiterState>) {
        let [one, other] = [(); 2].map(|()| Rc::clone(&local));
        actix_rt::spawn(async move { one.timers.run(one.shared.clock, || yield_now().map(|()| 0)).await });
        actix_rt::spawn(async move { other.replica_timers.run(other.shared.clock, || other.run_queue.passed()).await });
        actix_rt::spawn(Rc::clone(&local).keep_sending());
        actix_rt::spawn(sweep(Rc::clone(&local)));
        actix_rt::spawn(beat(Rc::clone(&local)));
        let _address = Self { local, batch: Vec::new() }.start();
    }

    /// Handles a bounded number of storage completions. Returns `true` if it hit the bound, so more may be waiting.
    fn completions(&self) -> bool {
        for _ in 0..COMPLETIONS_PER_TURN {
            match self.local.shared.arbiters.inbox(self.local.number).take_completion() {
                Some(Completion::Message(message)) => self.local.send(*message),
                Some(Completion::Flushed(group)) => {
                    let (logs, result) = *group;
                    logs.into_iter().for_each(|log| self.local.deliver(Message::flushed(log, result.clone())));
                }
                Some(Completion::WalWritten(written)) => {
                    let (write, result) = *written;
                    write.done(result, &mut ArbiterHost(&self.local));
                }
                None => return false,
            }
        }
        true
    }

    fn messages(&mut self) {
        let local = &self.local;
        local.shared.arbiters.inbox(local.number).take_messages(&mut self.batch);
        for arbiter_message in self.batch.drain(..) {
            match arbiter_message {
                ArbiterMessage::Message(message) => local.deliver(message),
                ArbiterMessage::Delivery(delivery) => {
                    for message in delivery.messages {
                        let (partition, event) = replica_event(delivery.from, local.context.me.key.broker, message);
                        local.deliver(Message::Replica(partition, event));
                    }
                }
                ArbiterMessage::Accept(accepted) => admission::serve(local, *accepted),
                ArbiterMessage::Local(request) => local_connection::serve(local, request),
                ArbiterMessage::Call(call) => own_call::submit(local, *call),
                ArbiterMessage::Force(ForceRequest { partition, voters, reply }) => {
                    let token = local.forcing.add(reply);
                    local.deliver(Message::Replica(partition, ReplicaEvent::Force { token, voters }));
                }
                ArbiterMessage::Sample(countdown) => {
                    local.count();
                    drop(countdown);
                }
                ArbiterMessage::StopConnections(countdown) => local.connections.stop(countdown),
                ArbiterMessage::KillConnections => local.connections.kill(),
                ArbiterMessage::DisconnectClients => local.connections.disconnect(),
                ArbiterMessage::DrainSessions(countdown) => {
                    if let Some(sessions) = local.sessions.get() {
                        sessions.drain(countdown);
                    }
                }
                ArbiterMessage::Stop(stage, countdown) => local.begin_stage(stage, countdown),
            }
        }
    }
}

impl Actor for Router {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        let inbox = Arc::clone(self.local.shared.arbiters.inbox(self.local.number));
        let _stream = Self::add_stream(WakeUps(inbox), context);
    }
}

impl StreamHandler<()> for Router {
    fn handle(&mut self, (): (), _context: &mut Self::Context) {
        let more = self.completions();
        self.messages();
        if let Some(sessions) = self.local.sessions.get().filter(|sessions| sessions.arrivals.has_work()) {
            sessions.take_arrivals();
        }
        self.local.send_later();
        if more {
            self.local.shared.arbiters.inbox(self.local.number).wake();
        }
    }

    fn finished(&mut self, _context: &mut Self::Context) {
        // Nothing to do: the inbox's stream of wake-ups never ends.
    }
}

/// Periodically closes idle connections and releases their buffers; never returns.
async fn sweep(local: Rc<ArbiterState>) {
    loop {
        tokio::time::sleep(local.connections.sweep_interval()).await;
        local.connections.sweep();
    }
}

/// Periodically reports this arbiter's progress to the thread that detects hung arbiters. Also tells this arbiter's
/// replicas when another arbiter hangs, or the disk is full. Never returns.
async fn beat(local: Rc<ArbiterState>) {
    loop {
        let watchdog = &local.shared.arbiters.watchdog;
        watchdog.beat(local.number);
        let is_disk_full = local.shared.storage.disk.reserve().is_some_and(Reserve::is_disk_full);
        local.supervise(|supervisor, host| {
            supervisor.set_process_hangs(watchdog.is_silent(), host);
            supervisor.set_disk_full(is_disk_full, host);
        });
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
