//! Reads the body of a request: its size, its compression and its content type.

use std::io::Read;

use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::CONTENT_ENCODING;
use actix_web::{FromRequest, HttpMessage, HttpRequest, mime};
use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use millrace_services::input;
use serde::de::DeserializeOwned;

use crate::error::ApiError;
use crate::route::BODY_MAX;

/// A body in JSON. An error names the field.
pub struct Body<T>(T);

impl<T> Body<T> {
    /// Returns the parsed body.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> std::ops::Deref for Body<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: DeserializeOwned + 'static> FromRequest for Body<T> {
    type Error = actix_web::Error;
    type Future = LocalBoxFuture<'static, Result<Self, Self::Error>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let request = request.clone();
        let payload = payload.take();
        Box::pin(async move {
            let text = json(&request, payload, BODY_MAX).await?;
            Ok(Self(input::read(&text).map_err(ApiError)?))
        })
    }
}

/// Reads a body whose content type must be JSON. A foreign web page can send other types without the browser asking
/// first.
pub async fn json(request: &HttpRequest, payload: Payload, limit: usize) -> Result<Bytes, ApiError> {
    let kind = request.mime_type().ok().flatten();
    if !kind.is_some_and(|kind| kind.subtype() == mime::JSON || kind.suffix() == Some(mime::JSON)) {
        let given = request.content_type();
        let advice = "send JSON with `Content-Type: application/json`, as `curl --json` does";
        return Err(ApiError::bad(&format!("the content type is {given:?}; {advice}")));
    }
    read(request, payload, limit).await
}

fn too_large(limit: usize) -> ApiError {
    let message = format!("the body is larger than the limit of {limit} bytes");
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "MESSAGE_TOO_LARGE", message)
}

/// Reads a body without unpacking it, for a value that its readers get back byte for byte.
pub async fn as_sent(mut payload: Payload, limit: usize) -> Result<Bytes, ApiError> {
    let mut sent = Vec::new();
    while let Some(chunk) = payload.next().await {
        let chunk = chunk.map_err(|error| ApiError::bad(&error))?;
        if sent.len() + chunk.len() > limit {
            return Err(too_large(limit));
        }
        sent.extend_from_slice(&chunk);
    }
    Ok(sent.into())
}

/// Reads a body of any content type. The limit applies before and after unpacking.
pub async fn read(request: &HttpRequest, payload: Payload, limit: usize) -> Result<Bytes, ApiError> {
    let sent = as_sent(payload, limit).await?;
    // Some programs put their character set into `Content-Encoding`, and some proxies unpack without removing it.
    if matches!(sent.trim_ascii(), [] | [b'{', .., b'}']) || !is_gzip(request)? {
        return Ok(sent);
    }
    let mut unpacked = Vec::new();
    let done = MultiGzDecoder::new(&sent[..]).take(limit as u64 + 1).read_to_end(&mut unpacked);
    done.map_err(|error| ApiError::bad(&format!("Content-Encoding is gzip, but the body is not: {error}")))?;
    if unpacked.len() > limit { Err(too_large(limit)) } else { Ok(unpacked.into()) }
}

fn is_gzip(request: &HttpRequest) -> Result<bool, ApiError> {
    let all = request.headers().get_all(CONTENT_ENCODING).map(|value| value.to_str().unwrap_or("?"));
    match all.collect::<Vec<_>>().join(", ").to_ascii_lowercase().as_str() {
        "" | "identity" | "utf-8" | "utf8" => Ok(false),
        "gzip" | "x-gzip" => Ok(true),
        other => {
            let message = format!("Content-Encoding {other:?} is not supported; use gzip, or no compression");
            Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "INVALID_REQUEST", message))
        }
    }
}

/// Refuses the body of a route that takes none. Some clients write "no body" as `null` or `{}`.
pub(crate) async fn refuse(request: &HttpRequest, payload: Payload) -> Result<(), ApiError> {
    match read(request, payload, BODY_MAX).await?.trim_ascii() {
        b"" | b"null" | b"{}" | b"\"\"" => Ok(()),
        _ => Err(ApiError::bad(&"this route takes no body, so nothing was changed; its parameters are in the URL")),
    }
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;
    use flate2::Compression;
    use flate2::read::GzEncoder;

    use super::{Payload, Read, read};

    #[actix_web::test]
    async fn gzip_is_unpacked_up_to_the_limit() {
        let mut packed = Vec::new();
        GzEncoder::new(&[7_u8; 500][..], Compression::default()).read_to_end(&mut packed).unwrap();
        for (encoding, sent, limit, expected) in [
            ("GZIP", &packed[..], 500, Ok(500)),
            ("gzip", &packed[..], 499, Err(413)),
            ("gzip", &packed[..packed.len() - 1], 500, Err(400)),
            ("ISO-8859-1", &b"{}"[..], 500, Ok(2)),
            ("br", &packed[..], 500, Err(415)),
            ("identity", &packed[..], 5, Err(413)),
        ] {
            let request = TestRequest::post().insert_header(("Content-Encoding", encoding)).to_http_request();
            let body = read(&request, Payload::from(sent.to_vec()), limit).await;
            assert_eq!(body.map(|it| it.len()).map_err(|it| it.0.status().0), expected, "{encoding} {limit}");
        }
    }
}
