//! The only place that reads the machine's random source.

use uuid::Uuid;

/// Returns 122 random bits as a UUID of version 4.
#[must_use]
pub(crate) fn uuid() -> Uuid {
    Uuid::new_v4()
}

/// Returns 64 bits for seeds and nonces, of which 60 or more are random.
#[must_use]
pub(crate) fn seed() -> u64 {
    let (high, low) = uuid().as_u64_pair();
    // Rotate one half so that the UUID's fixed version and variant bits are each combined with a random bit.
    high ^ low.rotate_left(32)
}

/// Returns a nonce for sealing a datagram, with more than 180 random bits.
#[must_use]
pub(crate) fn nonce() -> [u8; 24] {
    let mut nonce = [0; 24];
    let random = uuid().into_bytes().into_iter().chain(seed().to_le_bytes());
    nonce.iter_mut().zip(random).for_each(|(to, from)| *to = from);
    nonce
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_differ() {
        assert_ne!(super::seed(), super::seed());
    }
}
