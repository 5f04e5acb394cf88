//! HDFS through its REST interface, WebHDFS. The namenode redirects reads and writes to a datanode.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use millrace_storage::DirEntry;
use millrace_tier::{Failure, Outcome, Request, StoreError};
use parking_lot::Mutex;
use serde_json::Value;
use ureq::http::header::{CONTENT_TYPE, LOCATION};
use ureq::http::{self, Method, Response, StatusCode};
use url::Url;

use super::objects::{Files, Objects};
use crate::options::OpenError;
use crate::store::{MAX_GET, RemoteStore, not_found, refused, unavailable};
use crate::web::{StoreHttpClient, summary};

/// The most entries of a folder, which is also the highest limit that HDFS can be given.
const MAX_ENTRIES: usize = 6_400_000;

/// The limits of the time between two renewals of a token.
const RENEWALS: [Duration; 2] = [Duration::from_secs(1), Duration::from_hours(1)];

/// The time after a renewal that has failed.
const RENEWAL_RETRY: Duration = Duration::from_mins(5);

/// A secured namenode renews a token only after a login with Kerberos, which the broker cannot make.
const TOKEN_REMEDY: &str = "renew the token outside the broker, or put a new one in remote.credentials.file";

/// How long an unreachable datanode is avoided. By default, the namenode takes about as long to declare it dead.
const EXCLUSION: Duration = Duration::from_mins(10);

/// The most datanodes that are avoided at once.
const MAX_EXCLUDED: usize = 32;

pub(crate) struct Hdfs {
    namenodes: Vec<Url>,
    /// The one that has answered last.
    active: AtomicUsize,
    user: Option<String>,
    token: Option<String>,
    next_renewal: Mutex<Instant>,
    /// The unreachable datanodes with the time of their last failure, the latest first.
    excluded: Mutex<Vec<(IpAddr, Instant)>>,
    /// The store's absolute path in HDFS, without a slash at its end.
    root: String,
    web: Arc<StoreHttpClient>,
    objects: Objects,
}

impl RemoteStore for Hdfs {
    fn call(&self, request: &Request) -> Outcome {
        self.renew();
        self.objects.call(self, request)
    }
}

impl Hdfs {
    pub(crate) fn new(
        url: &Url,
        others: &[String],
        token: Option<&str>,
        web: Arc<StoreHttpClient>,
    ) -> Result<Self, OpenError> {
        let (scheme, port) = if url.scheme() == "swebhdfs" { ("https", 9871) } else { ("http", 9870) };
        let namenode = |url: &Url| {
            Url::parse(&format!("{scheme}://{}:{}/webhdfs/v1", url.host_str()?, url.port().unwrap_or(port))).ok()
        };
        let other = |host: &String| namenode(&Url::parse(&format!("{}://{host}", url.scheme())).ok()?);
        let namenodes = [namenode(url)].into_iter().chain(others.iter().map(other)).collect::<Option<_>>();
        Ok(Self {
            namenodes: namenodes.ok_or(OpenError::Url)?,
            active: AtomicUsize::new(0),
            user: Some(url.username().to_owned()).filter(|name| !name.is_empty()),
            token: token.map(str::to_owned),
            next_renewal: Mutex::new(Instant::now()),
            excluded: Mutex::default(),
            root: url.path().trim_end_matches('/').to_owned(),
            web,
            objects: Objects::default(),
        })
    }

    /// Renews the token when half of its time is over. No token can renew itself, so this needs the renewer's name.
    fn renew(&self) {
        let Some((user, token)) = self.user.as_deref().zip(self.token.as_deref()) else { return };
        let Some(mut next) = self.next_renewal.try_lock().filter(|next| **next <= Instant::now()) else { return };
        let query = [("user.name", user), ("op", "RENEWDELEGATIONTOKEN"), ("token", token)];
        let body = self.ask_active(&Method::PUT, &[""], &query).and_then(accepted);
        if let Err(cause) = &body
            && cause.failure == Failure::Refused
        {
            tracing::warn!(%cause, remedy = TOKEN_REMEDY, "HDFS refuses to renew the delegation token");
            *next = Instant::now() + RENEWALS[1];
            return;
        }
        let ends = body.and_then(|body| {
            serde_json::from_slice::<Value>(&body).ok().and_then(|it| it["long"].as_u64()).ok_or_else(unexpected)
        });
        let pause = ends.map(|ends| {
            (UNIX_EPOCH + Duration::from_millis(ends)).duration_since(SystemTime::now()).unwrap_or_default()
        });
        let pause = pause.inspect_err(|cause| tracing::warn!(%cause, "cannot renew the delegation token of HDFS"));
        *next = Instant::now() + pause.map_or(RENEWAL_RETRY, |left| (left / 2).clamp(RENEWALS[0], RENEWALS[1]));
    }

    /// Asks the namenodes in turn, until one answers that is no standby.
    fn ask_active(
        &self,
        method: &Method,
        parts: &[&str],
        query: &[(&str, &str)],
    ) -> Result<Response<Bytes>, StoreError> {
        let first = self.active.load(Ordering::Relaxed);
        let mut failure = unexpected();
        for at in (first..self.namenodes.len()).chain(0..first) {
            let mut url = self.namenodes[at].clone();
            url.path_segments_mut().map_err(|()| unexpected())?.extend(parts);
            url.query_pairs_mut().extend_pairs(query);
            // A standby that checks a token wraps its exception in another.
            let is_standby = |it: &Response<Bytes>| {
                it.status().as_u16() >= 400 && String::from_utf8_lossy(it.body()).contains("StandbyException")
            };
            match self.send(method.clone(), url.as_str(), &[]) {
                Ok(response) if is_standby(&response) => {
                    failure = unavailable("no namenode is active: StandbyException")
                }
                Ok(response) => {
                    self.active.store(at, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn send(&self, method: Method, url: &str, body: &[Bytes]) -> Result<Response<Bytes>, StoreError> {
        let request = http::Request::builder().method(method).uri(url).header(CONTENT_TYPE, "application/octet-stream");
        // A namenode with protection against forged requests demands this header.
        let request = request.header("X-XSRF-HEADER", "millrace").body(body.to_vec()).map_err(|_| unexpected())?;
        self.web.send(request)
    }

    fn ask(&self, method: Method, path: &str, query: &[(&str, &str)]) -> Result<Response<Bytes>, StoreError> {
        let parts: Vec<&str> = self.root.split('/').skip(1).chain(path.split('/')).collect();
        let login = self
            .token
            .as_deref()
            .map(|token| ("delegation", token))
            .or_else(|| self.user.as_deref().map(|user| ("user.name", user)));
        self.ask_active(&method, &parts, &Vec::from_iter(login.into_iter().chain(query.iter().copied())))
    }

    /// Asks for a redirect to a datanode, if possible to one that has not failed recently.
    fn locate(&self, method: Method, path: &str, query: &[(&str, &str)]) -> Result<Response<Bytes>, StoreError> {
        self.excluded.lock().retain(|(_, since)| since.elapsed() < EXCLUSION);
        let hosts = self.excluded.lock().iter().map(|(ip, _)| ip.to_string()).collect::<Vec<_>>().join(",");
        if hosts.is_empty() {
            return self.ask(method, path, query);
        }
        let mut excluding = query.to_vec();
        excluding.push(("excludedatanodes", hosts.as_str()));
        let response = self.ask(method.clone(), path, &excluding)?;
        if matches!(response.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::NOT_FOUND) {
            return Ok(response);
        }
        // The namenode fails if all candidates are excluded, although one of them may be back.
        let response = self.ask(method, path, query)?;
        if response.status() == StatusCode::TEMPORARY_REDIRECT {
            self.excluded.lock().clear();
        }
        Ok(response)
    }

    /// The namenode redirects to a name and an HTTP port, but finds an excluded datanode only by its address. It takes
    /// any colon for the start of the data port, which rules out IPv6.
    fn exclude(&self, url: &str) {
        let Some(ip) = self.web.ipv4_of(url) else { return };
        let mut excluded = self.excluded.lock();
        excluded.retain(|(other, _)| *other != ip);
        excluded.insert(0, (ip, Instant::now()));
        excluded.truncate(MAX_EXCLUDED);
    }

    /// Sends `body` to the datanode that `redirect` names.
    fn follow(
        &self,
        method: Method,
        redirect: &Response<Bytes>,
        body: &[Bytes],
    ) -> Result<Response<Bytes>, StoreError> {
        if redirect.status() != StatusCode::TEMPORARY_REDIRECT {
            return Err(rejection(redirect));
        }
        let url = redirect.headers().get(LOCATION).and_then(|url| url.to_str().ok()).ok_or_else(unexpected)?;
        if self.namenodes[0].scheme() == "https" && !url.starts_with("https://") {
            return Err(refused("the namenode redirects to a datanode without TLS"));
        }
        self.send(method, url, body).inspect_err(|error| {
            if error.failure == Failure::Unavailable {
                self.exclude(url);
            }
        })
    }

    fn json(&self, method: Method, path: &str, query: &[(&str, &str)]) -> Result<Value, StoreError> {
        let body = accepted(self.ask(method, path, query)?)?;
        if body.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&body).map_err(|_| unexpected()) }
    }
}

impl Files for Hdfs {
    fn write(&self, path: &str, parts: &[Bytes]) -> Result<(), StoreError> {
        // Without `sync_block`, the datanodes acknowledge from their page caches.
        let redirect = self.locate(Method::PUT, path, &[("op", "CREATE"), ("createflag", "create,sync_block")])?;
        accepted(self.follow(Method::PUT, &redirect, parts)?).map(drop)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        let to = format!("{}/{to}", self.root);
        let query = [("op", "RENAME"), ("destination", &to), ("renameoptions", "OVERWRITE")];
        // A gateway that ignores the option reports a failure as `false`, with the status 200.
        match self.json(Method::PUT, from, &query)?["boolean"].as_bool() {
            Some(false) => Err(refused("the server cannot rename with OVERWRITE; use the address of the namenode")),
            _ => Ok(()),
        }
    }

    fn read(&self, path: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let offset = range.start.to_string();
        let length = (range.end - range.start).min(MAX_GET + 1).to_string();
        let redirect = self.locate(Method::GET, path, &[("op", "OPEN"), ("offset", &offset), ("length", &length)])?;
        let read = self.follow(Method::GET, &redirect, &[]).and_then(accepted);
        if read.as_ref().is_ok_and(|bytes| bytes.len() as u64 == range.end - range.start) {
            return read;
        }
        // Only the length tells a short file from a broken response, which may end without an error. And a range
        // beyond the end fails with no exception of its own.
        let status = self.json(Method::GET, path, &[("op", "GETFILESTATUS")])?;
        let len = status["FileStatus"]["length"].as_u64().ok_or_else(unexpected)?;
        match len.min(range.end).saturating_sub(range.start) {
            0 => Ok(Bytes::new()),
            expected => Some(read?)
                .filter(|bytes| bytes.len() as u64 == expected)
                .ok_or_else(|| unavailable("the datanode's response has the wrong length")),
        }
    }

    fn remove(&self, path: &str) -> Result<(), StoreError> {
        self.json(Method::DELETE, path, &[("op", "DELETE"), ("recursive", "false")]).map(drop)
    }

    fn entries(&self, folder: &str) -> Result<Vec<DirEntry>, StoreError> {
        let mut entries: Vec<DirEntry> = Vec::new();
        loop {
            let last = entries.last().map(|entry| entry.name.clone()).unwrap_or_default();
            // With the documented spelling `startAfter`, the namenode repeats the first page.
            let page = self.json(Method::GET, folder, &[("op", "LISTSTATUS_BATCH"), ("startafter", &last)])?;
            let page = &page["DirectoryListing"];
            for status in page["partialListing"]["FileStatuses"]["FileStatus"].as_array().ok_or_else(unexpected)? {
                let name = status["pathSuffix"].as_str().filter(|name| *name > last.as_str());
                let (name, len) = name.zip(status["length"].as_u64()).ok_or_else(unexpected)?;
                entries.push(DirEntry { name: name.to_owned(), is_dir: status["type"] == "DIRECTORY", len });
            }
            match page["remainingEntries"].as_u64() {
                Some(0) => return Ok(entries),
                Some(_) if entries.len() < MAX_ENTRIES => {}
                _ => return Err(unexpected()),
            }
        }
    }

    fn create_folder(&self, folder: &str) -> Result<(), StoreError> {
        self.json(Method::PUT, folder, &[("op", "MKDIRS")]).map(drop)
    }

    fn remove_folder(&self, folder: &str) -> bool {
        self.remove(folder).is_ok()
    }
}

fn unexpected() -> StoreError {
    unavailable("the store's response does not follow WebHDFS")
}

fn accepted(response: Response<Bytes>) -> Result<Bytes, StoreError> {
    if response.status().is_success() { Ok(response.into_body()) } else { Err(rejection(&response)) }
}

fn rejection(response: &Response<Bytes>) -> StoreError {
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let status = response.status().as_u16();
    let code = body["RemoteException"]["exception"].as_str().unwrap_or("");
    let summary = summary(status, code);
    let message = body["RemoteException"]["message"].as_str().unwrap_or("");
    match (status, code) {
        (_, "FileNotFoundException") => not_found(),
        // The namenode may wrap this exception in another.
        _ if code == "InvalidToken" || message.contains("$InvalidToken") => {
            refused(format!("the delegation token has expired or is invalid; {TOKEN_REMEDY}: {summary}"))
        }
        _ if message.contains("only with kerberos") => refused(format!("the namenode demands Kerberos: {summary}")),
        (401, _) | (_, "AccessControlException" | "SecurityException") => {
            refused(format!("the store refuses the credentials: {summary}"))
        }
        // WebHDFS gives 403 to every IOException, also to those of safe mode and of a standby.
        (403 | 500.., _) => unavailable(format!("the store is failing or overloaded: {summary}")),
        _ => refused(format!("the store refuses the request: {summary}")),
    }
}
