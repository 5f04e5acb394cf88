//! Submits the work of one arbiter to the storage threads. Completions come back through the arbiter's inbox.
//!
//! The queues of the storage threads are bounded, and refuse work when they are full. Refused work is parked here, in
//! order, and offered again. Parked work cannot pile up, since each replica has only a few jobs in progress.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use metrics::Gauge;
use millrace_node::host::WalWrite;
use millrace_storage::wal::HardState;
use millrace_storage::{DiskError, FlushJob, FlushListener, FlushWork, QueueFull, StorageHandle, StorageJob};
use millrace_types::TopicPartition;

use crate::inbox::Inbox;
use crate::inbox::message::Completion;

/// The delay before retrying work that a full storage queue has refused.
const RETRY: Duration = Duration::from_millis(1);

/// Work for the storage threads, with one variant per queue.
pub(super) enum Work {
    Flush(FlushJob),
    Wal(WalWrite),
    Run(StorageJob),
}

/// One arbiter's access to the storage threads.
pub(super) struct StorageQueue {
    handle: StorageHandle,
    inbox: Arc<Inbox>,
    /// Flushes that the next [`StorageQueue::send`] submits, so that they get into one group.
    flushes: RefCell<VecDeque<FlushJob>>,
    /// Puts the arbiter's flushes of each group into its inbox.
    on_flushed: FlushListener,
    /// Work that waits for room in a storage queue. Invariant: [`StorageQueue::retry`] runs exactly while this is not
    /// empty.
    parked: RefCell<VecDeque<Work>>,
    depth: Gauge,
}

impl StorageQueue {
    /// Creates the queue. Completions go to `inbox`, and the gauge `depth` counts jobs that wait for a retry.
    pub(super) fn new(handle: StorageHandle, inbox: Arc<Inbox>, depth: Gauge) -> Rc<Self> {
        let own = Arc::clone(&inbox);
        let on_flushed = Arc::new(move |logs, result| own.complete(Completion::Flushed(Box::new((logs, result)))));
        Rc::new(Self { handle, inbox, flushes: RefCell::default(), on_flushed, parked: RefCell::default(), depth })
    }

    /// Collects a flush for [`StorageQueue::send`].
    pub(super) fn flush(&self, tp: TopicPartition, work: FlushWork) {
        self.flushes.borrow_mut().push_back(FlushJob { tp, work, done: Arc::clone(&self.on_flushed) });
    }

    /// Passes work on at once, after the collected flushes.
    pub(super) fn submit(self: &Rc<Self>, work: Work) {
        self.send();
        self.pass_on(work);
    }

    /// Passes the state of `partition` in the write-ahead log to `done`, on a storage thread.
    pub(super) fn read_wal(
        self: &Rc<Self>,
        partition: TopicPartition,
        done: impl FnOnce(Result<HardState, DiskError>) + Send + 'static,
    ) {
        self.submit(Work::Run(self.handle.read_wal(partition, done)));
    }

    /// Whether flushes wait for [`StorageQueue::send`].
    pub(super) fn has_work(&self) -> bool {
        !self.flushes.borrow().is_empty()
    }

    /// Passes the collected flushes on.
    pub(super) fn send(self: &Rc<Self>) {
        let mut flushes = self.flushes.borrow_mut();
        if !flushes.is_empty() && self.parked.borrow().is_empty() {
            let _the_rest_is_parked = self.handle.offer_flushes(&mut flushes);
        }
        flushes.drain(..).for_each(|flush| self.pass_on(Work::Flush(flush)));
    }

    /// Passes work to the storage threads, or parks it for a retry if their queue is full.
    fn pass_on(self: &Rc<Self>, work: Work) {
        let mut parked = self.parked.borrow_mut();
        // New work must not overtake parked work: the writes of a replica have to keep their order.
        let Some(work) = (if parked.is_empty() { self.offer(work) } else { Some(work) }) else { return };
        if parked.is_empty() {
            actix_rt::spawn(Rc::clone(self).retry());
        }
        parked.push_back(work);
        self.depth.increment(1);
    }

    /// Resubmits parked work until the storage threads have accepted all of it.
    async fn retry(self: Rc<Self>) {
        while !self.parked.borrow().is_empty() {
            tokio::time::sleep(RETRY).await;
            let mut parked = self.parked.borrow_mut();
            while let Some(work) = parked.pop_front() {
                if let Some(work) = self.offer(work) {
                    parked.push_front(work);
                    break;
                }
                self.depth.decrement(1);
            }
        }
    }

    /// Passes `work` to the storage threads. Gives `work` back if their queue is full.
    fn offer(&self, work: Work) -> Option<Work> {
        let (error, work) = match work {
            Work::Flush(job) => {
                let mut jobs = VecDeque::from([job]);
                (self.handle.offer_flushes(&mut jobs).err()?, Work::Flush(jobs.pop_front()?))
            }
            Work::Wal(write) => {
                let inbox = Arc::clone(&self.inbox);
                let written = write.clone();
                let done = Box::new(move |result| inbox.complete(Completion::WalWritten(Box::new((written, result)))));
                (self.handle.write_wal(write.records().to_vec(), done).err()?, Work::Wal(write))
            }
            Work::Run(job) => self.handle.offer_job(job).err().map(|(error, job)| (error, Work::Run(job)))?,
        };
        if error == QueueFull::Stopped {
            // The storage threads stop only after all partitions have stopped, so no request is waiting for this job.
            tracing::debug!("the storage threads have stopped; a job is dropped");
            return None;
        }
        Some(work)
    }
}
