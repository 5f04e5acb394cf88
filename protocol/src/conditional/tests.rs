//! Tests of the headers and the tagged fields.

use std::time::Duration;

use bytes::Bytes;
use millrace_types::ErrorCode;

use super::*;
use crate::{BatchBuilder, BatchError, BatchLimits, Codec, HEADER_LEN, RecordFields, ValidBatches};

/// A batch whose second record has the `headers`.
fn batch(codec: Codec, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[(&str, impl AsRef<[u8]>)]) -> Bytes {
    let mut builder = BatchBuilder::new(0, codec).push(None, None);
    let headers = headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_ref())));
    builder.append(0, &RecordFields { key, value, headers });
    builder.build().unwrap()
}

fn check(batch: Bytes) -> Result<ValidBatches, BatchError> {
    ValidBatches::check(batch, &BatchLimits { is_conditional: true, ..BatchLimits::default() }, 0)
}

#[test]
fn headers_are_read_with_and_without_compression() {
    let lease = Some(Duration::from_millis(100));
    let wait = Duration::from_secs(60);
    let fence = Some(Fence { key: b"a:\xff", token: 3 });
    let all = Conditions { offset: Some(i64::MAX), key_offset: Some(ABSENT), fence, lease, wait: Some(wait) };
    for codec in [Codec::None, Codec::Zstd] {
        let valid = check(batch(codec, Some(b"k"), Some(b""), &all.headers())).unwrap();
        let keyed = valid.keyed().unwrap();
        let read: Vec<_> = keyed.records(7).map(|record| (record.offset, record.conditions)).collect();
        assert_eq!((read, keyed.wait()), (vec![(7, Conditions::default()), (8, all)], wait));
    }
    let is_condition =
        |name| check(batch(Codec::None, None, None, &[(name, " 5 ")])).unwrap().keyed().unwrap().has_conditions();
    assert_eq!([" Millrace.Expected.Offset", "millrace", "expected.offset"].map(is_condition), [true, false, false]);
}

#[test]
fn a_malformed_header_is_refused_with_its_cause() {
    let refused = |key, value, headers: &[(&str, &str)], cause: &str| {
        let batch = batch(Codec::None, key, value, headers);
        let error = check(batch.clone()).unwrap_err();
        assert_eq!((error.error_code(), error.records()), (ErrorCode::InvalidRecord, &[1][..]));
        assert!(error.to_string().contains(cause), "{error}");
        let stored = KeyedBatch::stored(batch.slice(HEADER_LEN..));
        assert_eq!(stored.records(0).nth(1).unwrap().conditions, Conditions::default());
        assert!(ValidBatches::check(batch, &BatchLimits::default(), 0).unwrap().keyed().is_none());
    };
    let some = Some(&b"x"[..]);
    for (name, value, cause) in [
        (EXPECTED_OFFSET, "-1", "is '-1'; it must be a number in decimal text, from 0 on"),
        (EXPECTED_OFFSET, "\0\x05", r"is '\x00\x05'"),
        (EXPECTED_OFFSET, "9223372036854775808", "from 0 on"),
        (EXPECTED_KEY_OFFSET, "-2", "from -1 on"),
        (FENCE, "17", "TOKEN:KEY"),
        (FENCE, "-1:k", "TOKEN:KEY"),
        (LEASE_MS, "99", "from 100 to 86400000"),
        (WAIT_MS, "60001", "from 0 to 60000"),
        (WAIT_MS, "1", "needs millrace.expected.key.offset=-1"),
        ("millrace.expect", "1", "'millrace.expect' is unknown"),
    ] {
        refused(some, some, &[(name, value)], cause);
    }
    refused(some, some, &[(EXPECTED_OFFSET, "1"); 2], "appears twice");
    refused(None, some, &[(EXPECTED_KEY_OFFSET, "1")], "needs a record with a key");
    refused(some, None, &[(LEASE_MS, "100")], "needs a value");
    refused(Some(&[0; MAX_LEASED_KEY + 1]), some, &[(LEASE_MS, "100")], "at most 1024 bytes");
}

#[test]
fn transactions_and_too_many_decompressed_bytes_are_refused() {
    let builder = || BatchBuilder::new(0, Codec::Zstd);
    let transactional = builder().producer(1, 0, 0).transactional().push(None, None).build().unwrap();
    assert!(matches!(check(transactional), Err(BatchError::Transactional)));
    let fits = |bytes| check(builder().push(None, Some(&vec![0; bytes])).build().unwrap()).is_ok();
    assert_eq!([KeyedBatch::MAX_DECOMPRESSED - 20, KeyedBatch::MAX_DECOMPRESSED].map(fits), [true, false]);
}

#[test]
fn tagged_fields_have_the_documented_bytes() {
    let unmet = Unmet { record: 1, condition: Condition::Fence, expected: 3, found: ABSENT };
    assert_eq!((&unmet.encode()[..], Unmet::decode(&[2, 4, 6, 1])), (&[2, 4, 6, 1][..], Some(unmet)));
    assert_eq!((Unmet::decode(&[2, 6, 6, 1]), Unmet::decode(&[2, 4, 6])), (None, None));

    let next_page = Query::prefix("p".into(), Some(b"pq"), 5);
    for (query, bytes) in [(Query::key("k".into()), &b"\x02k\x01\x02"[..]), (next_page, b"\x06pq\0\x02p\x0a")] {
        assert_eq!(query.encode(), bytes);
        assert_eq!((Query::decode(bytes), Query::decode(&bytes[..bytes.len() - 1])), (Some(query), None));
    }

    let lease = Lease { token: 0, ttl: Duration::from_millis(4), remaining: Duration::from_millis(3) };
    let entries = [None, Some(lease)].map(|lease| Entry { key: "k".into(), value: "v".into(), revision: 2, lease });
    let page = Page { end: 4, complete_from: 1, keys: 2, bytes: 3, has_more: true, entries: entries.into() };
    let bytes = Bytes::from_static(b"\x08\x02\x04\x06\x02\x02k\x02v\x04\x01\x02k\x02v\x04\0\x08\x06");
    assert_eq!(page.encode(), bytes);
    assert_eq!((Page::decode(&bytes), Page::decode(&bytes.slice(..bytes.len() - 1))), (Some(page), None));
}

#[test]
fn any_bytes_are_read_or_refused() {
    bolero::check!().with_iterations(2000).for_each(|input: &[u8]| {
        // Random lengths and numbers are nearly always invalid, so each input is also mapped to plausible ones.
        let within = |alphabet: &[u8]| input.iter().map(|at| alphabet[usize::from(*at) % alphabet.len()]).collect();
        for bytes in [Bytes::copy_from_slice(input), within(&[0, 1, 2, 4, 16]), within(b"0123456789:-")] {
            assert!(Query::decode(&bytes).is_none_or(|one| Query::decode(&one.encode()) == Some(one)));
            assert!(Unmet::decode(&bytes).is_none_or(|one| Unmet::decode(&one.encode()) == Some(one)));
            assert!(Page::decode(&bytes).is_none_or(|one| Page::decode(&one.encode()) == Some(one)));
            for name in [EXPECTED_OFFSET, EXPECTED_KEY_OFFSET, FENCE, LEASE_MS, WAIT_MS] {
                let checked = check(batch(Codec::None, Some(b"k"), Some(b"v"), &[(name, &bytes)]));
                assert!(checked.ok().is_none_or(|valid| valid.keyed().unwrap().has_conditions()), "{name} is ignored");
            }
            KeyedBatch::stored(bytes).records(i64::MAX).for_each(drop);
        }
    });
}
