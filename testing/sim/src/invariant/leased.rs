//! **I48**: in true time, no two holders believe in one lock, and no lease expires before its holder's own end. A new
//! leader gives each lease its whole time. **I49**: the tokens of a lock's holders only grow.

use std::collections::BTreeMap;

use millrace_types::{LeaderEpoch, Offset};

use super::violation;
use crate::ledger::{Key, KeyLog};
use crate::observed::Violation;
use crate::options::MOST_DRIFT;
use crate::queue::Micros;

/// The beliefs of holders, and the times of the leaders.
#[derive(Debug, Default)]
pub struct Leases {
    /// The last token in which a holder of each lock has believed, and the end of that belief.
    beliefs: BTreeMap<Key, (Offset, Micros)>,
    /// The time at which each token has expired.
    expired: BTreeMap<Offset, Micros>,
    /// The time at which each epoch got its leader.
    pub elected: BTreeMap<LeaderEpoch, Micros>,
}

impl Leases {
    /// Records that a holder has learned `now` that it has `lock` with `token` until the time `until`.
    pub(crate) fn believe(&mut self, lock: Key, token: Offset, now: Micros, until: Micros) -> Result<(), Violation> {
        if let Some(at) = self.expired.get(&token).filter(|at| **at < until) {
            return violation("leased", format!("token {token} has expired at {at}, and is held until {until}"));
        }
        match (now < until).then(|| self.beliefs.insert(lock, (token, until))).flatten() {
            Some((other, _)) if other > token => violation("tokens", format!("token {token} follows {other}")),
            Some((other, end)) if other < token && now < end => {
                violation("leased", format!("token {token} is held at {now}, and {other} until {end}"))
            }
            _ => Ok(()),
        }
    }

    /// Records that the holder of `token` begins to release its lock.
    pub(crate) fn release(&mut self, token: Offset) {
        self.beliefs.values_mut().filter(|(own, _)| *own == token).for_each(|(_, until)| *until = 0);
    }

    /// Checks the tombstone of `lock` that the leader of `epoch` has appended to `log`, and that is committed `now`.
    pub(crate) fn expire(&mut self, log: &KeyLog, lock: Key, epoch: LeaderEpoch, now: Micros) -> Result<(), Violation> {
        let Some((revision, _, Some(token))) = log.entry(lock, Offset::MAX) else {
            return violation("leased", format!("{lock:?} expires without a lease"));
        };
        self.expired.insert(token, now);
        let held = self.beliefs.get(&lock).map_or(0, |(_, until)| *until);
        let shortest = log.changes[&revision].lease.unwrap_or(0) * (1_000_000 - MOST_DRIFT) / 1_000_000;
        let due = self.elected.get(&epoch).map_or(0, |elected| elected + shortest);
        if now >= held.max(due) {
            return Ok(());
        }
        violation("leased", format!("token {token} expires at {now}; its holder has {held}, and epoch {epoch} {due}"))
    }
}
