//! The queues and timers through which the other actors of an arbiter reach the actor of the sessions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::calls::CallsEvent;
use millrace_cluster::leaders::LeadersEvent;
use millrace_cluster::sessions::{Refusal, SessionsEvent, SocketEffect};
use millrace_types::{BrokerId, Instant};

use super::mailbox::Mailbox;
use super::timers::{TimerOwner, TimerSlot, Timers};
use crate::clock::Clock;
use crate::inbox::countdown::Countdown;
use crate::peer::handoff::{SocketEvent, SocketEventQueue};

/// The minimum interval between two log lines that report the same refusal of a session with a peer.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(60);

/// The reason why a peer session was refused, and the time at which the refusal was logged.
type LoggedRefusal = (&'static str, Instant);

/// The queues and timers of the sessions actor, shared with the other actors on its arbiter.
pub(super) struct SessionsHandle {
    pub(super) mailbox: Rc<Mailbox<SocketEvent>>,
    pub(super) arrivals: Arc<SocketEventQueue>,
    pub(super) clock: Clock,
    /// The deadline of the sessions actor's timer.
    due: Cell<Instant>,
    pub(super) leaders_due: Cell<Instant>,
    pub(super) calls_due: Cell<Instant>,
    pub(super) gossip: Rc<GossipTimer>,
    /// Events for the table of partition leaders, which are handled at the end of the next turn.
    pub(super) for_leaders: RefCell<Vec<LeadersEvent>>,
    /// Events for the calls between brokers, which are handled at the end of the next turn.
    pub(super) for_calls: RefCell<Vec<CallsEvent>>,
    /// Socket effects collected during this turn. Each thread of the peer sockets gets its share as one batch.
    pub(super) for_sockets: RefCell<Vec<SocketEffect>>,
    /// Whether the actor is taking a turn.
    pub(super) is_in_turn: Cell<bool>,
    /// Requests to signal when the actor is idle. Each countdown is dropped once the actor has handled all queued
    /// events.
    pub(super) draining: RefCell<Vec<Countdown>>,
    pub(super) next_report: Cell<Instant>,
    /// The last logged refusal of a session, keyed by the peer and by whether the peer (true) or this broker refused.
    refusals: RefCell<BTreeMap<(BrokerId, bool), LoggedRefusal>>,
}

/// The timer of the gossip protocol. When it has fired, the actor handles it at the end of a turn. The actor first
/// handles all gossip datagrams that it has received.
pub(super) struct GossipTimer {
    slot: TimerSlot,
    pub(super) has_fired: Cell<bool>,
    mailbox: Rc<Mailbox<SocketEvent>>,
}

impl TimerOwner for GossipTimer {
    fn slot(&self) -> &TimerSlot {
        &self.slot
    }

    fn fire(&self, _: Instant) {
        self.has_fired.set(true);
        self.mailbox.schedule();
    }
}

impl SessionsHandle {
    pub(super) fn new(timers: &Rc<Timers>, clock: Clock, arrivals: Arc<SocketEventQueue>) -> Self {
        // `Mailbox::new` requires a function that builds a timer event, but this one is never called. The actor's timer
        // fires through `SessionsHandle::fire` instead.
        let mailbox = Rc::new(Mailbox::new(timers.slot(), || SessionsEvent::Timer(Instant::ZERO).into()));
        Self {
            mailbox: Rc::clone(&mailbox),
            arrivals,
            clock,
            due: Cell::new(Instant::NEVER),
            leaders_due: Cell::new(Instant::NEVER),
            calls_due: Cell::new(Instant::NEVER),
            gossip: Rc::new(GossipTimer {
                slot: timers.slot(),
                has_fired: Cell::new(false),
                mailbox: Rc::clone(&mailbox),
            }),
            for_leaders: RefCell::default(),
            for_calls: RefCell::default(),
            for_sockets: RefCell::default(),
            is_in_turn: Cell::new(false),
            draining: RefCell::default(),
            next_report: Cell::new(Instant::ZERO),
            refusals: RefCell::default(),
        }
    }

    /// Queues an event. The first of a turn follows the news of the sockets, so that no busy peer seems silent.
    pub(super) fn push(&self, event: SessionsEvent) {
        if self.waiting() == 0 {
            self.take_arrivals();
        }
        self.mailbox.push(event.into());
    }

    pub(super) fn push_to_leaders(&self, event: LeadersEvent) {
        self.for_leaders.borrow_mut().push(event);
        self.mailbox.schedule();
    }

    pub(super) fn push_to_calls(&self, event: CallsEvent) {
        self.for_calls.borrow_mut().push(event);
        self.mailbox.schedule();
    }

    /// Moves the events that the threads of the peer sockets have queued into the event queue of the sessions actor.
    pub(super) fn take_arrivals(&self) {
        self.arrivals.take().for_each(|arrival| self.mailbox.push(arrival));
        if self.arrivals.has_datagrams() {
            self.mailbox.schedule();
        }
    }

    pub(super) fn gossip_timer(&self) -> Rc<dyn TimerOwner> {
        Rc::<GossipTimer>::clone(&self.gossip)
    }

    pub(super) fn queue_for_sockets(&self, effect: SocketEffect) {
        self.for_sockets.borrow_mut().push(effect);
    }

    /// Drops `countdown` once the actor has handled all queued events and passed the resulting frames to the socket
    /// thread.
    pub(super) fn drain(&self, countdown: Countdown) {
        self.draining.borrow_mut().push(countdown);
        self.mailbox.schedule();
    }

    /// Returns the number of events queued for the sessions actor.
    pub(super) fn waiting(&self) -> usize {
        self.mailbox.len()
    }

    /// Returns the number of events queued for the table of partition leaders.
    pub(super) fn waiting_for_leaders(&self) -> usize {
        self.for_leaders.borrow().len()
    }

    /// Returns the number of events queued for the calls between brokers.
    pub(super) fn waiting_for_calls(&self) -> usize {
        self.for_calls.borrow().len()
    }

    /// Records `at` as the deadline of the sessions actor, and returns the timer for the caller to schedule.
    pub(super) fn timer_for(self: &Rc<Self>, at: Instant) -> Rc<dyn TimerOwner> {
        self.due.set(at);
        Rc::<Self>::clone(self)
    }

    /// Sets the time at which the table of partition leaders gets its next timer event. No exact timer is needed: the
    /// periodic `measure_lag` task wakes the actor soon enough after `at`.
    pub(super) fn wake_leaders_at(&self, at: Instant) {
        self.leaders_due.set(at);
    }

    /// Sets the time at which the oldest call between brokers expires. The `measure_lag` task wakes the actor for it.
    pub(super) fn wake_calls_at(&self, at: Instant) {
        self.calls_due.set(at);
    }

    /// Publishes the session statistics at the end of this turn.
    pub(super) fn report_now(&self) {
        self.next_report.set(Instant::ZERO);
    }

    /// Logs a refused session, unless the same reason was logged recently: a refused broker reconnects many times a
    /// second, which would flood the log.
    pub(super) fn log_refusal(&self, broker: BrokerId, by_remote: bool, reason: Refusal) {
        let now = self.clock.instant();
        let name = reason.name();
        let mut refusals = self.refusals.borrow_mut();
        let is_recent = |(logged, at): &LoggedRefusal| *logged == name && now < at.after(REFUSAL_INTERVAL);
        if refusals.get(&(broker, by_remote)).is_some_and(is_recent) {
            return;
        }
        refusals.insert((broker, by_remote), (name, now));
        let why = reason.explain();
        if reason.needs_operator() {
            tracing::error!(%broker, by_remote, why, "peer session refused; operator action needed");
        } else {
            tracing::warn!(%broker, by_remote, why, "peer session refused");
        }
    }
}

impl TimerOwner for SessionsHandle {
    fn slot(&self) -> &TimerSlot {
        self.mailbox.slot()
    }

    /// Queues the frames received so far, then a `Lag` event that says how late the timer fired, and only then the
    /// timer event.
    ///
    /// The order matters: a busy broker that saw the timer first would conclude that its peers were silent, although
    /// their frames were only waiting to be handled.
    fn fire(&self, at: Instant) {
        self.take_arrivals();
        let now = self.clock.instant().max(at);
        self.push(SessionsEvent::Lag(now.since(self.due.get())));
        self.push(SessionsEvent::Timer(now));
    }
}
