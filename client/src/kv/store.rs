//! Opens a store, and reads and writes its keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{ErrorCode, Offset};
use tokio::sync::Semaphore;

use super::front::{KvFront, OTHER_REPLY};
use super::{Entry, Page, Query, StoreConfig, Write};
use crate::admin::NewTopic;
use crate::core::Random;
use crate::core::cluster::BootstrapGoal;
use crate::core::kv::{Reply, StoreCore, TOPIC_SETTINGS};
use crate::error::Result;
use crate::finding::CONNECT_TIMEOUT;
use crate::net::{Host, seed};
use crate::security::Secured;

/// The most reads and writes in the state machine. Others wait for their turn.
const MAX_IN_FLIGHT: usize = 128;

/// The client of a key-value store. Clones share their connections, and up to 64 calls are in flight at a time.
#[derive(Clone)]
pub struct Store {
    pub(super) host: Arc<Host<KvFront>>,
    pub(super) settings: Arc<Secured<StoreConfig>>,
    turns: Arc<Semaphore>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("topic", &self.settings.config.topic).finish_non_exhaustive()
    }
}

impl Secured<StoreConfig> {
    /// Opens a store like [`Store::open`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn open(self) -> Result<Store> {
        self.start(false).await
    }

    /// Creates and opens a store like [`Store::create`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn create(self) -> Result<Store> {
        // An existing store needs no permission to create topics.
        match self.clone().open().await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            opened => return opened,
        }
        let topic = NewTopic::new(&self.config.topic, 1);
        let topic = TOPIC_SETTINGS.into_iter().fold(topic, |topic, (key, value)| topic.config(key, value));
        let admin = self.security.secure(self.config.client.clone()).connect().await?;
        match admin.create_topics(&[topic], false).await?.pop() {
            Some((_, Err(error))) if error.code() != Some(ErrorCode::TopicAlreadyExists) => Err(error),
            _ => self.start(true).await,
        }
    }

    async fn start(self, awaits_topic: bool) -> Result<Store> {
        let mut core = StoreCore::new(self.config.clone(), Random::new(seed()))?;
        core.awaits_topic = awaits_topic;
        let host = Host::start(KvFront { core, waiting: BTreeMap::new() }, &self.config.client, &self.security)?;
        host.find(BootstrapGoal::Broker, CONNECT_TIMEOUT).await?;
        let store = Store { host, settings: Arc::new(self), turns: Arc::new(Semaphore::new(MAX_IN_FLIGHT)) };
        store.summary().await?;
        Ok(store)
    }
}

impl Store {
    /// Connects to a store and reads from it once. For TLS or a login, see [`Security::secure`](crate::Security::secure).
    ///
    /// # Errors
    /// The cluster cannot be reached, or the topic is missing, is no store, or may not be read.
    pub async fn open(config: StoreConfig) -> Result<Self> {
        Secured::plain(config).open().await
    }

    /// Opens a store. If its topic is missing, creates it with one partition and the default number of replicas.
    ///
    /// # Errors
    /// The errors of [`Store::open`], or the topic cannot be created.
    pub async fn create(config: StoreConfig) -> Result<Self> {
        Secured::plain(config).create().await
    }

    /// Returns the value and revision of `key`.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Entry>> {
        Ok(self.read(Query::key(key.into())).await?.entries.pop())
    }

    /// Reads one page, which shows the store at one moment.
    ///
    /// # Errors
    /// The leader refuses the read, or does not respond within `api_timeout`.
    pub async fn read(&self, query: Query) -> Result<Page> {
        let _turn = self.turns.acquire().await;
        let reply = self.host.call(|core, now| core.read(now, query)).await?;
        if let Reply::Page(page) = reply { Ok(page) } else { Err(OTHER_REPLY) }
    }

    /// Reads a page only for its offsets.
    pub(super) async fn summary(&self) -> Result<Page> {
        self.read(Query::key(Bytes::new())).await
    }

    /// Reads all keys that begin with `prefix`.
    ///
    /// Beyond 10,000 keys or 1 MiB this takes several pages, and is no snapshot: each key is shown as it was at some
    /// moment of the call. `end` is that of the first page. A watch from there misses no change, but may repeat some.
    ///
    /// # Errors
    /// The errors of [`Store::read`].
    pub async fn list(&self, prefix: impl Into<Bytes>) -> Result<Page> {
        let prefix = prefix.into();
        let mut all = self.read(Query::prefix(prefix.clone(), None, u32::MAX)).await?;
        while all.has_more
            && let Some(last) = all.entries.last()
        {
            let page = self.read(Query::prefix(prefix.clone(), Some(&last.key), u32::MAX)).await?;
            all.has_more = page.has_more;
            all.entries.extend(page.entries);
        }
        Ok(all)
    }

    /// Sets the value of `key`, and returns its new revision.
    ///
    /// # Errors
    /// The errors of [`Store::write`].
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Offset> {
        self.write([Write::put(key, value)]).await
    }

    /// Sets the value of `key` if the key has `revision`, which may be [`ABSENT`](super::ABSENT).
    ///
    /// # Errors
    /// The errors of [`Store::write`].
    pub async fn put_if(&self, key: impl Into<Bytes>, value: impl Into<Bytes>, revision: Offset) -> Result<Offset> {
        self.write([Write::put(key, value).if_revision(revision)]).await
    }

    /// Deletes `key`, which need not exist, and returns the revision of the deletion.
    ///
    /// # Errors
    /// The errors of [`Store::write`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Offset> {
        self.write([Write::delete(key)]).await
    }

    /// Deletes `key` if it has `revision`.
    ///
    /// # Errors
    /// The errors of [`Store::write`].
    pub async fn delete_if(&self, key: impl Into<Bytes>, revision: Offset) -> Result<Offset> {
        self.write([Write::delete(key).if_revision(revision)]).await
    }

    /// Writes all of `writes` or none. Returns the revision of the first; the others follow without a gap.
    ///
    /// # Errors
    /// A condition fails, the leader refuses the batch, or `api_timeout` passes. See [the outcomes](super).
    pub async fn write(&self, writes: impl IntoIterator<Item = Write>) -> Result<Offset> {
        let writes: Vec<Write> = writes.into_iter().collect();
        let _turn = self.turns.acquire().await;
        let reply = self.host.call(|core, now| core.write(now, &writes)).await?;
        if let Reply::Written(revision) = reply { Ok(revision) } else { Err(OTHER_REPLY) }
    }
}
