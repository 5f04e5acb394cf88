//! Framing, versions, encoding and decoding of Kafka's requests and responses, without I/O.

mod apis;
mod decode;
mod encode;
mod fit;
mod frame;
mod version;

pub(crate) use apis::{api_of, throttle_time_ms};
pub(crate) use decode::decode_response;
pub(crate) use encode::encode_request;
pub use frame::FrameReader;
#[cfg(test)]
pub(crate) use version::supported;
pub(crate) use version::{ApiVersions, COMMIT_BY_ID, SHARE_RENEWS};

use kafka_protocol::messages::SaslHandshakeResponse;
use kafka_protocol::protocol::StrBytes;

/// Converts a string to the string type of `kafka-protocol`.
pub(crate) fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

/// Lists the SASL mechanisms that a listener has enabled, for an error message.
pub(crate) fn mechanism_names(response: &SaslHandshakeResponse) -> String {
    crate::error::printable(&response.mechanisms.iter().map(StrBytes::as_str).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests;
