//! Chooses the store for a URL.

use std::path::PathBuf;
use std::sync::Arc;

use url::Url;

use crate::cloud::{Account, Identity};
use crate::credentials::{self, OpenResult};
use crate::http_client::Protection;
use crate::options::{Credentials, Environment, OpenError, StoreOptions};
use crate::policy::{RetryingStore, is_path};
use crate::store::RemoteStore;
use crate::tree::{DataDisk, Directory, Hdfs};
use crate::web::StoreHttpClient;

/// Returns the store of `options`. This makes no request and creates nothing.
///
/// # Errors
/// The options are invalid, or a file that they name is unusable.
pub fn open(options: &StoreOptions) -> Result<Arc<dyn RemoteStore>, OpenError> {
    open_beside(options, None)
}

/// Like [`open`], for a broker with the data directory `data`.
///
/// # Errors
/// As [`open`].
pub fn open_beside(options: &StoreOptions, data: Option<&DataDisk>) -> Result<Arc<dyn RemoteStore>, OpenError> {
    choose(options, data, &|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

#[cfg(test)]
pub(crate) fn open_in(options: &StoreOptions, environment: Environment<'_>) -> OpenResult {
    choose(options, None, environment)
}

fn choose(options: &StoreOptions, data: Option<&DataDisk>, environment: Environment<'_>) -> OpenResult {
    let directory = |root| Arc::new(Directory::new(root, options, data));
    let (first, others) = namenodes(&options.url);
    if options.s3.encryption.is_some() && !first.to_lowercase().starts_with("s3://") {
        return Err(OpenError::Conflict(
            "remote.store.encryption is only for S3; other stores encrypt by their own settings",
        ));
    }
    if options.s3.key_id.is_some() && !options.s3.encryption.as_ref().is_some_and(|kind| kind.starts_with("aws:kms")) {
        return Err(OpenError::Conflict("remote.store.encryption.key.id needs remote.store.encryption=aws:kms"));
    }
    let store: Arc<dyn RemoteStore> = if first.contains("://") || first.starts_with("file:") {
        let url = plain_url(&first).ok_or(OpenError::Url)?;
        match url.scheme() {
            "file" => directory(url.to_file_path().map_err(|()| OpenError::Url)?),
            _ => on_network(url, others, options, environment)?,
        }
    } else if first.split('/').next().is_some_and(|first| first.contains(':')) {
        // A mistyped URL such as `s3:/bucket` must not become a local directory.
        return Err(OpenError::Url);
    } else {
        directory(std::path::absolute(PathBuf::from(first)).map_err(|_| OpenError::Url)?)
    };
    Ok(Arc::new(RetryingStore::new(store, options)))
}

/// Returns the URL with only its first namenode, and the others.
fn namenodes(url: &str) -> (String, Vec<String>) {
    let Some((scheme, rest)) = url.split_once("://").filter(|(scheme, _)| scheme.to_lowercase().ends_with("webhdfs"))
    else {
        return (url.to_owned(), Vec::new());
    };
    let (hosts, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let mut hosts = hosts.split(',').map(str::trim);
    (format!("{scheme}://{}{path}", hosts.next().unwrap_or_default()), hosts.map(str::to_owned).collect())
}

fn plain_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| url.password().is_none() && url.query().is_none() && url.fragment().is_none())
}

fn on_network(url: Url, namenodes: Vec<String>, options: &StoreOptions, environment: Environment<'_>) -> OpenResult {
    let prefix = url.path().trim_matches('/');
    if !url.has_host() || url.as_str().contains('%') || !(prefix.is_empty() || is_path(prefix)) {
        return Err(OpenError::Url);
    }
    let is_http = |url: Url| matches!(url.scheme(), "http" | "https") && url.username().is_empty();
    if options.endpoint.as_deref().is_some_and(|endpoint| !plain_url(endpoint).is_some_and(is_http)) {
        return Err(OpenError::Endpoint);
    }
    let web = Arc::new(StoreHttpClient::new(options, Protection::None, environment)?);
    if matches!(url.scheme(), "webhdfs" | "swebhdfs") {
        let build = move |token: Option<&str>| -> OpenResult {
            Ok(Arc::new(Hdfs::new(&url, &namenodes, token, Arc::clone(&web))?))
        };
        return match &options.credentials {
            Credentials::Static(None) => build(None),
            Credentials::Static(Some(file)) => credentials::following(file, options.profile.clone(), move |text| {
                build(Some(credentials::required(text, "delegation")?))
            }),
            _ => Err(OpenError::Credentials("HDFS takes only static credentials".to_owned())),
        };
    }
    let is_s3 = url.scheme() == "s3";
    let account = Account::new(&url, options, web, environment)?;
    let profile = options.profile.clone().or_else(|| environment("AWS_PROFILE").filter(|_| is_s3));
    match &options.credentials {
        Credentials::Static(None) => match environment("GOOGLE_APPLICATION_CREDENTIALS") {
            Some(file) if url.scheme() == "gs" => {
                credentials::following(&PathBuf::from(file), None, move |text| account.open(Identity::File(text)))
            }
            _ => account.open(Identity::File(&of_variables(url.scheme(), environment)?)),
        },
        Credentials::Static(Some(file)) => {
            credentials::following(file, profile, move |text| account.open(Identity::File(text)))
        }
        Credentials::WebIdentity => account.open(Identity::Web(environment)),
        Credentials::Instance => account.open(Identity::Instance(environment)),
    }
}

/// The variables with static credentials, each after its scheme and its name in a file.
const VARIABLES: [(&str, &str, &str); 5] = [
    ("s3", "aws_access_key_id", "AWS_ACCESS_KEY_ID"),
    ("s3", "aws_secret_access_key", "AWS_SECRET_ACCESS_KEY"),
    ("s3", "aws_session_token", "AWS_SESSION_TOKEN"),
    ("az", "account_key", "AZURE_STORAGE_KEY"),
    ("az", "sas_token", "AZURE_STORAGE_SAS_TOKEN"),
];

/// Returns the credentials in the provider's usual variables, as the text of a file.
fn of_variables(scheme: &str, environment: Environment<'_>) -> Result<String, OpenError> {
    let own = VARIABLES.into_iter().filter(|(of, ..)| *of == scheme);
    // The rest of such a value would become a line of its own.
    if let Some((.., name)) =
        own.clone().find(|(.., name)| environment(name).is_some_and(|it| it.trim().contains('\n')))
    {
        return Err(OpenError::Credentials(format!("{name} has several lines")));
    }
    // A secret that was made from a file often ends with a line end.
    let text: String =
        own.filter_map(|(_, key, name)| Some(format!("{key}={}\n", environment(name)?.trim()))).collect();
    let (is_whole, needed) = match scheme {
        "s3" => (
            ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().all(|name| environment(name).is_some()),
            "both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        ),
        "az" => (text.lines().count() == 1, "either AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN"),
        _ => (false, "GOOGLE_APPLICATION_CREDENTIALS"),
    };
    if is_whole {
        return Ok(text);
    }
    let advice =
        format!("set remote.credentials.file, or {needed}, or set remote.credentials to web-identity or instance");
    Err(OpenError::Credentials(advice))
}
