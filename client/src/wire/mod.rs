//! Framing, versions, encoding and decoding of Kafka's requests and responses, without I/O.

mod apis;
mod decode;
mod encode;
mod fit;
mod frame;
mod version;

pub(crate) use apis::api_of;
pub(crate) use decode::decode_response;
pub(crate) use encode::encode_request;
pub use frame::FrameReader;
pub(crate) use version::ApiVersions;
#[cfg(test)]
pub(crate) use version::supported;

use kafka_protocol::protocol::StrBytes;

/// Converts a string to the string type of `kafka-protocol`.
pub(crate) fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

#[cfg(test)]
mod tests;
