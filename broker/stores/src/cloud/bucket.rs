//! The four calls on a bucket.

use std::cell::Cell;

use bytes::Bytes;
use millrace_tier::{ListedObject, Outcome, Request, Response, StoreError};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutOptions};
use tokio::runtime::{Builder, Runtime};

use super::transport::{BeyondEnd, cause, root};
use crate::store::{RemoteStore, or_missing, refused, unavailable};

/// The most pages without a new object in one listing. A bucket with versions skips deleted objects in such pages.
const MAX_EMPTY_PAGES: usize = 10_000;

thread_local! {
    /// The runtime of this thread's last call. Threads cannot share one, since a call blocks it.
    static RUNTIME: Cell<Option<Runtime>> = const { Cell::new(None) };
}

/// A prefix in a bucket. The client is not a trait object, so the linker drops the operations that are never called.
pub(super) struct Bucket<C> {
    pub(super) client: C,
    /// The root of the store: empty, or with a slash at its end.
    pub(super) prefix: String,
}

impl<C: ObjectStore + PaginatedListStore> RemoteStore for Bucket<C> {
    fn call(&self, request: &Request) -> Outcome {
        wait(std::pin::pin!(self.run(request)))
    }
}

fn wait(call: std::pin::Pin<&mut dyn Future<Output = Outcome>>) -> Outcome {
    let runtime = RUNTIME.take().map_or_else(|| Builder::new_current_thread().enable_time().build(), Ok);
    let runtime = runtime.map_err(|error| unavailable(format!("cannot start a runtime: {error}")))?;
    let outcome = runtime.block_on(call);
    RUNTIME.set(Some(runtime));
    outcome
}

impl<C: ObjectStore + PaginatedListStore> Bucket<C> {
    fn path(&self, path: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{path}", self.prefix)).map_err(|_| refused("the path is invalid"))
    }

    async fn run(&self, request: &Request) -> Outcome {
        match request {
            Request::Put(path, parts) => {
                let payload = parts.iter().cloned().collect();
                let put = self.client.put_opts(&self.path(path)?, payload, PutOptions::default()).await;
                put.map(|_| Response::Done).map_err(|error| cause(&error))
            }
            Request::Get(path, range) => {
                let path = self.path(path)?;
                let options = GetOptions::default().with_range(range.clone());
                match async { self.client.get_opts(&path, options).await?.bytes().await }.await {
                    Err(error) if root(&error).is::<BeyondEnd>() => Ok(Response::Bytes(Bytes::new())),
                    got => got.map(Response::Bytes).map_err(|error| cause(&error)),
                }
            }
            Request::List { folder, after } => list(&self.client, &self.prefix, folder, after.as_deref()).await,
            Request::Delete(path) => {
                let deleted = self.client.delete(&self.path(path)?).await;
                or_missing(deleted.map_err(|error| cause(&error))).map(|()| Response::Done)
            }
        }
    }
}

async fn list(client: &dyn PaginatedListStore, prefix: &str, folder: &str, after: Option<&str>) -> Outcome {
    let full = Some(format!("{prefix}{folder}")).filter(|full| !full.is_empty());
    let offset = after.filter(|after| *after > folder).map(|after| format!("{prefix}{after}"));
    let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
    // A page may be empty although more follow, and some servers ignore the offset.
    for _ in 0..MAX_EMPTY_PAGES {
        let page = client.list_paginated(full.as_deref(), options).await.map_err(|error| cause(&error))?;
        let inside = page.result.objects.iter().filter_map(|object| {
            let path = object.location.as_ref().strip_prefix(prefix)?;
            (path.starts_with(folder) && Some(path) > after)
                .then(|| ListedObject { path: path.into(), size: object.size })
        });
        let objects = inside.collect::<Vec<_>>();
        let page_token = page.page_token.filter(|token| !token.is_empty());
        if !objects.is_empty() || page_token.is_none() {
            return Ok(Response::Page { objects, has_more: page_token.is_some() });
        }
        options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
    }
    Err(unavailable("the store's listing does not advance"))
}
