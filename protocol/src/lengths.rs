//! Validates the length fields of a message against the message's size before it is decoded.
//!
//! The codec (the crate `kafka-protocol`) allocates memory for all elements of an array before it reads the first. It
//! only demands one byte of the frame for each, but a decoded element can take a hundred. So a frame of 100 MB could
//! request ten gigabytes. This module's check follows the message's layout (its list of fields and types), reads only
//! lengths, allocates nothing, and visits each field once. The broker checks requests, the client responses.

mod layout;
#[cfg(any(test, feature = "testing"))]
pub mod sample;
mod walk;

use bytes::Bytes;
use thiserror::Error;

use crate::varint::take_unsigned;
use layout::{Layout, REQUESTS, RESPONSES};
pub use walk::InvalidText;
use walk::{Limits, Walk};

/// Maximum total number of array elements and tagged fields in a request.
///
/// The size limit alone is not enough, since decoded elements take more space than on the wire. This limit allows a
/// request for 200,000 partitions. Handling a much larger request would noticeably delay all other work on the same
/// thread.
pub const MAX_ELEMENTS: usize = 1 << 18;

/// Maximum tagged fields of one struct in a request. Kafka's own messages have fewer than ten.
const MAX_TAGGED_FIELDS: u32 = 64;

const REQUEST_LIMITS: Limits = Limits { elements: MAX_ELEMENTS, tagged_fields: MAX_TAGGED_FIELDS };
/// Limits for responses. A response may have any number of elements that fits in its size, because the client itself
/// has asked for the data.
const RESPONSE_LIMITS: Limits = Limits { elements: usize::MAX, tagged_fields: u32::MAX };

/// The reason why a message's lengths are refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LengthError {
    /// The message ends in the middle of a field.
    #[error("the message ends inside {field}")]
    Truncated {
        /// The name of the field and of its struct.
        field: String,
    },
    /// A length or a count is negative, or larger than the message.
    #[error("{field} has the impossible length {length}")]
    Impossible {
        /// The name of the field and of its struct.
        field: String,
        /// The length as read.
        length: i64,
    },
    /// The request has more array elements or tagged fields than any client sends.
    #[error("more than {MAX_ELEMENTS} elements")]
    TooManyElements,
    /// The layout tables have no entry for this API key.
    #[error("API {api} has no layout")]
    UnknownApi {
        /// Key of the API.
        api: i16,
    },
}

/// Validates the length fields of a request body. Returns how many bytes of `body` the request occupies; trailing bytes
/// are ignored.
///
/// # Errors
/// See [`LengthError`].
pub fn check_request(api: i16, version: i16, body: &[u8]) -> Result<usize, LengthError> {
    Walk::new(layout_of(&REQUESTS, api)?, version, body, REQUEST_LIMITS).read_message()
}

/// Validates the length fields of a response body. Returns how many bytes of `body` the response occupies.
///
/// # Errors
/// See [`LengthError`].
pub fn check_response(api: i16, version: i16, body: &[u8]) -> Result<usize, LengthError> {
    Walk::new(layout_of(&RESPONSES, api)?, version, body, RESPONSE_LIMITS).read_message()
}

/// Returns the strings of a request that are not valid UTF-8, in their order. The request must have passed
/// [`check_request`].
#[must_use]
pub fn invalid_texts(api: i16, version: i16, body: &[u8]) -> Vec<InvalidText> {
    layout_of(&REQUESTS, api)
        .and_then(|layout| Walk::new(layout, version, body, REQUEST_LIMITS).find_invalid_texts())
        .unwrap_or_default()
}

/// Skips the tagged fields of a request header. Returns `None` if they are malformed.
#[must_use]
pub fn skip_tagged_fields(frame: &mut Bytes) -> Option<()> {
    let mut rest = &frame[..];
    let count = take_unsigned(&mut rest)?;
    if count > MAX_TAGGED_FIELDS {
        return None;
    }
    for _ in 0..count {
        take_unsigned(&mut rest)?;
        let size = usize::try_from(take_unsigned(&mut rest)?).ok()?;
        rest = rest.get(size..)?;
    }
    let used = frame.len() - rest.len();
    drop(frame.split_to(used));
    Some(())
}

fn layout_of(layouts: &'static layout::Layouts, api: i16) -> Result<&'static Layout, LengthError> {
    layouts.get(&api).ok_or(LengthError::UnknownApi { api })
}

#[cfg(test)]
mod tests;
