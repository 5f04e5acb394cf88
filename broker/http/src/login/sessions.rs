//! The sessions of the web console. They live in the memory of one broker, and end when it stops.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use millrace_types::Instant;

use super::Digest;

/// A session ends after this time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A session ends this long after its login.
const LIFETIME: Duration = Duration::from_secs(12 * 3_600);

/// The most sessions of one user.
const PER_USER: usize = 16;

/// The most sessions of all users.
const MAX_SESSIONS: usize = 1_024;

#[derive(Debug)]
struct Session {
    user: String,
    /// A digest of the user's stored credentials at the time of the login.
    credentials: Digest,
    began: Instant,
    used: Instant,
}

impl Session {
    fn has_expired(&self, now: Instant) -> bool {
        now.since(self.used) >= IDLE_TIMEOUT || now.since(self.began) >= LIFETIME
    }
}

/// The sessions, by a keyed hash of their token. So the time of a lookup tells nothing about a token.
#[derive(Debug, Default)]
pub(super) struct Sessions(BTreeMap<Digest, Session>);

impl Sessions {
    /// Begins a session. At a bound, the user with the most sessions loses the one that was unused the longest.
    pub(super) fn begin(&mut self, now: Instant, id: Digest, user: &str, credentials: Digest) {
        let total = self.count(now);
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        self.0.values().for_each(|session| *counts.entry(&session.user).or_default() += 1);
        let is_user_full = counts.get(user).is_some_and(|count| *count >= PER_USER);
        let candidates =
            self.0.iter().filter(|(_, one)| if is_user_full { one.user == user } else { total >= MAX_SESSIONS });
        let displaced = candidates.max_by_key(|(_, one)| (counts.get(one.user.as_str()), Reverse(one.used)));
        if let Some(id) = displaced.map(|(id, _)| *id) {
            self.end(&id);
        }
        self.0.insert(id, Session { user: user.to_owned(), credentials, began: now, used: now });
    }

    /// Returns the user of a session, and marks the session as used. `current` returns the digest of a user's present
    /// credentials: a session ends when the password with which it began is changed or removed.
    pub(super) fn user(&mut self, now: Instant, id: &Digest, current: impl FnOnce(&str) -> Digest) -> Option<String> {
        let session = self.0.get_mut(id)?;
        if session.has_expired(now) || current(&session.user) != session.credentials {
            self.end(id);
            return None;
        }
        session.used = now;
        Some(session.user.clone())
    }

    pub(super) fn end(&mut self, id: &Digest) {
        self.0.remove(id);
    }

    /// Removes the sessions that have expired, and returns the number of the others.
    pub(super) fn count(&mut self, now: Instant) -> usize {
        self.0.retain(|_, session| !session.has_expired(now));
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Digest = [1; 32];

    fn id(number: usize) -> Digest {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&(number as u64).to_be_bytes());
        id
    }

    fn at(seconds: usize) -> Instant {
        Instant::ZERO.after(Duration::from_secs(seconds as u64))
    }

    #[test]
    fn a_session_ends_by_idleness_age_logout_or_a_new_password() {
        let mut sessions = Sessions::default();
        (0..4).for_each(|number| sessions.begin(at(0), id(number), "alice", OLD));
        sessions.end(&id(0));
        assert_eq!(sessions.user(at(1), &id(0), |_| OLD), None);
        assert_eq!(sessions.user(at(1), &id(1), |_| [2; 32]), None);
        assert_eq!(sessions.user(at(1), &id(1), |_| OLD), None, "the old password does not revive it");
        assert_eq!(sessions.user(at(30 * 60), &id(2), |_| OLD), None);
        let mut minutes = (0..).step_by(20);
        assert_eq!(minutes.find(|minute| sessions.user(at(minute * 60), &id(3), |_| OLD).is_none()), Some(12 * 60));
    }

    /// The model has the times of each session. No user reaches its bound, since each has only ten session ids.
    #[test]
    fn a_random_walk_agrees_with_a_model() {
        let mut state = millrace_server::random::seed() | 1;
        println!("seed {state}");
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % bound
        };
        let (mut sessions, mut model, mut passwords, mut now) = (Sessions::default(), BTreeMap::new(), [0; 3], 0);
        for _ in 0..20_000 {
            now += below(40);
            let (number, action) = (below(30), below(300));
            let (user, password) = ((number % 3).to_string(), id(passwords[number % 3]));
            if action == 0 {
                passwords[number % 3] += 1;
                model.retain(|other: &usize, _| other % 3 != number % 3);
            } else if action < 4 {
                sessions.end(&id(number));
                model.remove(&number);
            } else if action < 20 {
                sessions.begin(at(now), id(number), &user, password);
                model.insert(number, (now, now));
            } else {
                model.retain(|_, (began, used)| now - *began < 12 * 3_600 && now - *used < 1_800);
                let expected = model.get_mut(&number).map(|(_, used)| *used = now).map(|()| user);
                assert_eq!(sessions.user(at(now), &id(number), |_| password), expected);
            }
        }
    }

    #[test]
    fn a_user_with_many_sessions_displaces_only_its_own() {
        let mut sessions = Sessions::default();
        sessions.begin(at(0), id(0), "alice", OLD);
        (1..100).for_each(|number| sessions.begin(at(number), id(number), "bob", OLD));
        assert_eq!(sessions.count(at(100)), 1 + PER_USER);
        assert!(
            sessions.user(at(100), &id(99), |_| OLD).is_some() && sessions.user(at(100), &id(1), |_| OLD).is_none()
        );
        for number in 100..100 + MAX_SESSIONS {
            let session = Session { user: (number / 2).to_string(), credentials: OLD, began: at(101), used: at(101) };
            if sessions.0.len() < MAX_SESSIONS {
                sessions.0.insert(id(number), session);
            }
        }
        (5_000..5_020).for_each(|number| sessions.begin(at(102), id(number), &number.to_string(), OLD));
        assert_eq!(
            (sessions.count(at(102)), sessions.user(at(102), &id(0), |_| OLD)),
            (MAX_SESSIONS, Some("alice".into()))
        );
    }
}
