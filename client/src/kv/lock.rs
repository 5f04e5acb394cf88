//! Acquires locks, renews them in the background, and tells the holder when it must stop.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_types::Offset;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, sleep_until, timeout_at};

use super::front::OTHER_REPLY;
use super::{LockConfig, Store, Write};
use crate::core::kv::{Grant, Reply};
use crate::error::{ClientError, Result};

/// A lock that this process has acquired. Dropping it releases the lock in the background.
///
/// A process can be paused right after any look at the clock, and the clock may stop while its machine is suspended.
/// So only [`Lock::write`], or a system that checks [`Lock::token`], is safe from a former holder.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    held: Arc<Held>,
    /// Ends the background task, which releases the lock and sends the result to the enclosed channel.
    end: oneshot::Sender<oneshot::Sender<Result<()>>>,
}

#[derive(Debug)]
struct Held {
    store: Store,
    state: watch::Sender<State>,
}

#[derive(Debug)]
struct State {
    grant: Grant,
    /// The error of the last renewal. A failed fence stays, because the lock is then lost for good.
    error: Option<ClientError>,
}

impl State {
    fn refusal(&self) -> Option<&ClientError> {
        self.error.as_ref().filter(|error| error.is_lock_lost())
    }
}

impl Store {
    /// Acquires a lock, or returns `None` if it has a holder.
    ///
    /// # Errors
    /// The errors of [`Store::acquire`].
    pub async fn try_acquire(&self, lock: LockConfig) -> Result<Option<Lock>> {
        self.acquire_within(lock, Duration::ZERO).await
    }

    /// Waits until the lock is free, and acquires it. Waiters have no guaranteed order.
    ///
    /// # Errors
    /// `lock` is invalid, or the leader refuses it or does not respond for `api_timeout`. After an unknown outcome or
    /// a dropped future, the lock may be held for nobody until its lease ends.
    pub async fn acquire(&self, lock: LockConfig) -> Result<Lock> {
        let acquired = self.acquire_within(lock, Duration::MAX).await?;
        acquired.ok_or_else(|| ClientError::timeout("acquiring the lock", None))
    }

    /// Acquires a lock, or returns `None` if it still has a holder after `timeout`.
    ///
    /// # Errors
    /// The errors of [`Store::acquire`].
    pub async fn acquire_within(&self, lock: LockConfig, timeout: Duration) -> Result<Option<Lock>> {
        let begun = self.host.instant();
        let left = || timeout.saturating_sub(self.host.instant() - begun);
        loop {
            let wait = left();
            let acquired = match self.host.call(|core, now| core.acquire(now, lock.clone(), wait)).await {
                Ok(Reply::Granted(grant)) => Lock::start(self.clone(), grant),
                Ok(_) => return Err(OTHER_REPLY),
                Err(error) if error.unmet().is_some() => return Ok(None),
                Err(error) => return Err(error),
            };
            // After retries the lease counts from an early attempt, and too little of it may be left to begin work.
            let is_fresh = self.host.instant() + lock.ttl / 2 <= acquired.held_until();
            match if is_fresh { Ok(()) } else { acquired.renew().await } {
                Ok(()) => return Ok(Some(acquired)),
                Err(error) if error.is_lock_lost() && !left().is_zero() => {}
                Err(error) => return Err(ClientError::NotDelivered { cause: Box::new(error), possibly_written: true }),
            }
        }
    }
}

impl Lock {
    fn start(store: Store, grant: Grant) -> Self {
        let held = Arc::new(Held { store, state: watch::Sender::new(State { grant, error: None }) });
        let (end, ended) = oneshot::channel();
        let lock = Self { held: Arc::clone(&held), end };
        tokio::spawn(async move {
            let caller = tokio::select! {
                caller = ended => caller,
                never = held.keep() => match never {},
            };
            let grant = held.grant();
            let released = held.store.host.call(|core, now| core.release(now, &grant)).await;
            if let Ok(caller) = caller {
                let _ignored = caller.send(released.map(drop));
            }
        });
        lock
    }

    /// The fencing token. Each later holder has a greater one.
    #[must_use]
    pub fn token(&self) -> Offset {
        self.held.state.borrow().grant.token
    }

    /// The time before which the lease cannot run out. It is in the past once the leader has refused the token.
    ///
    /// It counts from before the first attempt of the last grant or renewal, and leaves 5% of the `ttl` for the drift
    /// of clocks. A client that overwrites or deletes the lock's key ends the lock earlier.
    #[must_use]
    pub fn held_until(&self) -> Instant {
        let state = self.held.state.borrow();
        let until = if state.refusal().is_some() { millrace_types::Instant::ZERO } else { state.grant.held_until() };
        self.held.store.host.instant_of(until)
    }

    /// Whether [`Lock::held_until`] is in the future.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.held.store.host.instant() < self.held_until()
    }

    /// Waits until only `notice` is left before [`Lock::held_until`], and returns the cause. The holder must then stop
    /// its work. A `notice` above a third of the `ttl` leaves renewals too little time.
    pub async fn lost(&self, notice: Duration) -> ClientError {
        let mut changes = self.held.state.subscribe();
        while let Some(at) = self.held_until().checked_sub(notice).filter(|at| self.held.store.host.instant() < *at) {
            let _either = timeout_at(at.into(), changes.changed()).await;
        }
        let state = changes.borrow();
        state.refusal().cloned().unwrap_or_else(|| ClientError::timeout("renewing the lock", state.error.clone()))
    }

    /// Begins the lease anew. Success shows that the lock was held all the time, even after [`Lock::held_until`].
    ///
    /// # Errors
    /// The errors of [`Store::write`]. A failed condition means that the lock is lost.
    pub async fn renew(&self) -> Result<()> {
        self.held.renew().await
    }

    /// Writes like [`Store::write`], but only if the leader finds the lock held with this token. This fence replaces
    /// any other on `writes`.
    ///
    /// # Errors
    /// The errors of that function. [`Condition::Fence`](super::Condition::Fence) means that the lock is lost.
    pub async fn write(&self, writes: impl IntoIterator<Item = Write>) -> Result<Offset> {
        let grant = self.held.grant();
        let writes: Vec<Write> = writes.into_iter().map(|write| grant.fence(write)).collect();
        let written = self.held.store.write(writes).await;
        if let Some(error) = written.as_ref().err().filter(|error| error.is_lock_lost()) {
            self.held.state.send_modify(|state| state.error = Some(error.clone()));
        }
        written
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// The errors of [`Store::write`]. A failed condition means that the lock was lost before.
    pub async fn release(self) -> Result<()> {
        let (caller, released) = oneshot::channel();
        let _ignored = self.end.send(caller);
        released.await.unwrap_or(Err(ClientError::Closed))
    }
}

impl Held {
    fn grant(&self) -> Grant {
        self.state.borrow().grant.clone()
    }

    async fn renew(&self) -> Result<()> {
        let grant = self.grant();
        let reply = self.store.host.call(|core, now| core.renew(now, &grant)).await;
        self.state.send_modify(|state| match &reply {
            _ if state.refusal().is_some() => {}
            Ok(Reply::Granted(grant)) if grant.held_until() >= state.grant.held_until() => {
                *state = State { grant: grant.clone(), error: None };
            }
            Ok(_) => {}
            Err(error) => state.error = Some(error.clone()),
        });
        reply.map(drop)
    }

    /// Renews the lock until the leader refuses its token.
    async fn keep(&self) -> std::convert::Infallible {
        let LockConfig { auto_renew, ttl, .. } = self.grant().lock;
        while auto_renew && self.state.borrow().refusal().is_none() {
            sleep_until(self.store.host.instant_of(self.grant().renew_at()).into()).await;
            if self.renew().await.is_err() {
                sleep(ttl / 10).await;
            }
        }
        std::future::pending().await
    }
}
