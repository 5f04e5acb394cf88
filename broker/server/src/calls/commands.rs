//! The queue of the commands that Kafka connections carry to the HTTP thread (`millrace_node::command`).

use bytes::Bytes;
use millrace_node::command::ClientCommand;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// The most commands that wait. Further ones are refused.
const MAX_WAITING: usize = 32;

/// A command, and the channel for its result.
pub type Queued = (ClientCommand, oneshot::Sender<Bytes>);

/// The commands of all client connections.
#[derive(Debug)]
pub struct Commands {
    sender: mpsc::Sender<Queued>,
    receiver: Mutex<Option<mpsc::Receiver<Queued>>>,
}

impl Commands {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_WAITING);
        Self { sender, receiver: Mutex::new(Some(receiver)) }
    }

    /// Queues a command. The result is an error if the queue is full or the broker stops.
    pub(crate) fn submit(&self, command: ClientCommand) -> oneshot::Receiver<Bytes> {
        let (reply, result) = oneshot::channel();
        let _refused = self.sender.try_send((command, reply));
        result
    }

    /// Returns the receiving end; `None` the second time.
    pub fn take(&self) -> Option<mpsc::Receiver<Queued>> {
        self.receiver.lock().take()
    }
}
