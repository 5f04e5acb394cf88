//! Lets connections reserve the memory of a [`Pool`], and wait for it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use millrace_pools::{Account, Charge, Owner, Pool};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The waiter of an owner that gets memory next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextWaiter {
    Oldest,
    /// One of the smallest, by powers of two: the newest and the oldest of them in turn. The newest need not wait for a
    /// crowd that has stalled, and the oldest is not passed for ever.
    Smallest,
}

/// A pool with a queue for each owner that waits. The owners whose next waiter [`fits`] take turns.
///
/// Any reservation fits while at most half is in use. So a request above the size is served too, and holders that wait
/// for more cannot block each other, as long as they have only *spare* memory: that from the first half.
#[derive(Debug)]
pub(super) struct QueuedPool {
    /// Its charges change only under the lock.
    pub(super) pool: Pool,
    turn: NextWaiter,
    queues: Mutex<Queues>,
}

/// Invariant: no queue is empty, and the next waiter of none fits.
#[derive(Debug, Default)]
struct Queues {
    in_turn: VecDeque<Queue>,
    last: u64,
}

/// Each connection has at most one entry.
#[derive(Debug)]
struct Queue {
    account: Account,
    /// By class of size, and number of arrival.
    waiting: BTreeMap<(u32, u64), (usize, oneshot::Sender<Reservation>)>,
    is_newest_next: bool,
}

impl Queues {
    fn position(&self, account: &Account) -> Option<usize> {
        self.in_turn.iter().position(|queue| queue.account.owner() == account.owner())
    }
}

impl Queue {
    /// Returns the next waiter, if it fits.
    fn next(&self) -> Option<(u32, u64)> {
        let (&(class, _), _) = self.waiting.first_key_value()?;
        let mut same = self.waiting.range(..=(class, u64::MAX));
        let (key, (bytes, _)) = if self.is_newest_next { same.next_back()? } else { same.next()? };
        fits(&self.account, *bytes).then_some(*key)
    }
}

/// Whether the owner may reserve `bytes`.
///
/// The room that one owner leaves can be less than one request. So an owner with at most half of the pool may overdraw
/// it. An overdrawn pool still serves an owner with any room, and one request of an administrator.
pub(crate) fn fits(account: &Account, bytes: usize) -> bool {
    let size = account.pool().size();
    let held = account.held();
    let room = account.room();
    let has_reserve = room > 0 || (held == 0 && account.owner().is_privileged());
    bytes <= room || (held <= size / 2 && (account.pool().used() <= size || (has_reserve && bytes <= size)))
}

/// One owner's access to a [`QueuedPool`].
#[derive(Debug, Clone)]
pub(super) struct QueuedAccount {
    pub(super) all: Arc<QueuedPool>,
    account: Account,
}

/// Bytes of a pool, until this is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    pub(super) all: Arc<QueuedPool>,
    charge: Charge,
}

/// A place in the queue, until this is dropped.
struct WaiterGuard<'a>(&'a QueuedAccount, (u32, u64));

impl QueuedPool {
    pub(super) fn new(pool: Pool, turn: NextWaiter) -> Arc<Self> {
        Arc::new(Self { pool, turn, queues: Mutex::default() })
    }

    pub(super) fn account(self: &Arc<Self>, owner: &Owner) -> QueuedAccount {
        QueuedAccount { all: Arc::clone(self), account: self.pool.account(owner) }
    }

    pub(super) fn waiting(&self) -> usize {
        self.queues.lock().in_turn.iter().map(|queue| queue.waiting.len()).sum()
    }

    fn take(self: &Arc<Self>, account: &Account, bytes: usize) -> Reservation {
        Reservation { all: Arc::clone(self), charge: account.charge(bytes) }
    }

    /// Runs `change` under the lock, and serves the waiters that fit afterwards.
    fn change(self: &Arc<Self>, change: impl FnOnce(&mut Queues)) {
        let mut queues = self.queues.lock();
        let mut served = Vec::new();
        change(&mut queues);
        while let Some(at) = queues.in_turn.iter().position(|queue| queue.next().is_some())
            && let Some(mut queue) = queues.in_turn.remove(at)
        {
            let next = queue.next().and_then(|key| queue.waiting.remove(&key));
            served.extend(next.map(|(bytes, grant)| (grant, self.take(&queue.account, bytes))));
            queue.is_newest_next ^= self.turn == NextWaiter::Smallest;
            if !queue.waiting.is_empty() {
                queues.in_turn.push_back(queue);
            }
        }
        // A waiter that has just left drops its reservation, which takes the lock.
        drop(queues);
        served.into_iter().for_each(|(grant, reservation)| drop(grant.send(reservation)));
    }
}

/// Whether more than half is in use, and the owner holds at least as much as it may add.
fn crowds(account: &Account) -> bool {
    account.pool().used() > account.pool().size() / 2 && account.held() >= account.room()
}

impl QueuedAccount {
    pub(super) fn owner(&self) -> &Owner {
        self.account.owner()
    }

    /// See [`crowds`].
    pub(super) fn crowds(&self) -> bool {
        crowds(&self.account)
    }

    /// Whether more than the size is in use, and the owner has no room.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.all.pool.used() > self.all.pool.size() && self.account.room() == 0
    }

    pub(super) fn count_refusal(&self) {
        drop(self.account.refuse());
    }

    /// Counts memory that is in use already, whether it fits or not.
    pub(super) fn charge(&self, bytes: usize) -> Reservation {
        let _locked = self.all.queues.lock();
        self.all.take(&self.account, bytes)
    }

    /// Reserves spare memory.
    pub(super) fn try_spare(&self, bytes: usize) -> Option<Reservation> {
        let _locked = self.all.queues.lock();
        (self.all.pool.used() + bytes <= self.all.pool.size() / 2).then(|| self.all.take(&self.account, bytes))
    }

    /// Reserves memory, if that overtakes no waiter of the same owner.
    pub(super) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let queues = self.all.queues.lock();
        let account = &self.account;
        (queues.position(account).is_none() && fits(account, bytes)).then(|| self.all.take(account, bytes))
    }

    /// Waits for memory. Dropping the future leaves the queue.
    pub(super) async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let (grant, granted) = oneshot::channel();
        let class = if self.all.turn == NextWaiter::Smallest { bytes.max(1).ilog2() } else { 0 };
        let mut place = WaiterGuard(self, (class, 0));
        self.all.change(|queues| {
            queues.last += 1;
            place.1.1 = queues.last;
            if !fits(&self.account, bytes) {
                self.count_refusal();
            }
            if let Some(at) = queues.position(&self.account) {
                queues.in_turn[at].waiting.insert(place.1, (bytes, grant));
            } else {
                let waiting = BTreeMap::from([(place.1, (bytes, grant))]);
                queues.in_turn.push_back(Queue { account: self.account.clone(), waiting, is_newest_next: false });
            }
        });
        granted.await.ok()
    }
}

impl Reservation {
    pub(super) const fn bytes(&self) -> usize {
        self.charge.amount()
    }

    /// As [`QueuedAccount::charge`], for the same pool and owner.
    pub(super) fn charge_beside(&self, bytes: usize) -> Self {
        let _locked = self.all.queues.lock();
        self.all.take(self.charge.account(), bytes)
    }

    /// Whether a waiter needs this memory. A modest owner is not to blame for the waiters of other owners.
    pub(super) fn is_awaited(&self) -> bool {
        let queues = self.all.queues.lock();
        let account = self.charge.account();
        !queues.in_turn.is_empty() && (crowds(account) || queues.position(account).is_some())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Self { all, charge } = self;
        all.change(|_| charge.set(0));
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.all.change(|queues| {
            let Some(at) = queues.position(&self.0.account) else { return };
            queues.in_turn[at].waiting.remove(&self.1);
            if queues.in_turn[at].waiting.is_empty() {
                queues.in_turn.remove(at);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use millrace_pools::Kind;

    use super::*;

    fn lone(turn: NextWaiter) -> QueuedAccount {
        QueuedPool::new(Pool::new(Kind::Requests, 100), turn).account(&Owner::User("red".into()))
    }

    #[test]
    fn an_owner_without_room_blocks_no_other() {
        for bytes in [87, 1_000] {
            let red = lone(NextWaiter::Oldest);
            let [blue, broker] = [Owner::User("blue".into()), Owner::Broker].map(|owner| red.all.account(&owner));
            let held = red.try_reserve(bytes).unwrap();
            let mut waiter = Box::pin(red.reserve(1));
            assert!((&mut waiter).now_or_never().is_none() && held.is_awaited());
            assert!(!blue.try_reserve(1).unwrap().is_awaited());
            let large = blue.reserve(40).now_or_never().flatten();
            assert!(large.is_some() && blue.try_reserve(1).is_none() && broker.try_reserve(40).is_some());
            drop(held);
            assert!(waiter.now_or_never().is_some());
        }
    }

    #[test]
    fn spare_memory_is_half_of_the_pool_and_leaves_room_for_any_request() {
        let pool = lone(NextWaiter::Oldest);
        let spare = pool.try_spare(50);
        assert!(spare.is_some() && pool.try_spare(1).is_none());
        let huge = pool.try_reserve(1_000);
        assert!(huge.is_some() && pool.try_reserve(1).is_none());
        drop((spare, huge));
        assert_eq!(pool.all.pool.used(), 0);
    }

    #[test]
    fn waiters_are_served_in_turn() {
        for (turn, expected) in [(NextWaiter::Oldest, [0, 1, 2, 3]), (NextWaiter::Smallest, [2, 3, 0, 1])] {
            let pool = lone(turn);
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
        let pool = lone(NextWaiter::Oldest);
        let held = pool.try_reserve(90);
        let mut waiters = [(); 2].map(|()| Box::pin(pool.reserve(60)));
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()) && pool.try_reserve(1).is_none());
        let [served, waiting] = waiters;
        drop((waiting, held));
        assert_eq!((pool.all.pool.used(), pool.all.waiting()), (60, 0));
        drop(served);
        assert_eq!(pool.all.pool.used(), 0);
    }
}
