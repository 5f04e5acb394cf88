//! Follows the changes of keys, and the holders of a lock.
//!
//! A client *watches* keys by fetching the log. If it meets a gap in the offsets, compaction may have removed a
//! tombstone there, and the client would miss a deletion. So it asks the leader for the lowest offset from which no
//! tombstone is missing. The answer holds only for that leader's log, so the client fetches again if the leader has
//! changed.
//!
//! A listing of keys that takes several pages is no snapshot, since keys can change between the pages. Each page has
//! the log end offset at which it was read, as `end`. A watch that starts at the `end` of the first page misses no
//! change. A watch fails with `RevisionGone` if it may have missed a deletion.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use millrace_protocol::conditional::Conditions;
use millrace_types::{LeaderEpoch, Offset};

use super::{Entry, Page, Query, Store};
use crate::config::{ConsumerConfig, Isolation, OffsetReset};
use crate::consumer::Consumer;
use crate::core::kv::check_complete;
use crate::error::{ClientError, Result};
use crate::model::ConsumerRecord;

/// A new value of a key, or its deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// The value, or `None` for a deletion.
    pub value: Option<Bytes>,
    /// The offset of the record. A later watch goes on from the next one.
    pub revision: Offset,
    /// The fencing token, if the record grants or renews a lock.
    pub token: Option<Offset>,
}

impl Change {
    fn of_entry(Entry { key, value, revision, lease }: Entry) -> Self {
        Self { key, value: Some(value), revision, token: lease.map(|lease| lease.token) }
    }

    /// Reads a record of a store; `None` if it has no key.
    #[must_use]
    pub fn of_record(record: ConsumerRecord) -> Option<Self> {
        let key = record.key?;
        let revision = record.offset;
        let headers = record.headers.iter().map(|header| (Some(header.key.as_bytes()), header.value.as_deref()));
        let conditions = Conditions::of_parts(Some(&key), record.value.as_deref(), headers);
        let token = conditions.unwrap_or_default().token(Some(&key), revision);
        Some(Self { key, value: record.value, revision, token })
    }
}

/// The changes of a key or a prefix, in the order of their revisions.
///
/// Compaction may hide a change behind a later one of the same key. A watch reads the whole partition, on connections
/// of its own.
#[derive(Debug)]
pub struct Watch {
    store: Store,
    consumer: Consumer,
    key: Bytes,
    is_prefix: bool,
    /// The offset after the last record that has left `fetched`.
    position: Offset,
    /// The records of one poll, until it is certain that no deletion is missing before them.
    fetched: Vec<ConsumerRecord>,
    ready: VecDeque<Change>,
    /// The result of [`Watch::leaders`] when the consumer last dropped its fetched records.
    leaders: [Option<(i32, LeaderEpoch)>; 2],
}

/// The holder of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The name that the holder has chosen.
    pub name: Bytes,
    /// Its fencing token.
    pub token: Offset,
}

/// The holders of a lock, one after the other.
#[derive(Debug)]
pub struct Observer {
    watch: Watch,
    holder: Option<Holder>,
    is_reported: bool,
}

impl Store {
    /// Follows `key` from the revision `from` on, which is the `end` of a read, or 0 for all that the log has.
    ///
    /// # Errors
    /// The errors of [`Store::read`], [`ClientError::RevisionGone`], or `from` is negative or beyond the log end.
    pub async fn watch(&self, key: impl Into<Bytes>, from: Offset) -> Result<Watch> {
        let key = key.into();
        let page = self.read(Query::key(key.clone())).await?;
        self.follow(key, false, from, page)
    }

    /// Follows all keys that begin with `prefix`, like [`Store::watch`].
    ///
    /// # Errors
    /// The errors of that function.
    pub async fn watch_prefix(&self, prefix: impl Into<Bytes>, from: Offset) -> Result<Watch> {
        let prefix = prefix.into();
        let mut page = self.summary().await?;
        if from == 0 && page.complete_from > 0 {
            page = self.list(prefix.clone()).await?;
        }
        self.follow(prefix, true, from, page)
    }

    /// Follows the holder of the lock `key`, such as the elected one of several workers.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn observe(&self, key: impl Into<Bytes>) -> Result<Observer> {
        let key = key.into();
        let mut page = self.read(Query::key(key.clone())).await?;
        let holder = page.entries.pop().map(Change::of_entry).and_then(Holder::after);
        Ok(Observer { watch: self.follow(key, false, page.end, page)?, holder, is_reported: false })
    }

    /// A watch from 0 takes the revisions below `complete_from` from `page`. In the log it could not tell whether a
    /// deletion was removed before or after it has read the key's value.
    fn follow(&self, key: Bytes, is_prefix: bool, from: Offset, mut page: Page) -> Result<Watch> {
        if !(0..=page.end).contains(&from) {
            return Err(ClientError::config(format!("a watch must begin from 0 to {}, not at {from}", page.end)));
        }
        check_complete(from, &page)?;
        let position = from.max(page.complete_from);
        page.entries.retain(|entry| (from..position).contains(&entry.revision));
        page.entries.sort_by_key(|entry| entry.revision);
        let config = ConsumerConfig {
            client: self.settings.config.client.clone(),
            offset_reset: OffsetReset::Earliest,
            isolation: Isolation::ReadCommitted,
            allow_auto_create_topics: false,
            ..ConsumerConfig::new("")
        };
        let consumer = self.settings.security.secure(config).connect_lazy()?;
        let partition = self.host.peek(|front, _| front.core.store.clone());
        consumer.assign(std::slice::from_ref(&partition))?;
        consumer.seek(&partition, position)?;
        let ready = page.entries.into_iter().map(Change::of_entry).collect();
        Ok(Watch {
            store: self.clone(),
            consumer,
            key,
            is_prefix,
            position,
            fetched: Vec::new(),
            ready,
            leaders: [None; 2],
        })
    }
}

impl Watch {
    /// Waits for the next change, also while no broker can be reached. No change is lost if the future is dropped.
    ///
    /// # Errors
    /// The errors of [`Consumer::poll`] and [`Store::read`]. After [`ClientError::RevisionGone`], or if the store was
    /// replaced, the application must list the keys again.
    pub async fn next(&mut self) -> Result<Change> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Ok(change);
            }
            if self.fetched.is_empty() {
                self.fetched = self.consumer.poll(Duration::from_secs(1)).await?;
            }
            self.check_fetched().await?;
            self.position = self.fetched.last().map_or(self.position, |last| last.offset + 1);
            let is_meant = |key: &Bytes| if self.is_prefix { key.starts_with(&self.key) } else { *key == self.key };
            let changes = self.fetched.drain(..).filter_map(Change::of_record);
            self.ready.extend(changes.filter(|change| is_meant(&change.key)));
        }
    }

    /// Compaction can overtake a slow watch. So the leader is asked about a gap in the offsets, after the fetch.
    async fn check_fetched(&mut self) -> Result<()> {
        let id = self.consumer.topic_id(&self.store.settings.config.topic);
        if !id.is_nil() && self.store.host.peek(|front, _| front.core.topic_id) != Some(id) {
            return Err(ClientError::KV_STORE_REPLACED);
        }
        let gap = match (self.position..).zip(&self.fetched).find(|(due, record)| record.offset != *due) {
            Some((due, record)) if record.offset < due => {
                return Err(ClientError::State { reason: "the store has lost records that the watch has read" });
            }
            // A gap at 0 is harmless, but one behind it in the same records is not.
            Some((0, record)) => record.offset,
            Some((gap, _)) => gap,
            None => return Ok(()),
        };
        check_complete(gap, &self.store.summary().await?)?;
        // Replicas remove tombstones at different times, so only the leader that has sent the gap can vouch for it.
        let leaders = self.leaders();
        let is_one = matches!(leaders, [Some((fetched, _)), Some((asked, _))] if fetched == asked);
        if std::mem::replace(&mut self.leaders, leaders) != leaders || !is_one {
            self.fetched.clear();
            self.consumer.seek(&self.store.host.peek(|front, _| front.core.store.clone()), self.position)?;
        }
        Ok(())
    }

    /// The leader from which the consumer fetches, and the one that the store asks.
    fn leaders(&self) -> [Option<(i32, LeaderEpoch)>; 2] {
        let (store, asked) = self.store.host.peek(|front, _| (front.core.store.clone(), front.core.leader()));
        let known = self.consumer.known_partitions(&store.topic).into_iter().find(|it| it.partition == store.partition);
        [known.map(|it| (it.leader, it.leader_epoch)), asked]
    }
}

impl Holder {
    fn after(change: Change) -> Option<Self> {
        Some(Self { name: change.value?, token: change.token? })
    }
}

impl Observer {
    /// Returns the present holder at the first call, and then waits for each change. `None` means that the lock has no
    /// holder. No change is lost if the future is dropped.
    ///
    /// # Errors
    /// The errors of [`Watch::next`].
    pub async fn next(&mut self) -> Result<Option<Holder>> {
        while self.is_reported {
            let holder = Holder::after(self.watch.next().await?);
            self.is_reported = holder == self.holder;
            self.holder = holder;
        }
        self.is_reported = true;
        Ok(self.holder.clone())
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::conditional::{FENCE, LEASE_MS};

    use super::*;
    use crate::model::Header;

    #[test]
    fn a_change_has_the_token_that_the_leader_gives_to_its_record() {
        let token = |(lease, fence): (&'static str, &'static str)| {
            let headers = [(LEASE_MS, lease), (FENCE, fence)];
            let headers = headers.map(|(name, value)| Header { key: name.into(), value: Some(value.into()) }).into();
            let topic = "t".into();
            let key = Some("job".into());
            let value = Some("me".into());
            let record =
                ConsumerRecord { topic, partition: 0, offset: 7, leader_epoch: 0, timestamp: 0, key, value, headers };
            Change::of_record(record)?.token
        };
        assert_eq!([("500", "3:job"), ("500", "3:other"), ("500", "9:job")].map(token), [3, 7, 7].map(Some));
        assert_eq!([("soon", "3:job"), ("500", "job")].map(token), [None; 2], "malformed headers grant no lease");
    }
}
