//! The keeper of the store, one on each broker: it verifies the store's id (rule B16), and empties the folders that
//! topics have given up (rule B15).

mod identity;
mod purge;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_types::{Instant, Now, Timestamp};

use self::identity::Identity;
use self::purge::Purges;
use crate::health::StoreHealth;
use crate::store::{Lane, Outcome, Request};

/// The cluster as the keeper's broker sees it now.
#[derive(Debug, Clone, Copy)]
pub struct KeeperContext<'a> {
    /// The time.
    pub now: Now,
    /// The id of the store according to the metadata.
    pub store_id: Option<u64>,
    /// The folders to empty, each with the time at which it was last found empty.
    pub purges: &'a BTreeMap<String, Option<Timestamp>>,
    /// Whether this broker empties them. Two brokers that both do so do no harm.
    pub is_executor: bool,
    /// The keeper publishes its findings here.
    pub health: &'a StoreHealth,
}

/// The purpose of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallPurpose {
    /// Reads this id, or puts the broker's own if the cluster has none.
    Identify(Option<u64>),
    /// Lists or deletes for a purge.
    Purge,
}

/// A request of the keeper. It repeats a proposal until the metadata shows the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Call the store, and pass the outcome to [`StoreKeeper::done`].
    Call(CallPurpose, Lane, Request),
    /// Propose this id, which is in the store.
    Marked(u64),
    /// Propose that this folder is empty now.
    Emptied(String),
    /// Propose the end of this folder's purge.
    Purged(String),
}

/// The keeper.
#[derive(Debug)]
pub struct StoreKeeper {
    identity: Identity,
    purges: Purges,
}

impl StoreKeeper {
    /// A keeper for the cluster with this `folder`. A purge ends when its folder has stayed empty for `grace`.
    #[must_use]
    pub fn new(folder: String, random: u64, grace: Duration) -> Self {
        Self { identity: Identity::new(folder, random), purges: Purges::new(grace) }
    }

    /// Takes the outcome of a call. [`Self::advance`] must follow.
    pub fn done(&mut self, context: KeeperContext<'_>, duty: CallPurpose, outcome: Outcome, out: &mut Vec<Effect>) {
        match duty {
            CallPurpose::Identify(id) => self.identity.done(context, id, outcome, out),
            CallPurpose::Purge => self.purges.done(outcome),
        }
    }

    /// Begins the work that is due. Returns when to be called again, unless the context changes or a call ends before.
    pub fn advance(&mut self, context: KeeperContext<'_>, out: &mut Vec<Effect>) -> Instant {
        self.identity.advance(context, out).min(self.purges.advance(context, out))
    }
}
