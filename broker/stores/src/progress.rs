//! The progress of the call on this thread, for a watch on another (rule B16).

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time beyond an announced wait in which its end must be reported.
const SLACK: Duration = Duration::from_secs(1);

thread_local! {
    static CURRENT: RefCell<Option<Arc<Progress>>> = const { RefCell::new(None) };
}

/// The signs of life of one call.
#[derive(Debug, Default)]
pub struct Progress {
    alive_until: Mutex<Option<Instant>>,
    has_moved: AtomicBool,
}

impl Progress {
    /// Runs `call`, which reports here.
    pub fn watch<T>(self: &Arc<Self>, call: impl FnOnce() -> T) -> T {
        CURRENT.set(Some(Arc::clone(self)));
        let result = call();
        CURRENT.set(None);
        result
    }

    /// Whether the call is within a wait that it has announced.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.alive_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Whether bytes have moved since the last call of this.
    pub fn take_moved(&self) -> bool {
        self.has_moved.swap(false, Ordering::Relaxed)
    }
}

/// Announces a step that takes at most `time`.
pub(crate) fn expect(time: Duration) {
    let until = Instant::now().checked_add(time.saturating_add(SLACK));
    CURRENT.with_borrow(|own| own.iter().for_each(|own| *own.alive_until.lock() = until));
}

/// Reports that bytes have moved.
pub(crate) fn moved() {
    CURRENT.with_borrow(|own| own.iter().for_each(|own| own.has_moved.store(true, Ordering::Relaxed)));
}

/// Sleeps within a call.
pub(crate) fn sleep(time: Duration) {
    expect(time);
    std::thread::sleep(time);
}
