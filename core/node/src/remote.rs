//! Reads and searches a partition in both tiers (rules B10 and B13).

use millrace_pools::Owner;
use millrace_replica::PartitionView;
use millrace_storage::{AbortedTransaction, ByTime, LogView, ReadError, Slice};
use millrace_tier::{Miss, PartId, RemoteLog, Search};
use millrace_types::{Instant, Offset};

use crate::connection_state::ConnectionState;
use crate::front_state::FrontState;

/// The reason why a read or a search has no result.
#[derive(Debug)]
pub enum RemoteReadError {
    /// The log refuses it.
    Failed(ReadError),
    /// It must be repeated after a download.
    Remote {
        /// Whether the last attempt of that download has failed.
        has_failed: bool,
    },
}

impl From<ReadError> for RemoteReadError {
    fn from(error: ReadError) -> Self {
        Self::Failed(error)
    }
}

/// The work that reads of remote records leave to their host.
#[derive(Debug, Default)]
pub struct Downloads {
    /// Set if the reader was used, so that its calls must be made: the downloads to wait for.
    pub awaited: Option<Vec<PartId>>,
    /// The time at which the reads without a result must be repeated, even if no download has ended.
    pub retry: Option<Instant>,
}

/// The records of one replica, on its disk and in the store.
#[derive(Debug)]
pub struct BothTiers<'a> {
    /// The state with the broker's reader.
    pub front: &'a FrontState,
    /// The replica.
    pub view: &'a PartitionView,
    /// The connection that reads, for its share of the cache.
    pub consumer: u64,
    /// Its state, which names its owner; `None` for the broker's own reads.
    pub client: Option<&'a ConnectionState>,
    /// The current time.
    pub now: Instant,
    /// Collects the work for the host.
    pub downloads: &'a mut Downloads,
}

impl BothTiers<'_> {
    /// Reads the batches of one tier, and if `committed_only`, their aborted transactions. The other arguments are
    /// those of [`LogView::read_records`].
    ///
    /// # Errors
    /// See [`RemoteReadError`].
    pub fn read(
        &mut self,
        from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
        committed_only: bool,
    ) -> Result<(Slice, Vec<AbortedTransaction>), RemoteReadError> {
        self.read_by(from, upto, max_bytes, at_least_one, committed_only, |log, from| {
            if committed_only {
                log.read_committed(from, upto, max_bytes, at_least_one)
            } else {
                log.read_records(from, upto, max_bytes, at_least_one).map(|slice| (slice, Vec::new()))
            }
        })
    }

    /// As [`BothTiers::read`], for a Fetch request.
    #[inline]
    pub(crate) fn read_for_consumer(
        &mut self,
        from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
        committed_only: bool,
    ) -> Result<(Slice, Vec<AbortedTransaction>), RemoteReadError> {
        self.read_by(from, upto, max_bytes, at_least_one, committed_only, |log, from| {
            log.read_for_consumer(from, upto, max_bytes, at_least_one, committed_only)
        })
    }

    #[inline]
    fn read_by(
        &mut self,
        mut from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
        committed_only: bool,
        local: impl Fn(&LogView, Offset) -> Result<(Slice, Vec<AbortedTransaction>), ReadError>,
    ) -> Result<(Slice, Vec<AbortedTransaction>), RemoteReadError> {
        let log = &self.view.log;
        let reader = &self.front.remote;
        let now = self.now;
        loop {
            let (slice, aborted) = match local(log, from) {
                Ok(read) => return Ok(read),
                Err(ReadError::Remote) => {
                    self.remote(|log| reader.read(now, log, from, upto, max_bytes, at_least_one))?
                }
                Err(error) => return Err(error.into()),
            };
            if !slice.bytes.is_empty() || slice.next <= from {
                return Ok((slice, if committed_only { aborted } else { Vec::new() }));
            }
            from = slice.next;
        }
    }

    /// Continues a search by timestamp below `upto`.
    pub(crate) fn search(&mut self, search: &mut Search, upto: Offset) -> Result<ByTime, RemoteReadError> {
        let log = &self.view.log;
        let reader = &self.front.remote;
        let now = self.now;
        // The local search comes first. A segment that leaves the disk meanwhile is then searched in the store.
        let local = match search.since() {
            Some(timestamp) => log.offset_for_timestamp(timestamp, upto)?,
            None => log.max_timestamp(upto)?,
        };
        match local {
            ByTime::Found(local) if log.local_start() > log.log_start() => {
                self.remote(|log| reader.search(now, log, search, upto, local)).map(ByTime::Found)
            }
            local => Ok(local),
        }
    }

    #[cold]
    #[inline(never)]
    fn remote<T>(&mut self, read: impl FnOnce(&RemoteLog<'_>) -> Result<T, Miss>) -> Result<T, RemoteReadError> {
        let image = self.front.directory.image();
        let partition = self.view.partition;
        let log = &self.view.log;
        let offsets = log.log_start()..log.local_start();
        let tiered = log.tiered();
        // If the folder is gone, the replica is about to raise its log start offset (rule B15).
        let topic = image.topic_by_id(partition.topic).ok_or(ReadError::Remote)?;
        let tier = topic.settings.tier.as_ref().filter(|tier| tier.folder == tiered.folder).ok_or(ReadError::Remote)?;
        let folder = &tier.path;
        let restored_in = if tier.is_restored { millrace_types::restore_epoch(topic.first_generation) } else { 0 };
        let Downloads { awaited, retry } = self.downloads;
        let awaited = awaited.get_or_insert_default();
        let consumer = self.consumer;
        let epoch_at = &|offset| log.epoch_at(offset);
        let client = self.client;
        let owner = &|| client.map_or(Owner::Broker, |client| client.owner(&image));
        let remote = RemoteLog { consumer, owner, partition, folder, restored_in, offsets, tiered, epoch_at };
        read(&remote).map_err(|miss| {
            awaited.extend(miss.awaited);
            *retry = Some(miss.retry.min(retry.unwrap_or(Instant::NEVER)));
            RemoteReadError::Remote { has_failed: miss.has_failed }
        })
    }
}
