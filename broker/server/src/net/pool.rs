//! A bounded amount of memory that connections reserve, and wait for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The waiter that gets memory next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextWaiter {
    Oldest,
    /// One of the smallest, by powers of two: the newest and the oldest of them in turn. The newest need not wait for a
    /// crowd that has stalled, and the oldest is not passed for ever.
    Smallest,
}

/// Memory of a fixed size.
///
/// Any reservation fits while at most half is in use. So a request above the size is served too, and holders that wait
/// for more cannot block each other, as long as they have only *spare* memory: that from the first half.
#[derive(Debug)]
pub(super) struct Pool {
    size: usize,
    turn: NextWaiter,
    /// Changes only under the lock.
    used: AtomicUsize,
    queue: Mutex<Queue>,
}

/// Each connection has at most one entry.
#[derive(Debug, Default)]
struct Queue {
    /// By class of size, and number of arrival.
    waiting: BTreeMap<(u32, u64), (usize, oneshot::Sender<Reservation>)>,
    last: u64,
    is_newest_next: bool,
}

impl Queue {
    fn next(&self) -> Option<((u32, u64), usize)> {
        let (&(class, _), _) = self.waiting.first_key_value()?;
        let mut same = self.waiting.range(..=(class, u64::MAX)).map(|(key, (bytes, _))| (*key, *bytes));
        if self.is_newest_next { same.next_back() } else { same.next() }
    }
}

/// Bytes of a pool, until this is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    pool: Arc<Pool>,
    bytes: usize,
}

/// A place in the queue, until this is dropped.
struct WaiterGuard<'a>(&'a Arc<Pool>, (u32, u64));

impl Pool {
    pub(super) fn new(size: usize, turn: NextWaiter) -> Arc<Self> {
        Arc::new(Self { size, turn, used: AtomicUsize::new(0), queue: Mutex::default() })
    }

    pub(super) const fn size(&self) -> usize {
        self.size
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.lock().waiting.len()
    }

    /// Whether more than half is in use.
    pub(super) fn is_crowded(&self) -> bool {
        self.used() > self.size / 2
    }

    fn fits(&self, bytes: usize) -> bool {
        self.used() + bytes <= self.size || !self.is_crowded()
    }

    fn take(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Reservation { pool: Arc::clone(self), bytes }
    }

    /// Whether more than the size is in use.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.used() > self.size
    }

    /// Counts memory that is in use already, whether it fits or not.
    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Reservation {
        let _locked = self.queue.lock();
        self.take(bytes)
    }

    /// Reserves spare memory.
    pub(super) fn try_spare(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let _locked = self.queue.lock();
        (self.used() + bytes <= self.size / 2).then(|| self.take(bytes))
    }

    /// Reserves memory, if that overtakes no waiter.
    pub(super) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let queue = self.queue.lock();
        (queue.waiting.is_empty() && self.fits(bytes)).then(|| self.take(bytes))
    }

    /// Waits for memory. Dropping the future leaves the queue.
    pub(super) async fn reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let (grant, granted) = oneshot::channel();
        let mut place =
            WaiterGuard(self, (if self.turn == NextWaiter::Smallest { bytes.max(1).ilog2() } else { 0 }, 0));
        self.change(|queue| {
            queue.last += 1;
            place.1.1 = queue.last;
            queue.waiting.insert(place.1, (bytes, grant));
        });
        granted.await.ok()
    }

    /// Runs `change` under the lock, and serves the waiters that fit afterwards.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut Queue)) {
        let (mut queue, mut served) = (self.queue.lock(), Vec::new());
        change(&mut queue);
        while let Some((key, _)) = queue.next().filter(|(_, bytes)| self.fits(*bytes))
            && let Some((bytes, grant)) = queue.waiting.remove(&key)
        {
            queue.is_newest_next ^= self.turn == NextWaiter::Smallest;
            served.push((grant, self.take(bytes)));
        }
        // A waiter that has just left drops its reservation, which takes the lock.
        drop(queue);
        served.into_iter().for_each(|(grant, reservation)| drop(grant.send(reservation)));
    }
}

impl Reservation {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pool.change(|_| _ = self.pool.used.fetch_sub(self.bytes, Ordering::Relaxed));
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.change(|queue| drop(queue.waiting.remove(&self.1)));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn spare_memory_is_half_of_the_pool_and_leaves_room_for_any_request() {
        let pool = Pool::new(100, NextWaiter::Oldest);
        let spare = pool.try_spare(50);
        assert!(spare.is_some() && pool.try_spare(1).is_none());
        let huge = pool.try_reserve(1_000);
        assert!(huge.is_some() && pool.try_reserve(1).is_none());
        drop((spare, huge));
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn waiters_are_served_in_turn() {
        for (turn, expected) in [(NextWaiter::Oldest, [0, 1, 2, 3]), (NextWaiter::Smallest, [2, 3, 0, 1])] {
            let pool = Pool::new(100, turn);
            let mut held = pool.try_reserve(100);
            let mut waiters: Vec<_> =
                [90, 90, 60, 90].into_iter().map(|bytes| Box::pin(pool.reserve(bytes))).zip(0..).collect();
            assert!(waiters.iter_mut().all(|(waiter, _)| waiter.now_or_never().is_none()));
            for next in expected {
                drop(held.take());
                let at = waiters.iter().position(|(_, number)| *number == next).unwrap();
                held = waiters.remove(at).0.now_or_never().expect("it is served");
            }
        }
    }

    #[test]
    fn a_waiter_is_not_overtaken_and_may_leave_at_any_time() {
        let pool = Pool::new(100, NextWaiter::Oldest);
        let held = pool.try_reserve(90);
        let mut waiters = [(); 2].map(|()| Box::pin(pool.reserve(60)));
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()) && pool.try_reserve(1).is_none());
        let [served, waiting] = waiters;
        drop((waiting, held));
        assert_eq!((pool.used(), pool.waiting()), (60, 0));
        drop(served);
        assert_eq!(pool.used(), 0);
    }
}
