//! The keys and values of records. Values are JSON-like text, so that they compress like typical event data.

use millrace_types::Random;

/// Size of the scheduled send time and the sequence number at the start of a stamped value.
pub const STAMP_BYTES: usize = 16;

const WORDS: [&str; 6] = [
    ",\"user\":",
    ",\"session\":",
    ",\"event\":\"view\",",
    ",\"price\":",
    ",\"region\":\"eu-west\",",
    ",\"quantity\":",
];

/// The start of a value by which a consumer recognises and times a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The scheduled send time.
    pub due: u64,
    /// The record's sequence number.
    pub number: u64,
}

impl Stamp {
    /// Returns the stamp of a value, unless the value is too short.
    pub fn read(value: &[u8]) -> Option<Self> {
        let both = u128::from_be_bytes(*value.first_chunk::<STAMP_BYTES>()?);
        Some(Self { due: (both >> 64) as u64, number: both as u64 })
    }

    /// Returns the encoded stamp.
    pub fn bytes(self) -> [u8; STAMP_BYTES] {
        ((u128::from(self.due) << 64) | u128::from(self.number)).to_be_bytes()
    }
}

/// Generates values that depend on the seed alone. Each record needs its own, because a codec removes repetitions.
#[derive(Debug)]
pub struct Values(Random);

impl Values {
    /// Creates a generator with this seed.
    pub fn new(seed: u64) -> Self {
        Self(Random::new(Random::seed(&[seed])))
    }

    /// Returns a random number below `bound`, or 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.number() % bound.max(1)
    }

    /// Returns a new value of exactly `size` bytes.
    pub fn value(&mut self, size: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(size + 40);
        while value.len() < size {
            let number = self.0.number();
            value.extend_from_slice(&hex_digits(number));
            value.extend_from_slice(&hex_digits(number >> 4));
            value.extend_from_slice(WORDS[(number % WORDS.len() as u64) as usize].as_bytes());
        }
        value.truncate(size);
        value
    }

    /// Returns a new value that begins with `due` and `number`, unless `size` is below [`STAMP_BYTES`].
    pub fn stamped(&mut self, due: u64, number: u64, size: usize) -> Vec<u8> {
        let mut value = self.value(size);
        if let Some(stamp) = value.get_mut(..STAMP_BYTES) {
            stamp.copy_from_slice(&Stamp { due, number }.bytes());
        }
        value
    }
}

/// Returns the key with this number.
pub fn key(number: u64) -> Vec<u8> {
    format!("key-{number}").into_bytes()
}

/// Turns the low half of each byte into a hex digit. With `format!`, the values would limit the load.
fn hex_digits(number: u64) -> [u8; 8] {
    const EACH_BYTE: u64 = u64::MAX / 255;
    let digits = number & (15 * EACH_BYTE);
    let letters = ((digits + 6 * EACH_BYTE) >> 4) & EACH_BYTE;
    (digits + u64::from(b'0') * EACH_BYTE + u64::from(b'a' - b'9' - 1) * letters).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_size_and_depend_on_the_seed() {
        let mut values = Values::new(7);
        for size in [5, 16, 1000] {
            assert_eq!(values.stamped(1, 2, size).len(), size);
            assert_ne!(values.value(size), values.value(size));
            assert_eq!(Values::new(7).value(size), Values::new(7).value(size));
            assert_ne!(Values::new(7).value(size), Values::new(8).value(size));
        }
        assert_eq!(&hex_digits(0xf0f1_0809_0a0b_0e0f), b"0189abef");
    }
}
