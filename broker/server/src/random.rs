//! The only place that reads the machine's random source.

use ring::rand::{SecureRandom, SystemRandom};
use uuid::Uuid;

/// Returns 122 random bits as a UUID of version 4.
#[must_use]
pub(crate) fn uuid() -> Uuid {
    Uuid::new_v4()
}

/// Returns 64 bits for seeds and nonces, of which 60 or more are random.
#[must_use]
pub fn seed() -> u64 {
    let (high, low) = uuid().as_u64_pair();
    // Rotate one half so that the UUID's fixed version and variant bits are each combined with a random bit.
    high ^ low.rotate_left(32)
}

/// Returns a nonce for a login.
#[must_use]
pub(crate) fn nonce() -> [u8; 24] {
    bytes()
}

/// Returns random bytes that are fit for keys and session tokens.
#[must_use]
pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    #[expect(clippy::expect_used, reason = "without a random source, no key or id of the broker would be safe")]
    SystemRandom::new().fill(&mut bytes).expect("the system has a random source");
    bytes
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_differ() {
        assert_ne!(super::seed(), super::seed());
    }
}
