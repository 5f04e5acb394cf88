//! Virtual time, and the queue of events.

use millrace_support::Scheduler;

/// A moment in microseconds of virtual time.
pub type Micros = u64;

/// The queue of events, ordered by [`Micros`].
///
/// Simultaneous events are ordered randomly, so that no code can rely on an order that the real hosts do not guarantee.
/// Events that must stay in order need distinct times.
pub type Queue<E> = Scheduler<E>;
