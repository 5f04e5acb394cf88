//! Connects a tail or a watch with the response that carries its events.

use std::rc::Rc;

use actix_web::{HttpMessage, HttpRequest, HttpResponse};
use futures_util::future::LocalBoxFuture;
use millrace_services::error::Reply;
use millrace_services::records::{Subscriber, Subscription};

use super::outlet::BodySender;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::head::Head;
use crate::login;
use crate::server::Connection;

struct Client {
    caller: Caller,
    request: HttpRequest,
    outlet: BodySender,
}

impl Subscriber for Client {
    fn send<'a>(&'a self, events: &'a [u8]) -> LocalBoxFuture<'a, bool> {
        Box::pin(self.outlet.send(events))
    }

    fn is_closing(&self) -> bool {
        self.request.conn_data::<Rc<Connection>>().is_some_and(|connection| connection.is_closing.get())
    }

    fn confirm_login(&self) -> Reply<'_, ()> {
        Box::pin(async { login::confirm(&self.caller, &self.request).await.map_err(|error| error.0) })
    }
}

/// Returns the id of the last event that a reconnecting client has seen.
pub fn last_event_id(request: &HttpRequest) -> Option<String> {
    login::header(request, "last-event-id").filter(|id| !id.is_empty()).map(str::to_owned)
}

/// Returns the response, and starts the task that writes its events.
pub async fn stream(
    caller: Caller,
    request: HttpRequest,
    subscription: Subscription,
) -> Result<HttpResponse, ApiError> {
    let mut response = HttpResponse::Ok();
    // The second header keeps nginx from collecting the events.
    response.content_type("text/event-stream").insert_header(("x-accel-buffering", "no"));
    // Nothing would ever be written for HEAD, so the tail would not notice that its client has gone.
    if request.extensions().contains::<Head>() {
        return Ok(response.finish());
    }
    let (outlet, body) = BodySender::open();
    subscription.start(Box::new(Client { caller, request, outlet })).await?;
    Ok(response.streaming(body))
}
