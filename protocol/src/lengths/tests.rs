//! Tests that our message layouts agree with the codec (the crate `kafka-protocol`), and that hostile lengths are
//! refused before anything is allocated for them.

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use proptest::prelude::*;

use super::layout::Layouts;
use super::*;

/// Returns the keys of the APIs with a layout, and their versions that the codec supports.
fn apis(layouts: &Layouts) -> impl Iterator<Item = (ApiKey, std::ops::RangeInclusive<i16>)> {
    layouts.keys().map(|api| {
        let key = ApiKey::try_from(*api).expect("a known key");
        let versions = key.valid_versions();
        (key, versions.min..=versions.max)
    })
}

/// Whether the codec refused the message's version. `ApiKey::valid_versions` includes versions that the codec cannot
/// decode for some messages. Millrace never uses those versions, so the tests accept this error.
fn is_unsupported(error: &impl std::fmt::Debug) -> bool {
    format!("{error:?}").contains("not supported")
}

proptest! {
    /// Generates a request from our layout for every version of every API. The codec must decode it with no bytes left
    /// over.
    #[test]
    fn request_layouts_agree_with_the_codec(bits in proptest::collection::vec(any::<u8>(), 0..200)) {
        for (key, versions) in apis(&REQUESTS) {
            for version in versions {
                let mut body = sample::request(key as i16, version, &bits).expect("a layout");
                prop_assert_eq!(check_request(key as i16, version, &body), Ok(body.len()), "{:?} {}", key, version);
                match RequestKind::decode(key, &mut body, version) {
                    Ok(_) => prop_assert_eq!(body.len(), 0, "{:?} {}: bytes are left", key, version),
                    Err(error) => prop_assert!(is_unsupported(&error), "{key:?} {version}: {error:#}"),
                }
            }
        }
    }

    /// Generates responses from our layouts. The codec must decode each with no bytes left over.
    #[test]
    fn response_layouts_agree_with_the_codec(bits in proptest::collection::vec(any::<u8>(), 0..200)) {
        for (key, versions) in apis(&RESPONSES) {
            for version in versions {
                let mut body = sample::response(key as i16, version, &bits).expect("a layout");
                prop_assert_eq!(check_response(key as i16, version, &body), Ok(body.len()), "{:?} {}", key, version);
                match ResponseKind::decode(key, &mut body, version) {
                    Ok(_) => prop_assert_eq!(body.len(), 0, "{:?} {}: bytes are left", key, version),
                    Err(error) => prop_assert!(is_unsupported(&error), "{key:?} {version}: {error:#}"),
                }
            }
        }
    }

    /// Random bytes must not cause a panic or a huge allocation in the length check. If the bytes pass the check,
    /// decoding them must not do so either.
    #[test]
    fn random_bodies_do_not_panic(api in 0..80i16, version in 0..20i16, body in proptest::collection::vec(any::<u8>(), 0..300)) {
        let Ok(key) = ApiKey::try_from(api) else { return Ok(()) };
        if check_request(api, version, &body).is_ok() {
            drop(RequestKind::decode(key, &mut Bytes::from(body.clone()), version));
        }
        if check_response(api, version, &body).is_ok() {
            drop(ResponseKind::decode(key, &mut Bytes::from(body), version));
        }
    }
}

#[test]
fn every_truncation_is_refused() {
    let bits: Vec<u8> = (1..200).collect();
    for (key, versions) in apis(&REQUESTS) {
        let api = key as i16;
        let version = *versions.end();
        let body = sample::request(api, version, &bits).expect("a layout");
        for cut in 0..body.len() {
            assert!(check_request(api, version, &body[..cut]).is_err(), "{key:?} cut at {cut} of {}", body.len());
        }
    }
}

#[test]
fn hostile_lengths_are_refused() {
    // A Metadata request of version 1 that is four bytes long, but claims 2^31 - 1 topics.
    let error = check_request(3, 1, &i32::MAX.to_be_bytes()).expect_err("refused");
    assert_eq!(error, LengthError::TooManyElements);
    let error = check_request(3, 1, &1000i32.to_be_bytes()).expect_err("refused");
    assert!(matches!(error, LengthError::Impossible { length: 1000, .. }), "{error}");
    let error = check_request(3, 1, &(-2i32).to_be_bytes()).expect_err("refused");
    assert!(matches!(error, LengthError::Impossible { length: -2, .. }), "{error}");
    // Metadata version 12: a varint that never ends.
    let error = check_request(3, 12, &[0xff; 16]).expect_err("refused");
    assert!(matches!(error, LengthError::Truncated { .. }), "{error}");
    // A Metadata response of version 1 starts with the number of brokers. This one claims 2^31 - 1 and has none.
    let error = check_response(3, 1, &i32::MAX.to_be_bytes()).expect_err("refused");
    assert!(matches!(error, LengthError::Impossible { .. }), "{error}");
    assert_eq!(check_request(7777, 1, &[]), Err(LengthError::UnknownApi { api: 7777 }));
}
