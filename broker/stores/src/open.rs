//! Chooses the store for a URL, and checks the paths of its requests.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use millrace_tier::{Outcome, Request, Response, StoreError};
use url::Url;

use crate::cloud::{Account, Identity};
use crate::credentials::{self, Opened};
use crate::http_client::Protection;
use crate::options::{Credentials, OpenError, StoreOptions};
use crate::store::{Store, refused};
use crate::tree::{Directory, Hdfs};
use crate::web::Web;

/// Returns the store of `options`. This makes no request and creates nothing.
///
/// # Errors
/// The options are invalid, or a file that they name is unusable.
pub fn open(options: &StoreOptions) -> Result<Arc<dyn Store>, OpenError> {
    let store = if options.url.contains("://") || options.url.starts_with("file:") {
        let url = plain_url(&options.url).ok_or(OpenError::Url)?;
        match url.scheme() {
            "file" => Arc::new(Directory::new(url.to_file_path().map_err(|()| OpenError::Url)?)),
            _ => on_network(url, options)?,
        }
    } else if options.url.split('/').next().is_some_and(|first| first.contains(':')) {
        // A mistyped URL such as `s3:/bucket` must not become a local directory.
        return Err(OpenError::Url);
    } else {
        Arc::new(Directory::new(std::path::absolute(PathBuf::from(&options.url)).map_err(|_| OpenError::Url)?))
    };
    Ok(Arc::new(Checked(store)))
}

fn plain_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| url.password().is_none() && url.query().is_none() && url.fragment().is_none())
}

fn on_network(url: Url, options: &StoreOptions) -> Opened {
    let prefix = url.path().trim_matches('/');
    if !url.has_host() || url.as_str().contains('%') || !(prefix.is_empty() || is_path(prefix)) {
        return Err(OpenError::Url);
    }
    let is_http = |url: Url| matches!(url.scheme(), "http" | "https") && url.username().is_empty();
    if options.endpoint.as_deref().is_some_and(|endpoint| !plain_url(endpoint).is_some_and(is_http)) {
        return Err(OpenError::Endpoint);
    }
    if options.region.iter().flat_map(|region| region.bytes()).any(|byte| !byte.is_ascii_alphanumeric() && byte != b'-')
    {
        return Err(OpenError::Region);
    }
    let web = Arc::new(Web::new(options, Protection::None)?);
    if matches!(url.scheme(), "webhdfs" | "swebhdfs") {
        let build = move |token: Option<&str>| -> Opened { Ok(Arc::new(Hdfs::new(&url, token, Arc::clone(&web))?)) };
        return match &options.credentials {
            Credentials::Static(None) => build(None),
            Credentials::Static(Some(file)) => {
                credentials::following(file, move |text| build(Some(credentials::required(text, "delegation")?)))
            }
            _ => Err(OpenError::Credentials("HDFS takes only static credentials".to_owned())),
        };
    }
    let account = Account::new(&url, options, web)?;
    let environment = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    match &options.credentials {
        Credentials::Static(None) => Err(OpenError::Credentials(
            "set remote.credentials.file, or set remote.credentials to web-identity or instance".to_owned(),
        )),
        Credentials::Static(Some(file)) => credentials::following(file, move |text| account.open(Identity::File(text))),
        Credentials::WebIdentity => account.open(Identity::Web(&environment)),
        Credentials::Instance => account.open(Identity::Instance(&environment)),
    }
}

/// Whether `path` stays below the root. A restore reads paths from the store, so they are not trusted.
fn is_path(path: &str) -> bool {
    path.split('/').all(|part| !matches!(part, "" | "." | "..")) && !path.contains(char::is_control)
}

/// Refuses invalid paths, and adds the request to the cause of each error.
struct Checked(Arc<dyn Store>);

impl Store for Checked {
    fn call(&self, request: &Request) -> Outcome {
        let is_valid = match request {
            Request::Put(path, _) | Request::Get(path, _) | Request::Delete(path) => is_path(path),
            Request::List { folder, .. } => folder.is_empty() || folder.strip_suffix('/').is_some_and(is_path),
        };
        let outcome = match request {
            _ if !is_valid => Err(refused("the path is invalid")),
            // HTTP cannot express an empty range.
            Request::Get(_, Some(range)) if range.is_empty() => Ok(Response::Bytes(Bytes::new())),
            _ => self.0.call(request),
        };
        outcome.map_err(|error| StoreError { cause: format!("{} ({request})", error.cause), ..error })
    }
}
