//! The JSON of keys and locks.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use millrace_protocol::conditional::{Entry, Page, Query};
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::partition::KvPartition;
use crate::capacity::{Purpose, RenderedBody};
use crate::error::Reply;
use crate::records::form::key_document;

/// A page of keys or locks, in the order of their bytes.
#[derive(Debug, Serialize, ToSchema)]
pub struct KeyPage {
    /// Each has `key` or `key_base64`, `value` or `value_base64`, and `revision`. A lock also has `token`, `ttl_ms` and
    /// `remaining_ms`.
    #[schema(value_type = Vec<Object>)]
    entries: Vec<Value>,
    /// Asks for the next page; `null` after the last.
    cursor: Option<String>,
    /// The page shows all changes below this revision. A watch goes on from that of the first page.
    next_revision: i64,
    /// The number of all keys of the store.
    keys: u64,
    /// Their memory.
    bytes: u64,
    /// The limit of that memory, `conditional.append.max.bytes`.
    max_bytes: u64,
}

/// Returns a [`KeyPage`] with at most `limit` of the entries that `query` finds.
pub fn page(kv_store: KvPartition, query: Query, limit: usize, only_locks: bool) -> Reply<'static, RenderedBody> {
    Box::pin(async move {
        let place = kv_store.topic.take(Purpose::List).await?;
        let Page { end, keys, bytes, has_more, entries, .. } = kv_store.read(&query).await?;
        let max_bytes = kv_store.max_bytes;
        let answer = kv_store.topic.work(move || {
            let mut wanted = entries.iter().filter(|entry| !only_locks || entry.lease.is_some());
            let shown = wanted.by_ref().take(limit).map(document).collect();
            let after_last = || entries.last().filter(|_| has_more).map(|last| [&last.key[..], &[0]].concat());
            let next = wanted.next().map(|entry| entry.key.to_vec()).or_else(after_last);
            let cursor = next.map(|key| BASE64_URL_SAFE_NO_PAD.encode(key));
            serde_json::to_string(&KeyPage { entries: shown, cursor, next_revision: end, keys, bytes, max_bytes })
        });
        RenderedBody::new(answer.await?.unwrap_or_default(), place)
    })
}

/// Returns one entry.
pub fn document(entry: &Entry) -> Value {
    let token = entry.lease.map(|lease| lease.token);
    let mut document = key_document(Some(&entry.key), Some(&entry.value), entry.revision, token);
    if let Some(lease) = entry.lease {
        document["ttl_ms"] = json!(lease.ttl.as_millis() as u64);
        document["remaining_ms"] = json!(lease.remaining.as_millis() as u64);
    }
    document
}
