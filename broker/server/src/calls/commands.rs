//! The queues of the work that Kafka connections carry to the services' thread (`millrace_node::command`).

use bytes::Bytes;
use millrace_pools::{Charge, Kind, Owner, Pool};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// A call, and the channel for its result.
pub type QueuedCall<T> = (T, oneshot::Sender<Bytes>);

/// One kind of call of all client connections.
#[derive(Debug)]
pub struct ServiceQueue<T> {
    places: Pool,
    sender: mpsc::Sender<QueuedCall<T>>,
    receiver: Mutex<Option<mpsc::Receiver<QueuedCall<T>>>>,
}

impl<T> ServiceQueue<T> {
    /// Lets `most` calls wait or run. Further ones are refused.
    pub(crate) fn new(most: usize) -> Self {
        let (sender, receiver) = mpsc::channel(most);
        Self { places: Pool::new(Kind::Requests, most), sender, receiver: Mutex::new(Some(receiver)) }
    }

    /// Queues a call. The result is an error if `owner` has no room or the broker stops. The caller keeps the charge
    /// until the result arrives.
    pub(crate) fn submit(&self, owner: &Owner, call: T) -> (oneshot::Receiver<Bytes>, Option<Charge>) {
        let (reply, result) = oneshot::channel();
        let place = self.places.account(owner).take(1).ok();
        (result, place.filter(|_| self.sender.try_send((call, reply)).is_ok()))
    }

    /// Returns the receiving end; `None` the second time.
    pub fn take(&self) -> Option<mpsc::Receiver<QueuedCall<T>>> {
        self.receiver.lock().take()
    }
}
