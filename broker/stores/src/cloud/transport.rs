//! Sends the requests of `object_store`, and names the causes of failed ones.
//!
//! Each call has a thread and a runtime to itself, so the transport may block.

use std::error::Error;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http_body_util::BodyExt;
use millrace_tier::StoreError;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ureq::http::{Request, Response, StatusCode};

use crate::store::{not_found, refused, unavailable};
use crate::web::{Web, summary};

tokio::task_local! {
    /// The deadline of the running call. It also covers the requests for tokens, which take no argument from us.
    pub(super) static DEADLINE: Instant;
}

#[derive(Debug, Clone)]
pub(super) struct Transport(pub(super) Arc<Web>);

/// The error for a range that begins at or after the end of the object.
#[derive(Debug, thiserror::Error)]
#[error("the range is beyond the end of the object")]
pub(super) struct BeyondEnd;

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, mut body) = request.into_parts();
        let mut parts = Vec::new();
        while let Some(frame) = body.frame().await {
            parts.extend(frame?.into_data());
        }
        let deadline = DEADLINE.try_with(|deadline| *deadline).map_err(failed)?;
        let response = self.0.send(Request::from_parts(head, parts), deadline).map_err(failed)?;
        match response.status() {
            status if status.is_success() => Ok(response.map(Into::into)),
            StatusCode::RANGE_NOT_SATISFIABLE => Err(failed(BeyondEnd)),
            _ => Err(failed(rejection(&response))),
        }
    }
}

fn failed(error: impl Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

fn rejection(response: &Response<Bytes>) -> StoreError {
    let (status, body) = (response.status().as_u16(), String::from_utf8_lossy(response.body()));
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map_or("", |(code, _)| code);
    let summary = summary(status, code);
    match (status, code) {
        // A bare 404 may come from a proxy or a wrong endpoint, and does not prove that the object is missing.
        (404, "NoSuchKey" | "BlobNotFound") => not_found(),
        (_, "NoSuchBucket" | "ContainerNotFound" | "InvalidBucketName") => {
            refused(format!("the bucket does not exist: {summary}"))
        }
        (300..=399, _) | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException") => {
            refused(format!("the bucket has another region or endpoint: {summary}"))
        }
        (_, "RequestTimeTooSkewed") => refused(format!("this machine's clock differs from the store's: {summary}")),
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken" | "InvalidIdentityToken") => {
            refused(format!("the store refuses the credentials: {summary}"))
        }
        (408 | 409 | 429 | 500.., _) | (_, "RequestTimeout") => {
            unavailable(format!("the store is failing or overloaded: {summary}"))
        }
        _ => refused(format!("the store refuses the request: {summary}")),
    }
}

/// The innermost cause of `error`. The outer ones repeat the address of the request.
pub(super) fn root<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root)
}

/// Recovers the transport's error from the library's.
pub(super) fn cause(error: &object_store::Error) -> StoreError {
    match (root(error).downcast_ref::<StoreError>(), error) {
        (Some(own), _) => own.clone(),
        (None, object_store::Error::NotFound { .. }) => not_found(),
        (None, _) => unavailable(format!("the call to the store failed: {}", root(error))),
    }
}
