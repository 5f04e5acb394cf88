//! Splits and decodes a query. The values are bytes, which the HTTP library would turn into text.

use actix_web::error::QueryPayloadError;
use bytes::Bytes;

use crate::error::ApiError;

/// Returns the names and the values, both still encoded.
pub fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Decodes a name or a value of a query, in which `+` is a space.
pub fn value(text: &str) -> Result<Bytes, ApiError> {
    decode(&text.replace('+', " "))
}

/// Decodes a part of a path.
pub fn decode(text: &str) -> Result<Bytes, ApiError> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escape = part.split_at_checked(2).filter(|_| !part.starts_with('+'));
        let (byte, rest) = escape
            .and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest)))
            .ok_or_else(|| ApiError::bad(&format!("{text:?} has a percent sign that is no escape; write it as %25")))?;
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    Ok(bytes.into())
}

/// Rewords the library's error, whose "field" would send the user to the body.
pub(crate) fn refusal(error: &QueryPayloadError) -> ApiError {
    let text = error.to_string();
    let cause = text.trim_start_matches("Query deserialize error: ");
    ApiError::bad(&cause.replace("missing field", "the URL is missing the parameter"))
}
