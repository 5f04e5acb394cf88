//! The worker threads that check passwords and tokens (security S1).
//!
//! Anybody can make the broker check a password, which takes milliseconds. So these checks get at most a quarter of the
//! CPUs, or one CPU on a small machine. Client addresses take turns. A flood from one address therefore delays a login
//! from another by only one check.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::thread::available_parallelism;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::metrics::gauge_value;
use crate::metrics::logins::LOGINS_WAITING;

/// The most checks that wait. The last of them runs after a few seconds, which is within the timeout of a login.
const MAX_WAITING: usize = 1_024;

/// A pool for the checks of logins, with a bounded queue.
#[derive(Debug)]
pub struct LoginWorkers {
    queue: Arc<Mutex<Queue>>,
}

/// The right to use one worker thread. Dropping it passes the thread to the next check.
#[derive(Debug)]
pub(crate) struct Slot {
    /// `None` once the thread has been passed on.
    queue: Option<Arc<Mutex<Queue>>>,
}

/// Invariants: `turns` has exactly the keys of `waiting`; no list in `waiting` is empty; `len` is the sum of their
/// lengths; `idle > 0` implies `len == 0`.
#[derive(Debug, Default)]
struct Queue {
    /// The number of threads without a check.
    idle: usize,
    waiting: BTreeMap<IpAddr, VecDeque<oneshot::Sender<Slot>>>,
    /// The addresses in the order in which they are served.
    turns: VecDeque<IpAddr>,
    len: usize,
    bound: usize,
}

impl Default for LoginWorkers {
    fn default() -> Self {
        let cores = available_parallelism().map_or(1, usize::from);
        Self::new((cores / 4).max(1), MAX_WAITING)
    }
}

impl LoginWorkers {
    fn new(threads: usize, bound: usize) -> Self {
        Self { queue: Arc::new(Mutex::new(Queue { idle: threads, bound, ..Queue::default() })) }
    }

    /// Runs `job` on a worker thread when it is the turn of `client`. Returns `None` if the queue has no room for it.
    pub async fn run<T: Send + 'static>(&self, client: IpAddr, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        self.enqueue(client).await.ok()?.run(job).await
    }

    /// Queues a check. The receiver fails if the queue has no room for it, now or later.
    pub(crate) fn enqueue(&self, client: IpAddr) -> oneshot::Receiver<Slot> {
        let (sender, receiver) = oneshot::channel();
        let mut queue = self.queue.lock();
        if queue.idle == 0 {
            queue.push(network_of(client), sender);
        } else {
            queue.idle -= 1;
            drop(queue);
            // This cannot fail, since the receiver is still here.
            drop(sender.send(Slot { queue: Some(Arc::clone(&self.queue)) }));
        }
        receiver
    }
}

impl Slot {
    /// Runs `job` on a worker thread. Returns `None` only while the process is exiting.
    pub(crate) async fn run<T: Send + 'static>(self, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        // The thread holds the slot, so a job that is cancelled while it runs still counts until it is done.
        let work = move || {
            let _slot = self;
            job()
        };
        actix_rt::task::spawn_blocking(work).await.ok()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some(mut shared) = self.queue.take() else { return };
        loop {
            let Some(next) = shared.lock().pop_or_idle() else { return };
            // Sending fails if that check was cancelled. The slot then goes to the check after it.
            match next.send(Self { queue: Some(shared) }).err().and_then(|mut unsent| unsent.queue.take()) {
                Some(returned) => shared = returned,
                None => return,
            }
        }
    }
}

impl Queue {
    /// Adds a check. A full queue first drops the newest check of the address that has the most. So a flood cannot take
    /// the places of other addresses.
    fn push(&mut self, client: IpAddr, sender: oneshot::Sender<Slot>) {
        if self.len >= self.bound {
            let own = self.waiting.get(&client).map_or(0, VecDeque::len);
            let longest = self.waiting.values_mut().max_by_key(|checks| checks.len());
            let Some(longest) = longest.filter(|checks| checks.len() > own + 1) else { return };
            longest.pop_back();
            self.len -= 1;
        }
        let checks = self.waiting.entry(client).or_default();
        if checks.is_empty() {
            self.turns.push_back(client);
        }
        checks.push_back(sender);
        self.set_len(self.len + 1);
    }

    /// Takes the next check for a thread that has become free. If there is none, counts that thread as idle.
    fn pop_or_idle(&mut self) -> Option<oneshot::Sender<Slot>> {
        let Some(client) = self.turns.pop_front() else {
            self.idle += 1;
            return None;
        };
        let mut checks = self.waiting.remove(&client)?;
        let next = checks.pop_front();
        if !checks.is_empty() {
            self.waiting.insert(client, checks);
            self.turns.push_back(client);
        }
        self.set_len(self.len - 1);
        next
    }

    fn set_len(&mut self, len: usize) {
        self.len = len;
        metrics::gauge!(LOGINS_WAITING).set(gauge_value(len));
    }
}

/// Returns the address under which a client takes turns. For IPv6 that is its /64 network, since one machine can use
/// every address in it.
fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// Frees `slot`, lets every check run, and returns their positions in the order in which they ran.
    fn order(mut slot: Slot, waiting: &mut [oneshot::Receiver<Slot>]) -> Vec<usize> {
        let mut order = Vec::new();
        loop {
            drop(slot);
            let mut slots = waiting.iter_mut().enumerate().filter_map(|(at, one)| Some((at, one.try_recv().ok()?)));
            let Some((at, next)) = slots.next() else { return order };
            assert!(slots.next().is_none(), "one thread runs one check");
            order.push(at);
            slot = next;
        }
    }

    #[test]
    fn addresses_take_turns() {
        let workers = LoginWorkers::new(1, 10);
        let running = workers.enqueue(address("10.0.0.1")).try_recv().unwrap();
        let clients = ["fd00::1", "fd00::2", "fd00::3", "10.0.0.2", "::ffff:10.0.0.2", "10.0.0.3"];
        let mut waiting = clients.map(|client| workers.enqueue(address(client)));
        assert_eq!(order(running, &mut waiting), [0, 3, 5, 1, 4, 2]);
        assert!(workers.enqueue(address("10.0.0.1")).try_recv().is_ok(), "the thread is idle again");
    }

    #[test]
    fn a_full_queue_refuses_the_address_with_the_most_checks() {
        let workers = LoginWorkers::new(1, 3);
        let flood = address("10.0.0.1");
        let other = address("10.0.0.2");
        let running = workers.enqueue(flood).try_recv().unwrap();
        let mut waiting = [flood, flood, flood, flood, other, other].map(|client| workers.enqueue(client));
        let refused = waiting.each_mut().map(|one| matches!(one.try_recv(), Err(TryRecvError::Closed)));
        assert_eq!(refused, [false, false, true, true, false, true]);
        assert_eq!(order(running, &mut waiting), [0, 4, 1]);
    }

    #[test]
    fn cancelled_checks_lose_no_thread() {
        let workers = LoginWorkers::new(1, MAX_WAITING);
        let client = address("10.0.0.1");
        let running = workers.enqueue(client).try_recv().unwrap();
        let cancelled_late = workers.enqueue(client);
        (0..1_000).for_each(|_| drop(workers.enqueue(client)));
        let mut last = workers.enqueue(client);
        drop(running);
        assert!(last.try_recv().is_err());
        drop(cancelled_late);
        assert!(last.try_recv().is_ok());
        assert_eq!(workers.queue.lock().idle, 1);
    }
}
