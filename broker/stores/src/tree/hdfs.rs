//! HDFS through its REST interface, WebHDFS. The namenode redirects reads and writes to a datanode.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use millrace_storage::DirEntry;
use millrace_tier::{Outcome, Request, StoreError};
use serde_json::Value;
use ureq::http::header::{CONTENT_TYPE, LOCATION};
use ureq::http::{self, Method, Response, StatusCode};
use url::Url;

use super::objects::{Files, Objects};
use crate::options::OpenError;
use crate::store::{MAX_GET, Store, not_found, refused, unavailable};
use crate::web::{Web, summary};

/// The most entries of a folder, which is also the highest limit that HDFS can be given.
const MAX_ENTRIES: usize = 6_400_000;

pub(crate) struct Hdfs {
    /// The namenode, with the user or the token as the query.
    namenode: Url,
    /// The store's absolute path in HDFS, without a slash at its end.
    root: String,
    web: Arc<Web>,
    objects: Objects,
}

impl Hdfs {
    pub(crate) fn new(url: &Url, token: Option<&str>, web: Arc<Web>) -> Result<Self, OpenError> {
        let (scheme, port) = if url.scheme() == "swebhdfs" { ("https", 9871) } else { ("http", 9870) };
        let (host, port) = (url.host_str().unwrap_or_default(), url.port().unwrap_or(port));
        let mut namenode = Url::parse(&format!("{scheme}://{host}:{port}/webhdfs/v1")).map_err(|_| OpenError::Url)?;
        let user = Some(("user.name", url.username())).filter(|(_, name)| !name.is_empty());
        namenode.query_pairs_mut().extend_pairs(token.map(|token| ("delegation", token)).or(user));
        Ok(Self { namenode, root: url.path().trim_end_matches('/').to_owned(), web, objects: Objects::default() })
    }
}

impl Store for Hdfs {
    fn call(&self, request: &Request) -> Outcome {
        self.objects.call(&Session { hdfs: self, deadline: self.web.deadline(request) }, request)
    }
}

/// The requests of one call, which share its deadline.
struct Session<'a> {
    hdfs: &'a Hdfs,
    deadline: Instant,
}

impl Session<'_> {
    fn send(&self, method: Method, url: &str, body: &[Bytes]) -> Result<Response<Bytes>, StoreError> {
        let request = http::Request::builder().method(method).uri(url).header(CONTENT_TYPE, "application/octet-stream");
        // A namenode with protection against forged requests demands this header.
        let request = request.header("X-XSRF-HEADER", "millrace").body(body.to_vec()).map_err(|_| unexpected())?;
        self.hdfs.web.send(request, self.deadline)
    }

    fn ask(&self, method: Method, path: &str, query: &[(&str, &str)]) -> Result<Response<Bytes>, StoreError> {
        let mut url = self.hdfs.namenode.clone();
        let parts = self.hdfs.root.split('/').skip(1).chain(path.split('/'));
        url.path_segments_mut().map_err(|()| unexpected())?.extend(parts);
        url.query_pairs_mut().extend_pairs(query);
        self.send(method, url.as_str(), &[])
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
        if self.hdfs.namenode.scheme() == "https" && !url.starts_with("https://") {
            return Err(refused("the namenode redirects to a datanode without TLS"));
        }
        self.send(method, url, body)
    }

    fn json(&self, method: Method, path: &str, query: &[(&str, &str)]) -> Result<Value, StoreError> {
        let body = accepted(self.ask(method, path, query)?)?;
        if body.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&body).map_err(|_| unexpected()) }
    }
}

impl Files for Session<'_> {
    fn write(&self, path: &str, parts: &[Bytes]) -> Result<(), StoreError> {
        // Without `sync_block`, the datanodes acknowledge from their page caches.
        let redirect = self.ask(Method::PUT, path, &[("op", "CREATE"), ("createflag", "create,sync_block")])?;
        accepted(self.follow(Method::PUT, &redirect, parts)?).map(drop)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        let to = format!("{}/{to}", self.hdfs.root);
        let query = [("op", "RENAME"), ("destination", &to), ("renameoptions", "OVERWRITE")];
        // A gateway that ignores the option reports a failure as `false`, with the status 200.
        match self.json(Method::PUT, from, &query)?["boolean"].as_bool() {
            Some(false) => Err(refused("the server cannot rename with OVERWRITE; use the address of the namenode")),
            _ => Ok(()),
        }
    }

    fn read(&self, path: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let (offset, length) = (range.start.to_string(), (range.end - range.start).min(MAX_GET + 1).to_string());
        let redirect = self.ask(Method::GET, path, &[("op", "OPEN"), ("offset", &offset), ("length", &length)])?;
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
    let (status, code) = (response.status().as_u16(), body["RemoteException"]["exception"].as_str().unwrap_or(""));
    let summary = summary(status, code);
    match (status, code) {
        (_, "FileNotFoundException") => not_found(),
        (401, _) | (_, "AccessControlException" | "SecurityException" | "InvalidToken") => {
            refused(format!("the store refuses the credentials: {summary}"))
        }
        // WebHDFS gives 403 to every IOException, also to those of safe mode and of a standby.
        (403 | 500.., _) => unavailable(format!("the store is failing or overloaded: {summary}")),
        _ => refused(format!("the store refuses the request: {summary}")),
    }
}
