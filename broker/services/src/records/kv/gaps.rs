//! Notices that a watch may have missed a deletion.

use bytes::Bytes;
use millrace_client::core::kv;
use millrace_protocol::conditional::{self, Page};
use millrace_types::{LeaderEpoch, Offset};

use super::partition::KvPartition;
use crate::error::{ServiceError, StatusCode};
use crate::records::reading::cursor::Cursor;
use crate::records::reading::report::Stopped;
use crate::records::reading::scan::ScanResult;

/// The part of a tail that makes it a watch.
pub(crate) struct Watch {
    pub(crate) kv_store: KvPartition,
    /// [`Page::complete_from`] at the start. A watch from 0 has never seen the keys whose deletions were missing then.
    pub(crate) complete_from: Offset,
}

impl Watch {
    /// The leader epoch, which [`Self::confirm`] needs from before the scan.
    pub(crate) fn epoch(&self) -> Option<LeaderEpoch> {
        self.kv_store.topic.leader_epoch(self.kv_store.partition)
    }

    /// Fails if the scan from `cursor` may have missed a change. Compaction can run during a scan, so this follows it.
    /// Without the leader's answer, the scan is discarded, and the next round repeats it.
    pub(crate) async fn confirm(
        &self,
        cursor: &Cursor,
        epoch: Option<LeaderEpoch>,
        found: &mut ScanResult,
    ) -> Result<(), ServiceError> {
        if let Some(skipped) = found.skipped.first() {
            return Err(gone(format!("changes are missing, so list the keys again: {}", skipped.reason)));
        }
        match bounds(&self.kv_store).await {
            // Another leader may still have a tombstone that the scanned one has removed.
            Ok(_) if epoch.is_none() || epoch != self.epoch() => {
                found.hits = Vec::new();
                found.unread.clear();
                Ok(())
            }
            Ok(page) if page.complete_from <= self.complete_from => Ok(()),
            // A scan from 0 may have read a key, and then missed its deletion.
            Ok(page) => {
                kv::check_complete(position(cursor).unwrap_or(0).max(1), &page).map_err(|it| gone(it.to_string()))
            }
            Err(error) if matches!(error.status().0, 429 | 500..) => {
                found.hits = Vec::new();
                found.unread.clear();
                found.stopped = Stopped::End;
                found.unreachable.insert(self.kv_store.partition, error.message().to_owned());
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns a page without entries.
pub(crate) async fn bounds(kv_store: &KvPartition) -> Result<Page, ServiceError> {
    kv_store.read(&conditional::Query::prefix(Bytes::new(), None, 0)).await
}

pub(crate) fn position(cursor: &Cursor) -> Option<Offset> {
    cursor.unread.values().flatten().next().map(|range| range.start)
}

pub(crate) fn gone(message: String) -> ServiceError {
    ServiceError::new(StatusCode::GONE, "REVISION_GONE", message)
}
