//! Bounds the bytes of one user's unanswered Produce requests, over all its connections (security S17).
//!
//! The limit of a connection alone is not enough: a user with a hundred connections could queue a hundred times as many
//! records in front of the disk, and other users would wait behind them. At the bound, each connection keeps the one
//! request that it has just read, and reads no further. These requests then pass in the order of their arrival.
//!
//! Anonymous clients have no bound, because they may be many unrelated applications.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actix_rt::task::JoinHandle;
use bytes::Bytes;
use millrace_types::Principal;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The first two bytes of a Produce request, which are its API key.
const PRODUCE: [u8; 2] = [0, 0];

/// The free bytes of each user that has a producing connection.
#[derive(Debug)]
pub struct InFlight {
    /// `principal.max.in.flight.bytes`; 0 for no bound.
    bound: u32,
    /// One permit of a semaphore is one byte. The number counts the connections that use the semaphore.
    users: Mutex<BTreeMap<Principal, (Arc<Semaphore>, usize)>>,
    waits: AtomicU64,
}

impl InFlight {
    pub(crate) fn new(bound: u32) -> Arc<Self> {
        Arc::new(Self { bound, users: Mutex::default(), waits: AtomicU64::new(0) })
    }

    /// Returns the number of requests that have had to wait since the start.
    pub fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }

    fn join(&self, user: &Principal) -> Arc<Semaphore> {
        let mut users = self.users.lock();
        let new = || (Arc::new(Semaphore::new(self.bound as usize)), 0);
        let (free, connections) = users.entry(user.without_groups()).or_insert_with(new);
        *connections += 1;
        Arc::clone(free)
    }

    fn leave(&self, user: &Principal) {
        let user = &user.without_groups();
        let mut users = self.users.lock();
        match users.get_mut(user) {
            Some((_, connections @ 2..)) => *connections -= 1,
            _ => drop(users.remove(user)),
        }
    }
}

/// A Produce request that waits until its user has room.
struct ParkedProduce {
    frame: Bytes,
    granted: Rc<Cell<Option<OwnedSemaphorePermit>>>,
    task: JoinHandle<()>,
}

/// One connection's part of its user's bytes in flight.
pub(crate) struct UserBytes {
    all: Arc<InFlight>,
    /// Set by the first Produce request. A connection's user never changes after its login.
    user: Option<(Principal, Arc<Semaphore>)>,
    held: Option<OwnedSemaphorePermit>,
    parked: Option<ParkedProduce>,
    wake: Rc<dyn Fn()>,
}

impl UserBytes {
    /// `wake` is called when [`UserBytes::resume`] has a request to return.
    pub(crate) fn new(all: &Arc<InFlight>, wake: impl Fn() + 'static) -> Self {
        Self { all: Arc::clone(all), user: None, held: None, parked: None, wake: Rc::new(wake) }
    }

    /// Returns `frame` if it may be served now. Otherwise keeps it, and the caller must not read another one meanwhile.
    pub(crate) fn admit(&mut self, frame: Bytes, user: &Principal) -> Option<Bytes> {
        if user.is_anonymous() || self.all.bound == 0 || !frame.starts_with(&PRODUCE) {
            return Some(frame);
        }
        let free = Arc::clone(&self.user.get_or_insert_with(|| (user.clone(), self.all.join(user))).1);
        // A request above the bound takes all of it, and so is served alone.
        let bytes = u32::try_from(frame.len()).unwrap_or(u32::MAX).min(self.all.bound);
        if let Ok(permit) = Arc::clone(&free).try_acquire_many_owned(bytes) {
            self.hold(permit);
            return Some(frame);
        }
        self.all.waits.fetch_add(1, Ordering::Relaxed);
        let granted = Rc::new(Cell::new(None));
        let slot = Rc::clone(&granted);
        let wake = Rc::clone(&self.wake);
        let task = actix_rt::spawn(async move {
            slot.set(free.acquire_many_owned(bytes).await.ok());
            wake();
        });
        self.parked = Some(ParkedProduce { frame, granted, task });
        None
    }

    /// Whether the connection has produced as a user with a bound.
    pub(crate) const fn is_bounded(&self) -> bool {
        self.user.is_some()
    }

    /// Returns the size of the request that waits for room, if there is one.
    pub(crate) fn parked(&self) -> Option<usize> {
        self.parked.as_ref().map(|parked| parked.frame.len())
    }

    /// Returns the request that has waited, once there is room for it.
    pub(crate) fn resume(&mut self) -> Option<Bytes> {
        let permit = self.parked.as_ref()?.granted.take()?;
        self.hold(permit);
        self.parked.take().map(|parked| parked.frame)
    }

    /// Frees the bytes of answered requests. `in_flight` returns the bytes of the requests that still count.
    pub(crate) fn release(&mut self, in_flight: impl FnOnce() -> usize) {
        if let Some(held) = &mut self.held {
            drop(held.split(held.num_permits().saturating_sub(in_flight())));
        }
    }

    fn hold(&mut self, permit: OwnedSemaphorePermit) {
        match &mut self.held {
            Some(held) => held.merge(permit),
            None => self.held = Some(permit),
        }
    }
}

impl Drop for UserBytes {
    fn drop(&mut self) {
        self.parked.iter().for_each(|parked| parked.task.abort());
        self.user.iter().for_each(|(user, _)| self.all.leave(user));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn produce(bytes: usize) -> Bytes {
        vec![0; bytes].into()
    }

    /// Lets the tasks of parked requests run.
    async fn settle() {
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
    }

    #[test]
    fn the_connections_of_a_user_share_one_bound_and_take_turns() {
        actix_rt::System::new().block_on(async {
            let all = InFlight::new(100);
            let alice = Principal::user("alice");
            let woken = Rc::new(Cell::new(0));
            let [mut first, mut second, mut third, mut other] = [(); 4].map(|()| {
                let woken = Rc::clone(&woken);
                UserBytes::new(&all, move || woken.set(woken.get() + 1))
            });
            assert!(first.admit(produce(80), &alice).is_some());
            assert!(second.admit(produce(500), &alice).is_none());
            settle().await;
            assert!(third.admit(Bytes::from_static(&[0, 12, 0, 0]), &alice).is_some(), "a heartbeat passes");
            assert!(third.admit(produce(10), &alice).is_none(), "a small request does not overtake");
            assert!(other.admit(produce(100), &Principal::user("bob")).is_some());
            first.release(|| 1);
            settle().await;
            assert_eq!((woken.get(), second.parked(), second.resume()), (0, Some(500), None));
            first.release(|| 0);
            settle().await;
            assert_eq!((woken.get(), second.resume(), third.resume()), (1, Some(produce(500)), None));
            drop(second);
            settle().await;
            assert_eq!(third.resume(), Some(produce(10)), "a closed connection frees its bytes");
            assert!(first.admit(produce(100), &alice).is_none());
            settle().await;
            drop(first);
            settle().await;
            assert!(third.admit(produce(90), &alice).is_some(), "a closed connection leaves the queue");
            drop((third, other));
            assert!(all.users.lock().is_empty());
        });
    }

    #[test]
    fn anonymous_clients_have_no_bound() {
        let mut connection = UserBytes::new(&InFlight::new(100), || ());
        assert!((0..3).all(|_| connection.admit(produce(100), &Principal::anonymous()).is_some()));
    }
}
