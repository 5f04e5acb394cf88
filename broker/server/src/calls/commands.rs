//! The queues of the work that Kafka connections carry to the services' thread (`millrace_node::command`).

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// A call, and the channel for its result.
pub type QueuedCall<T> = (T, oneshot::Sender<Bytes>);

/// One kind of call of all client connections.
#[derive(Debug)]
pub struct ServiceQueue<T> {
    sender: mpsc::Sender<QueuedCall<T>>,
    receiver: Mutex<Option<mpsc::Receiver<QueuedCall<T>>>>,
}

impl<T> ServiceQueue<T> {
    /// Lets `most` calls wait. Further ones are refused.
    pub(crate) fn new(most: usize) -> Self {
        let (sender, receiver) = mpsc::channel(most);
        Self { sender, receiver: Mutex::new(Some(receiver)) }
    }

    /// Queues a call. The result is an error if the queue is full or the broker stops.
    pub(crate) fn submit(&self, call: T) -> oneshot::Receiver<Bytes> {
        let (reply, result) = oneshot::channel();
        let _refused = self.sender.try_send((call, reply));
        result
    }

    /// Returns the receiving end; `None` the second time.
    pub fn take(&self) -> Option<mpsc::Receiver<QueuedCall<T>>> {
        self.receiver.lock().take()
    }
}
