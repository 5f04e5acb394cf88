//! Keeps one user's backlog out of a queue that all users share.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use millrace_pools::Owner;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::caller::Caller;

/// Lets `EACH` requests of an owner pass at a time. The pools of connections bound those that wait.
#[derive(Default)]
pub struct Turns<const EACH: usize>(Mutex<BTreeMap<Owner, Weak<Semaphore>>>);

/// The owner to which the pools charge the caller's requests.
pub fn owner(caller: &Caller) -> Owner {
    caller.node.directory.image().client_owner(&caller.requester.principal, &caller.requester.host)
}

impl<const EACH: usize> Turns<EACH> {
    /// Waits for a turn, which lasts until the result is dropped.
    pub async fn take(&self, caller: &Caller) -> Option<OwnedSemaphorePermit> {
        self.of(owner(caller)).acquire_owned().await.ok()
    }

    fn of(&self, owner: Owner) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        all.get(&owner).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turns = Arc::new(Semaphore::new(EACH));
            all.retain(|_, other| other.strong_count() > 0);
            all.insert(owner, Arc::downgrade(&turns));
            turns
        })
    }
}
