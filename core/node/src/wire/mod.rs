//! Decodes request headers and bodies, and encodes responses.
//!
//! The codec is the crate `kafka-protocol`, with two additions. [`lengths`] checks every array length of a request
//! against the remaining bytes. Without that check, a bogus length would make the codec allocate that much memory.
//! [`encode_fetch`] sends record batches from the mapped segment, without a copy.

mod fetch_response;
mod header;
mod reader;
mod response;
mod share_fetch_response;
mod text;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::Request;
use millrace_protocol::lengths::{self, LengthError, MAX_ELEMENTS};
use thiserror::Error;

pub use fetch_response::encode_fetch;
pub use header::{RequestHeader, respond};
pub use millrace_cluster::Frame;
pub(crate) use reader::Reader;
pub use response::Response;
pub use share_fetch_response::encode_share_fetch;

/// The reason why a request could not be decoded, or a response not encoded.
#[derive(Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum WireError {
    /// The request ends in the middle of a field.
    #[error("api {api} version {version}: the request ends inside {field}")]
    Truncated {
        /// Key of the API.
        api: i16,
        /// Version of the request.
        version: i16,
        /// The name of the field and of its struct.
        field: String,
    },
    /// A length or a count is impossible.
    #[error("api {api} version {version}: {field} has the impossible length {length}")]
    BadLength {
        /// Key of the API.
        api: i16,
        /// Version of the request.
        version: i16,
        /// The field's name: `Struct.field` from the length check, a bare name from the hand-written reader.
        field: String,
        /// The length as read.
        length: i64,
    },
    /// The request has more array elements or tagged fields than allowed.
    #[error("api {api} version {version}: more than {MAX_ELEMENTS} elements")]
    TooManyElements {
        /// Key of the API.
        api: i16,
        /// Version of the request.
        version: i16,
    },
    /// The codec rejected the request.
    #[error("api {api} version {version}: {reason}")]
    Malformed {
        /// Key of the API.
        api: i16,
        /// Version of the request.
        version: i16,
        /// The codec's error message.
        reason: String,
    },
    /// The header of the request cannot be read.
    #[error("the request header is malformed: {0}")]
    BadHeader(&'static str),
    /// A response cannot be written at this version.
    #[error("the response cannot be written at version {version}: {reason}")]
    Encode {
        /// Version of the response.
        version: i16,
        /// The codec's error message.
        reason: String,
    },
}

impl WireError {
    /// Converts an error of the length check.
    fn of_lengths(api: i16, version: i16, error: LengthError) -> Self {
        match error {
            LengthError::Truncated { field } => Self::Truncated { api, version, field },
            LengthError::Impossible { field, length } => Self::BadLength { api, version, field, length },
            LengthError::TooManyElements => Self::TooManyElements { api, version },
            LengthError::UnknownApi { .. } => Self::Malformed { api, version, reason: error.to_string() },
        }
    }
}

/// Decodes the body of a request without a copy: strings and records are slices of `body`. Only a request with strings
/// that are not valid UTF-8 is copied.
///
/// # Errors
/// When the body is truncated, has an impossible length, or is rejected by the codec.
pub fn decode<T: Request>(body: Bytes, version: i16) -> Result<T, WireError> {
    lengths::check_request(T::KEY, version, &body).map_err(|error| WireError::of_lengths(T::KEY, version, error))?;
    let refused = match T::decode(&mut body.clone(), version) {
        Ok(request) => return Ok(request),
        Err(error) => error,
    };
    let read = match text::in_utf8(T::KEY, version, &body) {
        Some(mut body) => T::decode(&mut body, version),
        None => Err(refused),
    };
    read.map_err(|error| WireError::Malformed { api: T::KEY, version, reason: error.to_string() })
}

/// Encodes the body of a response.
///
/// # Errors
/// When a field is set that `version` does not have.
pub fn encode_body<R: Response>(response: &R, version: i16) -> Result<Frame, WireError> {
    let failed = |error: &dyn std::fmt::Display| WireError::Encode { version, reason: error.to_string() };
    let size = response.compute_size(version).map_err(|error| failed(&error))?;
    let mut buffer = BytesMut::with_capacity(size);
    response.encode(&mut buffer, version).map_err(|error| failed(&error))?;
    Ok(Frame::from(buffer.freeze()).with_error_code(response.first_error()))
}
