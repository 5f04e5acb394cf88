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

#[cfg(test)]
mod tests {
    #[test]
    fn seeds_differ() {
        assert_ne!(super::seed(), super::seed());
    }
}
