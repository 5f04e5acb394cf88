//! Keeps using a token whose refresh has failed. The library refreshes minutes before a token ends, and would fail every
//! call from then on.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use object_store::CredentialProvider;
use parking_lot::Mutex;

use super::transport::cause;
use crate::progress;
use crate::store::timed_out;

/// The time between two attempts to refresh.
const PAUSE: Duration = Duration::from_secs(5);

type Source<T> = Arc<dyn CredentialProvider<Credential = T>>;

struct CachedToken<T> {
    source: Source<T>,
    timeout: Duration,
    /// The last token, and the time before which no refresh is tried. The service refuses a token that has ended.
    last: Mutex<Option<(Arc<T>, Instant)>>,
}

pub(super) fn lasting<T: Send + Sync + 'static>(source: &Source<T>, timeout: Duration) -> Source<T> {
    Arc::new(CachedToken { source: Arc::clone(source), timeout, last: Mutex::default() })
}

impl<T> fmt::Debug for CachedToken<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Lasting")
    }
}

#[async_trait::async_trait]
impl<T: Send + Sync> CredentialProvider for CachedToken<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        if let Some((token, _)) = self.last.lock().as_ref().filter(|(_, next)| Instant::now() < *next) {
            return Ok(Arc::clone(token));
        }
        // The timer ends the wait for a token that another thread is fetching.
        progress::expect(self.timeout);
        let late = |_| Err(object_store::Error::Generic { store: "credentials", source: Box::new(timed_out()) });
        let fetched = tokio::time::timeout(self.timeout, self.source.get_credential()).await.unwrap_or_else(late);
        match (fetched, &mut *self.last.lock()) {
            (Ok(token), last) => Ok(Arc::clone(&last.insert((token, Instant::now())).0)),
            (Err(error), Some((token, next))) => {
                tracing::warn!(cause = %cause(&error), "cannot refresh the store's credentials; the last ones stay in use");
                *next = Instant::now() + PAUSE;
                Ok(Arc::clone(token))
            }
            (Err(error), None) => Err(error),
        }
    }
}
