//! Lets a test pin a format: its bytes, and which of their neighbours it accepts.

/// Hashes each sample, and the results of `recode` for its prefixes, for one more byte, and for each flipped bit.
/// `recode` decodes bytes and encodes the value again, or returns `None` if it refuses them.
///
/// If the hash changes while the samples stay, this release and earlier ones disagree about some bytes.
///
/// # Panics
/// `recode` does not reproduce a sample.
pub fn fingerprint<B: AsRef<[u8]>>(samples: impl IntoIterator<Item = B>, recode: impl Fn(&[u8]) -> Option<B>) -> u64 {
    let mut hash = 0_u64;
    let mut add = |input: &[u8]| {
        for byte in recode(input).as_ref().map_or(&b"refused"[..], B::as_ref) {
            hash = (hash.rotate_left(5) ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    for sample in samples {
        let sample = sample.as_ref();
        assert_eq!(recode(sample).as_ref().map(B::as_ref), Some(sample));
        (0..=sample.len()).for_each(|length| add(&sample[..length]));
        add(&[sample, &[0]].concat());
        for bit in 0..sample.len() * 8 {
            let mut changed = sample.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            add(&changed);
        }
    }
    hash
}
