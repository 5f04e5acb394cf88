//! The actor of the sessions with other brokers. It exchanges frames with the threads of the peer sockets.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::calls::CallsEvent;
use millrace_cluster::leaders::LeadersEvent;
use millrace_cluster::sessions::SessionsEvent;
use millrace_node::host::{GossipInput, HostedSessions};
use millrace_types::{Instant, Now};

use super::arbiter::{ArbiterHost, ArbiterState};
use super::sessions_handle::SessionsHandle;
use super::turn::{self, Behaviour, TurnOutcome};
use crate::inbox::budget::Charge;
use crate::metrics::gauge_value;
use crate::peer::handoff::{SocketEvent, SocketEventQueue, SocketQueue};
use crate::state::PeerReport;

/// How often the session statistics for metrics and the HTTP interface are published while no session changes.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// Everything needed to start the sessions actor.
pub(crate) struct SessionsParts {
    pub(crate) hosted: HostedSessions,
    /// The queue to the threads of the peer sockets.
    pub(crate) sockets: Arc<SocketQueue>,
    /// The queue of events from the threads of the peer sockets.
    pub(crate) arrivals: Arc<SocketEventQueue>,
    /// How often the arbiter measures how late its timers are.
    pub(crate) lag_interval: Duration,
}

/// Starts the actor on the calling thread's arbiter.
pub(super) fn start(local: &Rc<ArbiterState>, parts: SessionsParts) {
    let SessionsParts { hosted, sockets, arrivals, lag_interval } = parts;
    let handle = Rc::new(SessionsHandle::new(&local.timers, local.shared.clock, arrivals));
    let mailbox = Rc::clone(&handle.mailbox);
    let is_first = local.sessions.set(Rc::clone(&handle)).is_ok();
    debug_assert!(is_first, "a broker has one actor for its sessions");
    handle.push(SessionsEvent::Start);
    turn::start(SessionsActor { hosted, handle: Rc::clone(&handle), sockets, charges: Vec::new() }, mailbox, local);
    handle.take_arrivals();
    actix_rt::spawn(measure_lag(handle, lag_interval));
}

/// Periodically measures how late this arbiter's timers fire, and tells the sessions core; never returns.
async fn measure_lag(handle: Rc<SessionsHandle>, interval: Duration) {
    loop {
        let due = handle.clock.instant().after(interval);
        tokio::time::sleep(interval).await;
        handle.push(SessionsEvent::Lag(handle.clock.instant().since(due)));
    }
}

struct SessionsActor {
    hosted: HostedSessions,
    handle: Rc<SessionsHandle>,
    sockets: Arc<SocketQueue>,
    /// The charges of this turn's frames. Their end tells a connection that later frames cannot overtake these.
    charges: Vec<Charge>,
}

impl Behaviour for SessionsActor {
    type Event = SocketEvent;

    const TAKES_BACKLOG: bool = true;

    fn step(&mut self, now: Now, arrival: SocketEvent, local: &Rc<ArbiterState>) {
        self.handle.is_in_turn.set(true);
        if matches!(arrival.event, SessionsEvent::Lag(_)) && self.handle.leaders_due.get() <= now.instant {
            self.handle.leaders_due.set(Instant::NEVER);
            self.hosted.step_leaders(now, LeadersEvent::Timer, &mut ArbiterHost(local));
        }
        self.hosted.step(now, arrival.event, &mut ArbiterHost(local));
        self.charges.extend(arrival.charge);
    }

    fn end_turn(&mut self, now: Now, local: &Rc<ArbiterState>) -> TurnOutcome {
        self.handle.is_in_turn.set(true);
        for event in self.handle.for_leaders.take() {
            self.hosted.step_leaders(now, event, &mut ArbiterHost(local));
        }
        let is_due = self.handle.calls_due.get() <= now.instant;
        if is_due {
            self.handle.calls_due.set(Instant::NEVER);
        }
        for event in self.handle.for_calls.take().into_iter().chain(is_due.then_some(CallsEvent::Timer)) {
            self.hosted.step_calls(now, event, &mut ArbiterHost(local));
        }
        let datagrams = self.handle.arrivals.take_datagrams().into_iter().map(GossipInput::Datagram);
        for input in datagrams.chain(self.handle.gossip.has_fired.take().then_some(GossipInput::Timer)) {
            self.hosted.step_gossip(now, input, &mut ArbiterHost(local));
        }
        self.hosted.end_turn(now, &mut ArbiterHost(local));
        self.handle.is_in_turn.set(false);
        self.sockets.send(&mut self.handle.for_sockets.borrow_mut());
        if !self.charges.is_empty() {
            local.send_output();
            self.charges.clear();
        }
        if now.instant >= self.handle.next_report.get() {
            self.handle.next_report.set(now.instant.after(REPORT_INTERVAL));
            local
                .shared
                .meters
                .routed_calls
                .set(gauge_value(self.hosted.pending_calls() + local.shared.peers.calls.pending()));
            let core = self.hosted.core();
            let outlets = &local.shared.peers.outlets;
            let sessions = core.status().map(|(broker, status)| (broker, outlets.complete(broker, status))).collect();
            local.shared.peers.set_report(PeerReport { sessions, waiting: core.waiting() });
        }
        if self.handle.waiting() == 0 {
            self.handle.draining.borrow_mut().clear();
        }
        TurnOutcome::Wait
    }
}
