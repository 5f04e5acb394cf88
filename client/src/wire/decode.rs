//! Decodes responses.

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, ResponseHeader, ResponseKind};
use kafka_protocol::protocol::Decodable;
use millrace_protocol::lengths;

use super::apis::decode_body;
use crate::error::{ClientError, Result};

/// Decodes a response of the given `api` and `version`. `frame` excludes the length prefix. `name` is the API's name
/// for error messages.
///
/// # Errors
/// The response is malformed.
pub(crate) fn decode_response(api: ApiKey, name: &'static str, version: i16, mut frame: Bytes) -> Result<ResponseKind> {
    let failed = |error: &dyn std::fmt::Display| ClientError::protocol(name, format!("version {version}: {error}"));
    ResponseHeader::decode(&mut frame, api.response_header_version(version)).map_err(|error| failed(&error))?;
    // If the broker does not support the version of an ApiVersions request, it responds in version 0 with error code
    // 35, UNSUPPORTED_VERSION (KIP-511).
    let version = if api == ApiKey::ApiVersions && frame.get(..2).is_some_and(|mut code| code.get_i16() == 35) {
        0
    } else {
        version
    };
    lengths::check_response(api as i16, version, &frame).map_err(|error| failed(&error))?;
    decode_body(api, &mut frame, version).map_err(|error| failed(&error))
}
