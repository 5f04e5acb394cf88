//! Bounds the frames that a connection to another broker has read, and that wait in the queues of arbiters.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// The memory overhead charged for each queued frame, on top of its length.
const FRAME_COST: usize = 256;

/// The memory of one connection's frames that their receivers have not handled yet.
#[derive(Debug)]
pub(crate) struct Budget {
    bound: usize,
    used: AtomicUsize,
    freed: Notify,
}

impl Budget {
    pub(crate) fn new(bound: usize) -> Arc<Self> {
        Arc::new(Self { bound, used: AtomicUsize::new(0), freed: Notify::new() })
    }

    /// Waits until the queued frames use less than the bound. The next frame's length is not considered, so
    /// even a frame above the bound gets through.
    pub(crate) async fn room(&self) {
        while self.used.load(Ordering::Acquire) >= self.bound {
            self.freed.notified().await;
        }
    }

    /// Waits until all frames are handled.
    pub(crate) async fn emptied(&self) {
        while self.used.load(Ordering::Acquire) > 0 {
            self.freed.notified().await;
        }
    }

    /// Charges a frame to the connection's memory budget until the returned guard is dropped.
    pub(crate) fn charge(self: &Arc<Self>, length: usize) -> Charge {
        let bytes = length + FRAME_COST;
        self.used.fetch_add(bytes, Ordering::AcqRel);
        Charge { budget: Arc::clone(self), bytes }
    }
}

/// A guard that counts one frame's memory against its connection's [`Budget`] until the guard is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        let before = self.budget.used.fetch_sub(self.bytes, Ordering::AcqRel);
        if before >= self.budget.bound || before == self.bytes {
            self.budget.freed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const BOUND: usize = 1 << 20;

    #[test]
    fn a_reader_waits_until_what_it_has_read_is_handled() {
        let budget = Budget::new(BOUND);
        let large = budget.charge(2 * BOUND);
        assert_eq!(budget.room().now_or_never(), None);
        let small = budget.charge(1);
        drop(large);
        assert_eq!(budget.room().now_or_never(), Some(()), "a small one does not hold it up");
        drop(small);
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_reader_learns_when_its_last_frame_is_handled() {
        let budget = Budget::new(BOUND);
        let [first, second] = [1, 1].map(|length| budget.charge(length));
        let mut waiting = Box::pin(budget.emptied());
        drop(first);
        assert_eq!(waiting.as_mut().now_or_never(), None);
        drop(second);
        assert_eq!(waiting.now_or_never(), Some(()));
    }

    #[test]
    fn a_waiting_reader_is_woken() {
        let budget = Budget::new(BOUND);
        let charge = budget.charge(BOUND);
        let mut waiting = Box::pin(budget.room());
        assert_eq!(waiting.as_mut().now_or_never(), None);
        drop(charge);
        assert_eq!(waiting.now_or_never(), Some(()));
    }
}
