//! The console sessions that one broker knows.

use std::collections::BTreeMap;

use millrace_types::Timestamp;
use serde::{Deserialize, Serialize};

/// A session ends after this time without use.
const IDLE_MS: i64 = 30 * 60_000;
/// A session ends this long after its login.
const LIFETIME_MS: i64 = 12 * 3_600_000;
/// The most open sessions of one user. As many ended ones are kept, for brokers that have missed their end.
const PER_USER: usize = 16;
/// From this number of entries on, a new one replaces another of its user. A user's first one always fits.
const CROWDED: usize = 4_096;
/// The most lookups in a second for one session. A page sends several requests at once.
const LOOKUPS_PER_SESSION: usize = 16;
/// The most lookups in a second for all sessions.
const LOOKUPS: usize = 256;

/// The hash of a session's token.
pub(super) type Id = Vec<u8>;

/// A session, as brokers keep and exchange it. Times are those of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) user: String,
    /// Ties the id, the user and `began` to the user's credentials at the login.
    pub(super) seal: Vec<u8>,
    pub(super) began: Timestamp,
    pub(super) used: Timestamp,
    pub(super) is_ended: bool,
    /// When this broker last compared the session with the others.
    #[serde(skip)]
    pub(super) compared: Timestamp,
}

impl Session {
    pub(super) const fn is_open(&self, now: Timestamp) -> bool {
        !self.is_ended && now.saturating_sub(self.used) < IDLE_MS && now.saturating_sub(self.began) < LIFETIME_MS
    }
}

#[derive(Debug, Default)]
pub(super) struct Table(pub(super) BTreeMap<Id, Session>);

impl Table {
    /// Adds a session, or news of a known one. An end is final, and the latest use counts.
    pub(super) fn merge(&mut self, now: Timestamp, id: &[u8], session: Session) {
        if let Some(known) = self.0.get_mut(id) {
            known.used = known.used.max(session.used);
            known.is_ended |= session.is_ended;
            return;
        }
        self.0.retain(|_, one| now.saturating_sub(one.began) < LIFETIME_MS);
        let is_crowded = self.0.len() >= CROWDED;
        let mut own: Vec<_> = self.0.iter_mut().filter(|(_, one)| one.user == session.user).collect();
        own.sort_by_key(|(_, one)| (one.is_ended, std::cmp::Reverse(one.used)));
        let kept = PER_USER - usize::from(session.is_open(now));
        own.iter_mut().skip(kept).for_each(|(_, one)| one.is_ended = true);
        let replaced = own.last().filter(|_| is_crowded || own.len() >= 2 * PER_USER).map(|(id, _)| Id::clone(id));
        if let Some(replaced) = replaced {
            self.0.remove(&replaced);
        }
        self.0.insert(id.to_vec(), session);
    }
}

/// The recent questions about sessions that are not open here. An outdated cookie causes them without a login.
#[derive(Debug, Default)]
pub(super) struct Lookups(Vec<(Timestamp, Id)>);

impl Lookups {
    /// Whether the other brokers may be asked about `id`.
    pub(super) fn admit(&mut self, now: Timestamp, id: &[u8]) -> bool {
        self.0.retain(|(asked, _)| now.abs_diff(*asked) < 1_000);
        let own = self.0.iter().filter(|(_, other)| other.as_slice() == id).count();
        let fits = own < LOOKUPS_PER_SESSION && self.0.len() < LOOKUPS;
        self.0.extend(fits.then(|| (now, id.to_vec())));
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(user: &str, used: Timestamp) -> Session {
        Session { user: user.to_owned(), seal: Vec::new(), began: 0, used, is_ended: false, compared: 0 }
    }

    #[test]
    fn a_session_ends_by_idleness_age_or_logout_and_stays_ended() {
        assert!(session("a", 1).is_open(IDLE_MS) && !session("a", 0).is_open(IDLE_MS));
        assert!(!session("a", LIFETIME_MS).is_open(LIFETIME_MS));
        let mut table = Table::default();
        for (is_ended, is_open) in [(false, true), (true, false), (false, false)] {
            table.merge(1, b"id", Session { is_ended, ..session("a", 1) });
            assert_eq!(table.0[&b"id"[..]].is_open(1), is_open);
        }
    }

    #[test]
    fn outdated_cookies_cause_few_lookups() {
        let mut lookups = Lookups::default();
        assert_eq!((0..500).filter(|_| lookups.admit(0, b"old")).count(), LOOKUPS_PER_SESSION);
        assert_eq!((0..500_u16).filter(|id| lookups.admit(1_000, &id.to_be_bytes())).count(), LOOKUPS);
    }

    #[test]
    fn a_user_displaces_only_its_own_sessions() {
        let mut table = Table::default();
        table.merge(0, b"alice", session("alice", 0));
        (1..100_i64).for_each(|now| table.merge(now, &now.to_be_bytes(), session("bob", now)));
        let open = table.0.values().filter(|one| one.is_open(100)).count();
        assert_eq!((open, table.0.len()), (1 + PER_USER, 1 + 2 * PER_USER));
        table.0.extend((0..CROWDED).map(|at| (at.to_string().into_bytes(), session(&at.to_string(), 100))));
        let before = table.0.len();
        (100..105_i64).for_each(|now| table.merge(now, &now.to_be_bytes(), session("carol", now)));
        assert!(table.0.len() == before + 1 && table.0[&b"alice"[..]].is_open(105));
    }
}
