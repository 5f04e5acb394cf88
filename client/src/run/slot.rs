//! The memory and the waker of one running handler. Both are used again, so a record needs no task and no allocation.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;

use super::Failure;

struct Signal {
    is_woken: AtomicBool,
    runner: Arc<Notify>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.runner.notify_one();
    }
}

pub(super) struct Slot<F> {
    future: Pin<Box<Option<F>>>,
    signal: Arc<Signal>,
    waker: Waker,
}

impl<F: Future<Output = Result<(), Failure>>> Slot<F> {
    pub(super) fn new(runner: &Arc<Notify>) -> Self {
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(false), runner: Arc::clone(runner) });
        Self { future: Box::pin(None), waker: Waker::from(Arc::clone(&signal)), signal }
    }

    pub(super) fn start(&mut self, call: impl FnOnce() -> F) -> Poll<Result<(), Failure>> {
        guarded(|| {
            self.future.set(Some(call()));
            self.poll()
        })
    }

    pub(super) fn resume(&mut self) -> Poll<Result<(), Failure>> {
        let flag = &self.signal.is_woken;
        let is_woken = flag.load(Ordering::Acquire) && flag.swap(false, Ordering::AcqRel);
        if is_woken { guarded(|| self.poll()) } else { Poll::Pending }
    }

    pub(super) fn clear(&mut self) {
        self.future.set(None);
    }

    fn poll(&mut self) -> Poll<Result<(), Failure>> {
        let mut context = Context::from_waker(&self.waker);
        self.future.as_mut().as_pin_mut().map_or(Poll::Pending, |future| future.poll(&mut context))
    }
}

fn guarded(poll: impl FnOnce() -> Poll<Result<(), Failure>>) -> Poll<Result<(), Failure>> {
    catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|panic| Poll::Ready(Err(Failure::of_panic(&*panic))))
}
