//! Notices that a watch may have missed a deletion.

use actix_web::ResponseError;
use actix_web::http::StatusCode;
use bytes::Bytes;
use millrace_client::core::kv;
use millrace_protocol::conditional::{self, Page};
use millrace_types::{LeaderEpoch, Offset};

use super::partition::Store;
use crate::error::ApiError;
use crate::records::reading::cursor::Cursor;
use crate::records::reading::report::Stopped;
use crate::records::reading::scan::Found;

/// The part of a tail that makes it a watch.
pub(crate) struct Watch {
    pub(super) store: Store,
    /// [`Page::complete_from`] at the start. A watch from 0 has never seen the keys whose deletions were missing then.
    pub(super) complete_from: Offset,
}

impl Watch {
    /// The leader epoch, which [`Self::confirm`] needs from before the scan.
    pub(crate) fn epoch(&self) -> Option<LeaderEpoch> {
        self.store.topic.leader_epoch(self.store.partition)
    }

    /// Fails if the scan from `cursor` may have missed a change. Compaction can run during a scan, so this follows it.
    /// Without the leader's answer, the scan is discarded, and the next round repeats it.
    pub(crate) async fn confirm(
        &self,
        cursor: &Cursor,
        epoch: Option<LeaderEpoch>,
        found: &mut Found,
    ) -> Result<(), ApiError> {
        if let Some(skipped) = found.skipped.first() {
            return Err(gone(format!("changes are missing, so list the keys again: {}", skipped.reason)));
        }
        match bounds(&self.store).await {
            // Another leader may still have a tombstone that the scanned one has removed.
            Ok(_) if epoch.is_none() || epoch != self.epoch() => {
                (found.hits, found.unread) = Default::default();
                Ok(())
            }
            Ok(page) if page.complete_from <= self.complete_from => Ok(()),
            // A scan from 0 may have read a key, and then missed its deletion.
            Ok(page) => {
                kv::check_complete(position(cursor).unwrap_or(0).max(1), &page).map_err(|it| gone(it.to_string()))
            }
            Err(error) if matches!(error.status_code().as_u16(), 429 | 500..) => {
                (found.hits, found.unread) = Default::default();
                found.stopped = Stopped::End;
                found.unreachable.insert(self.store.partition, error.message().to_owned());
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns a page without entries.
pub(super) async fn bounds(store: &Store) -> Result<Page, ApiError> {
    store.read(&conditional::Query::prefix(Bytes::new(), None, 0)).await
}

pub(super) fn position(cursor: &Cursor) -> Option<Offset> {
    cursor.unread.values().flatten().next().map(|range| range.start)
}

pub(super) fn gone(message: String) -> ApiError {
    ApiError::new(StatusCode::GONE, "REVISION_GONE", message)
}
