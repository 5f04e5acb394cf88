//! Sends the requests of `object_store`, and names the causes of failed ones.
//!
//! Each call has a thread and a runtime to itself, so the transport may block.

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::BodyExt;
use millrace_tier::StoreError;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use parking_lot::Mutex;
use ureq::http::header::AUTHORIZATION;
use ureq::http::{HeaderValue, Method, Request, Response, StatusCode, Uri};

use crate::store::{not_found, refused, unavailable};
use crate::web::{StoreHttpClient, summary};

#[derive(Debug, Clone)]
pub(super) struct Transport {
    pub(super) web: Arc<StoreHttpClient>,
    /// The region that the service has last named as the bucket's.
    pub(super) named_region: Arc<Mutex<Option<String>>>,
    /// The address of a container's credentials, and its token. The library takes that only from a file.
    pub(super) container: Option<(Uri, HeaderValue)>,
}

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
        let (mut head, mut body) = request.into_parts();
        if let Some((_, token)) = self.container.as_ref().filter(|(address, _)| *address == head.uri) {
            head.headers.insert(AUTHORIZATION, token.clone());
        }
        let mut parts = Vec::new();
        while let Some(frame) = body.frame().await {
            parts.extend(frame?.into_data());
        }
        let is_change = matches!(head.method, Method::PUT | Method::DELETE);
        let query = head.uri.query().unwrap_or("");
        let is_listing = query.split('&').any(|pair| matches!(pair, "list-type=2" | "comp=list"));
        let is_batch = query.split('&').any(|pair| pair == "comp=batch");
        let response = self.web.send(Request::from_parts(head, parts)).map_err(failed)?;
        let status = response.status();
        let text = || String::from_utf8_lossy(response.body());
        if is_batch
            && status.is_success()
            && let Some(error) = batch_rejection(&text())
        {
            return Err(failed(error));
        }
        if matches!(status.as_u16(), 300..=400) {
            let header = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
            let named = header.map(str::to_owned).or_else(|| element(&text(), "Region").map(str::to_owned));
            named.into_iter().for_each(|region| *self.named_region.lock() = Some(region));
        }
        // A service can fail after it has sent its status, and the library takes any XML for an empty listing.
        let is_broken = || (is_listing && !is_whole_listing(&text())) || (is_change && text().contains("<Error>"));
        match status {
            status if status.is_success() && is_broken() => {
                let summary = summary(status.as_u16(), &code(&response));
                Err(failed(unavailable(format!("the store's response is an error or incomplete: {summary}"))))
            }
            status if status.is_success() => Ok(response.map(Into::into)),
            StatusCode::RANGE_NOT_SATISFIABLE => Err(failed(BeyondEnd)),
            _ => Err(failed(rejection(status.as_u16(), &code(&response)))),
        }
    }
}

fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

fn is_whole_listing(text: &str) -> bool {
    let has_end = ["</ListBucketResult>", "</EnumerationResults>"].iter().any(|end| text.trim_end().ends_with(end));
    let goes_on = element(text, "NextContinuationToken").is_some_and(|token| !token.is_empty());
    has_end && !text.contains("<Error>") && (goes_on || element(text, "IsTruncated") != Some("true"))
}

/// The service's own code of an error: in XML, in a header, or in the JSON of a service for tokens.
fn code(response: &Response<Bytes>) -> String {
    let header = || response.headers().get("x-ms-error-code")?.to_str().ok().map(str::to_owned);
    let json =
        || serde_json::from_slice::<serde_json::Value>(response.body()).ok()?["error"].as_str().map(str::to_owned);
    let xml = element(&String::from_utf8_lossy(response.body()), "Code").map(str::to_owned);
    xml.or_else(header).or_else(json).unwrap_or_default()
}

fn failed(error: impl Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

/// The error of the only deletion in a batch of Azure. The batch itself succeeds, and the library drops the code.
fn batch_rejection(text: &str) -> Option<StoreError> {
    let status = text.lines().find_map(|line| line.strip_prefix("HTTP/1.1 "))?.get(..3)?.parse::<u16>().ok()?;
    let mut headers = text.lines().filter_map(|line| line.split_once(':'));
    let header = headers.find(|(name, _)| name.eq_ignore_ascii_case("x-ms-error-code"));
    match (status, header.map(|(_, code)| code.trim()).or_else(|| element(text, "Code"))) {
        // Within a batch, even a bare 404 comes from the service. The library reports it as a missing object.
        (200..300, _) | (404, None) => None,
        (_, code) => Some(rejection(status, code.unwrap_or_default())),
    }
}

fn rejection(status: u16, code: &str) -> StoreError {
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
        (_, "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated") => refused(format!(
            "the object is archived; move it back to an online storage class, and remove the rule that archives \
             objects: {summary}"
        )),
        (_, "BlobImmutableDueToPolicy" | "BlobImmutableDueToLegalHold" | "SnapshotsPresent") => {
            refused(format!("the store protects the object against changes: {summary}"))
        }
        (407, _) => refused(format!("the proxy refuses the login: {summary}")),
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
