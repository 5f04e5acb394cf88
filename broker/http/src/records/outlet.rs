//! The body of a response that a task writes piece by piece.
//!
//! The HTTP library would keep a whole answer for as long as its client does not read. Here the answer stays with the
//! task, which holds its place until the client has taken it, and gives up on a client that stalls.
//!
//! The task also outlives the handler, so the time limit of requests does not end a tail.

use std::convert::Infallible;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::body::{BoxBody, SizedStream};
use actix_web::http::header::ContentType;
use bytes::Bytes;
use futures_util::Stream;
use millrace_services::capacity::{Place, RenderedBody};
use tokio::sync::mpsc;

/// The bytes that the HTTP library gets at a time.
const CHUNK_BYTES: usize = 16 << 10;

/// How long a client may take for the bytes of one [`BodySender::send`].
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The writing end of a body. Dropping it ends the body.
pub struct BodySender(mpsc::Sender<Bytes>);

impl BodySender {
    /// Returns the writing end, and the body.
    pub fn open() -> (Self, impl Stream<Item = Result<Bytes, Infallible>> + 'static) {
        let (sender, mut chunks) = mpsc::channel(1);
        (Self(sender), futures_util::stream::poll_fn(move |cx| chunks.poll_recv(cx).map(|chunk| chunk.map(Ok))))
    }

    /// Returns a response with `answer`, and keeps `place` until the client has read it.
    pub fn json(RenderedBody { json: answer, place }: RenderedBody) -> HttpResponse {
        HttpResponse::Ok().content_type(ContentType::json()).body(Self::holding(answer.into(), place))
    }

    /// Returns a body with `answer`, and keeps `place` until the client has read it.
    pub(crate) fn holding(answer: Bytes, place: Place) -> BoxBody {
        let (outlet, body) = Self::open();
        let body = SizedStream::new(answer.len() as u64, body);
        actix_rt::spawn(async move {
            outlet.send(&answer).await;
            drop(place);
        });
        BoxBody::new(body)
    }

    /// Waits until the socket has room for `bytes`. Returns `false` if the client has gone or stalls.
    pub async fn send(&self, bytes: &[u8]) -> bool {
        let sent = async {
            for chunk in bytes.chunks(CHUNK_BYTES) {
                self.0.send(Bytes::copy_from_slice(chunk)).await.ok()?;
            }
            Some(())
        };
        tokio::time::timeout(STALL_TIMEOUT, sent).await.is_ok_and(|sent| sent.is_some())
    }
}
