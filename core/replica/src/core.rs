//! The interface of a core (a deterministic state machine), and the duties of the host that runs it.
//!
//! A core is a deterministic state machine: it owns its state, has no clock, thread, socket, file handle or random
//! source, and has a single entry point. It has two kinds of host: an actor in the real broker, and the simulator. Both
//! carry out effects with the code in `core/node/src/host/`.
//!
//! # The host's duties, in order
//!
//! After each [`Core::step`] the host carries out the effects **in the order they were pushed**:
//!
//! 1. *Persist.* `WriteWal` records go to the write-ahead log and `Flush` work to the storage threads; both complete
//!    later, as events. A core never pushes an effect that depends on data that is not yet durable: it keeps the answer
//!    until the completion comes back.
//! 2. *Answer and call.* `Answer`, `Call` and `Send` leave in the order pushed; two calls to one callee arrive in that
//!    order.
//! 3. *Timer.* The latest `Timer` replaces the earlier one. A core tolerates a timer that fires early or twice.
//!
//! An effect that cannot be carried out (a full queue, a callee that is gone) comes back as the event that reports its
//! failure; it is never dropped silently.

use millrace_types::Now;

/// A deterministic state machine, hosted by an actor or by the simulator.
pub trait Core {
    /// The inputs of the state machine.
    type Event;
    /// The actions that the state machine can request from its host.
    type Effect;

    /// Takes one event at the time `now` and pushes the effects that follow onto `out`.
    fn step(&mut self, now: Now, event: Self::Event, out: &mut Vec<Self::Effect>);
}
