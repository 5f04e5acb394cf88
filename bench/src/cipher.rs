//! Measures AES-GCM on this machine, with the library that the broker uses. No implementation of TLS can cost less.

use std::hint::black_box;
use std::io::Write;
use std::time::Instant;

use millrace_driver::error::BenchError;
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, Algorithm, LessSafeKey, Nonce, UnboundKey};
use ring::error::Unspecified;

/// The content of a full TLS record. One record stays in the processor's cache.
const RECORD: usize = 16 << 10;

/// The records of one measurement, which are about 2 GB.
const RECORDS: usize = 1 << 17;

/// Prints the seconds per GB for both key lengths, as JSON.
pub(crate) fn run() -> Result<(), BenchError> {
    let cost = |algorithm| {
        seconds_per_gb(algorithm).map_err(|Unspecified| BenchError::Options("AES-GCM does not work".to_owned()))
    };
    let costs = serde_json::json!({"aes_128_gcm": cost(&AES_128_GCM)?, "aes_256_gcm": cost(&AES_256_GCM)?});
    let _closed = writeln!(std::io::stdout(), "{costs}");
    Ok(())
}

fn seconds_per_gb(algorithm: &'static Algorithm) -> Result<f64, Unspecified> {
    let key = LessSafeKey::new(UnboundKey::new(algorithm, &vec![1; algorithm.key_len()])?);
    let mut record = vec![0; RECORD];
    let begun = Instant::now();
    for _ in 0..RECORDS {
        // The nonce repeats, which is harmless since nothing is sent.
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        black_box(key.seal_in_place_separate_tag(nonce, Aad::from([0; 5]), &mut record)?.as_ref());
    }
    Ok(begun.elapsed().as_secs_f64() * 1e9 / (RECORD * RECORDS) as f64)
}
