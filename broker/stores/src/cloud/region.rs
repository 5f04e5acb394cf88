//! Follows an S3 bucket to the region that its service names.

use std::sync::Arc;

use millrace_tier::{Outcome, Request};
use parking_lot::Mutex;

use crate::credentials::OpenResult;
use crate::store::RemoteStore;

/// A bucket whose client is built again for another region. No redirect changes the endpoint that the user has named.
pub(super) struct RegionalBucket<F> {
    pub(super) build: F,
    pub(super) named: Arc<Mutex<Option<String>>>,
    pub(super) current: Mutex<(String, Arc<dyn RemoteStore>)>,
}

/// Whether `region` can be part of a host's name.
pub(super) fn is_region(region: &str) -> bool {
    !region.is_empty() && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

impl<F: Fn(&str) -> OpenResult + Send + Sync> RemoteStore for RegionalBucket<F> {
    fn call(&self, request: &Request) -> Outcome {
        let (tried, store) = self.current.lock().clone();
        let outcome = store.call(request);
        let named = self.named.lock().clone().filter(|named| outcome.is_err() && *named != tried && is_region(named));
        let Some((store, region)) = named.and_then(|region| Some(((self.build)(&region).ok()?, region))) else {
            return outcome;
        };
        tracing::info!(region, "the bucket is in another region; remote.store.region saves this detour");
        *self.current.lock() = (region, Arc::clone(&store));
        store.call(request)
    }
}
