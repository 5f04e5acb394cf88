//! Charges the bodies of requests and responses to their user.
//!
//! A handler begins only when its whole body is here. So a client cannot pass the checks, and send the body after its
//! permission has ended.
//!
//! A request body of up to 16 KiB needs no reservation in the memory budget, so a login never waits for memory. A
//! longer body reserves four times its length, but at most 4 MiB. A body of unknown length reserves 4 MiB.

use std::future::ready;
use std::io::{self, Read};
use std::time::Duration;

use actix_web::body::{BodySize, MessageBody};
use actix_web::dev::{Payload, ServiceRequest, ServiceResponse};
use actix_web::error::PayloadError;
use actix_web::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, TRANSFER_ENCODING};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpMessage, HttpRequest, ResponseError};
use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use futures_util::{StreamExt, stream};
use tokio::time::{sleep, timeout};

use crate::caller::Caller;
use crate::error::ApiError;
use crate::login::header;
use crate::records::BodySender;
use crate::route::{BODY_MAX, REGISTRY_BODY_MAX, RouteAccess, STEP_MAX};
use crate::session::LOGIN_MAX;

/// A body and an answer of up to these sizes count as part of their connection.
const SMALL_BODY: usize = 16 << 10;
const SMALL_ANSWER: u64 = 64 << 10;

/// A client must send so many bytes, or the rest of its body, in this time.
const PACE_BYTES: usize = 64 << 10;
const PACE_TIME: Duration = Duration::from_secs(10);

/// How long a large write waits for its user's quota.
const QUOTA_WAIT: Duration = Duration::from_secs(5);

/// A body on its way.
struct Upload {
    payload: Payload,
    received: Vec<u8>,
    is_complete: bool,
}

impl Upload {
    /// Reads until the body ends, or has more than `most` bytes.
    async fn read(&mut self, most: usize) -> Result<(), ApiError> {
        while !self.is_complete && self.received.len() <= most {
            let step = self.read_unpaced(most.min(self.received.len() + PACE_BYTES - 1));
            timeout(PACE_TIME, step).await.map_err(|_| {
                let message = format!("the body arrives slower than {PACE_BYTES} bytes in {} s", PACE_TIME.as_secs());
                ApiError::new(StatusCode::REQUEST_TIMEOUT, "REQUEST_TIMED_OUT", message)
            })??;
        }
        Ok(())
    }

    async fn read_unpaced(&mut self, most: usize) -> Result<(), ApiError> {
        while !self.is_complete && self.received.len() <= most {
            match self.payload.next().await {
                Some(chunk) => self.received.extend_from_slice(&chunk.map_err(|error| ApiError::bad(&error))?),
                None => self.is_complete = true,
            }
        }
        Ok(())
    }

    /// Reads the rest without keeping it. A client that is still sending would get a reset instead of its refusal.
    async fn discard(mut self) {
        if !self.is_complete {
            let _late = timeout(PACE_TIME, async { while let Some(Ok(_)) = self.payload.next().await {} }).await;
        }
    }

    /// The bytes of the unpacked body, if they are known. The count ends at `limit`.
    fn length(&self, request: &HttpRequest, limit: usize) -> Option<usize> {
        let is_packed = request.headers().contains_key(CONTENT_ENCODING) && self.received.starts_with(&[0x1f, 0x8b]);
        match (self.is_complete, is_packed) {
            (true, false) => Some(self.received.len()),
            (true, true) => {
                let mut unpacked = MultiGzDecoder::new(&self.received[..]).take(limit as u64);
                usize::try_from(io::copy(&mut unpacked, &mut io::sink()).ok()?).ok()
            }
            (false, false) => header(request, CONTENT_LENGTH)?.parse().ok(),
            (false, true) => None,
        }
    }

    /// A body above the limit is passed on too, since each handler refuses it in the format of its route.
    fn into_payload(self) -> Payload {
        let received = stream::once(ready(Ok::<_, PayloadError>(Bytes::from(self.received))));
        let payload =
            if self.is_complete { received.boxed_local() } else { received.chain(self.payload).boxed_local() };
        Payload::Stream { payload }
    }
}

fn limit_of(path: &str, need: RouteAccess) -> usize {
    match path {
        _ if need == RouteAccess::Nothing => LOGIN_MAX,
        _ if path.starts_with("/registry/") => REGISTRY_BODY_MAX,
        "/api/v1/restore" => STEP_MAX,
        _ => BODY_MAX,
    }
}

/// Receives the body of `request`. The result reserves the memory to receive, parse and write a large one.
pub(super) async fn receive(
    request: &mut ServiceRequest,
    caller: &Caller,
    need: RouteAccess,
    writes_records: bool,
) -> Result<Option<impl Sized + use<>>, ApiError> {
    let limit = limit_of(request.match_info().as_str(), need);
    let mut reserved = None;
    if ![CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| request.headers().contains_key(name)) {
        // The library makes the rest of the connection the payload of an upgrade, which no route takes.
        request.set_payload(Payload::None);
        return Ok(None);
    }
    let mut upload = Upload { payload: request.take_payload(), received: Vec::new(), is_complete: false };
    upload.read(limit.min(SMALL_BODY)).await?;
    let length = upload.length(request.request(), limit).unwrap_or(limit).min(limit);
    let deadline = caller.host.instant().after(QUOTA_WAIT);
    if length > SMALL_BODY {
        loop {
            match writes_records.then(|| caller.records.write_wait(&caller.requester, deadline)) {
                Some(Err(refusal)) => {
                    drop(reserved);
                    upload.discard().await;
                    return Err(refusal.into());
                }
                Some(Ok(wait)) if !wait.is_zero() => {
                    reserved = None;
                    sleep(wait).await;
                }
                _ if reserved.is_some() => break,
                _ => {
                    let memory = &caller.state.shared.clients.memory;
                    reserved = Some(memory.reserve_body(&caller.owner(), 4 * length.min(BODY_MAX)).await);
                }
            }
        }
    }
    upload.read(limit).await?;
    request.set_payload(upload.into_payload());
    Ok(reserved)
}

/// Charges a large answer until its client has read it. A streamed one has its place already.
pub(super) fn hold_answer(caller: &Caller, response: ServiceResponse) -> ServiceResponse {
    if !matches!(response.response().body().size(), BodySize::Sized(bytes) if bytes > SMALL_ANSWER) {
        return response;
    }
    let (request, response) = response.into_parts();
    let (head, body) = response.into_parts();
    let response = match body.try_into_bytes() {
        Ok(answer) => {
            match caller.records.hold_answer(&caller.requester, answer.len(), request.method() == Method::GET) {
                Ok(place) => head.set_body(BodySender::holding(answer, place)),
                Err(refusal) => ApiError(refusal).error_response(),
            }
        }
        Err(streamed) => head.set_body(streamed),
    };
    ServiceResponse::new(request, response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix_web::test]
    async fn a_body_may_take_long_but_must_keep_its_pace() {
        tokio::time::pause();
        for (bytes, pause, expected) in [(32 << 10, 4, Ok(640 << 10)), (1, 3, Err(408)), (32 << 10, 60, Err(408))] {
            let chunks = stream::iter(0..20).then(move |_| async move {
                sleep(Duration::from_secs(pause)).await;
                Ok::<_, PayloadError>(Bytes::from(vec![0_u8; bytes]))
            });
            let payload = Payload::Stream { payload: chunks.boxed_local() };
            let mut upload = Upload { payload, received: Vec::new(), is_complete: false };
            let outcome = upload.read(BODY_MAX).await.map_err(|error| error.status_code().as_u16());
            assert_eq!(outcome.map(|()| upload.received.len()), expected, "{bytes} bytes in {pause} s");
        }
    }
}
