//! The memory of recently checked passwords.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_server::random;
use millrace_types::{Instant, ScramMechanism, Secret};
use parking_lot::Mutex;
use ring::hmac;

use super::Digest;

/// How long a correct password is remembered. This spares a program the cost of PBKDF2 for each of its requests.
const CACHE_TTL: Duration = Duration::from_secs(300);

/// The most passwords that are remembered. Further ones are checked each time.
const REMEMBERED_MAX: usize = 1_024;

/// Holds no password, only its hash under a key that never leaves this process.
#[derive(Debug)]
pub(crate) struct Logins {
    key: hmac::Key,
    /// The time at which each remembered password was checked.
    checked: Mutex<BTreeMap<Digest, Instant>>,
}

impl Logins {
    pub(crate) fn new() -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random::bytes::<32>());
        Self { key, checked: Mutex::default() }
    }

    /// Returns the digest under which a password is remembered. It covers the user's stored credentials, so a
    /// remembered password is of no use once these change.
    pub(super) fn of_password(&self, image: &Image, user: &str, password: &Secret) -> Digest {
        self.digest("password", [&self.credentials(image, user), user.as_bytes(), password.expose().as_bytes()])
    }

    pub(super) fn is_remembered(&self, now: Instant, password: &Digest) -> bool {
        self.checked.lock().get(password).is_some_and(|checked| now.since(*checked) < CACHE_TTL)
    }

    pub(super) fn remember(&self, now: Instant, password: Digest) {
        let mut checked = self.checked.lock();
        checked.retain(|_, checked| now.since(*checked) < CACHE_TTL);
        if checked.len() < REMEMBERED_MAX {
            checked.insert(password, now);
        }
    }

    fn credentials(&self, image: &Image, user: &str) -> Digest {
        let stored = ScramMechanism::EVERY.iter().map(|mechanism| image.security().credential(user, *mechanism));
        self.digest("credentials", stored.map(|one| one.map_or(&[][..], |one| one.stored_key.expose().as_slice())))
    }

    fn digest<'a>(&self, purpose: &'a str, parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
        let mut context = hmac::Context::with_key(&self.key);
        for part in std::iter::once(purpose.as_bytes()).chain(parts) {
            // The lengths keep the user `ab` with the password `c` apart from the user `a` with the password `bc`.
            context.update(&part.len().to_be_bytes());
            context.update(part);
        }
        let mut digest = Digest::default();
        digest.copy_from_slice(context.sign().as_ref());
        digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_remembered_for_a_time_and_up_to_a_bound() {
        let logins = Logins::new();
        let digest = |number: usize| logins.digest("test", [&number.to_be_bytes()[..]]);
        (0..=REMEMBERED_MAX).for_each(|number| logins.remember(Instant::ZERO, digest(number)));
        assert!(logins.is_remembered(Instant::ZERO, &digest(0)));
        assert!(!logins.is_remembered(Instant::ZERO, &digest(REMEMBERED_MAX)));
        let later = Instant::ZERO.after(CACHE_TTL);
        assert!(!logins.is_remembered(later, &digest(0)));
        logins.remember(later, digest(REMEMBERED_MAX));
        assert!(logins.is_remembered(later, &digest(REMEMBERED_MAX)));
        assert_ne!(logins.digest("test", [&b"ab"[..], b"c"]), logins.digest("test", [&b"a"[..], b"bc"]));
    }
}
