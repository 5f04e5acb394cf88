//! The memory and the waker of one running handler. Both are used again, so a record needs no task and no allocation.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;

use super::{Call, Failure};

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
    call: Call,
    signal: Arc<Signal>,
    waker: Waker,
}

impl<F: Future<Output = Result<(), Failure>>> Slot<F> {
    pub(super) fn new(runner: &Arc<Notify>) -> Self {
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(false), runner: Arc::clone(runner) });
        Self { future: Box::pin(None), call: Call::NONE, waker: Waker::from(Arc::clone(&signal)), signal }
    }

    pub(super) fn start(&mut self, call: Call, create: impl FnOnce() -> F) -> Poll<Result<(), Failure>> {
        let polled = call.enter(|| {
            self.future.set(Some(create()));
            poll(&mut self.future, &self.waker)
        });
        if polled.is_pending() {
            self.call = call;
        }
        polled
    }

    pub(super) fn resume(&mut self) -> Poll<Result<(), Failure>> {
        let flag = &self.signal.is_woken;
        let is_woken = flag.load(Ordering::Acquire) && flag.swap(false, Ordering::AcqRel);
        if is_woken { self.call.enter(|| poll(&mut self.future, &self.waker)) } else { Poll::Pending }
    }

    pub(super) fn clear(&mut self) {
        self.future.set(None);
    }

    /// Closes the span of a handler that has waited.
    pub(super) fn end_call(&mut self) {
        self.call = Call::NONE;
    }
}

fn poll<F: Future>(future: &mut Pin<Box<Option<F>>>, waker: &Waker) -> Poll<F::Output> {
    future.as_mut().as_pin_mut().map_or(Poll::Pending, |future| future.poll(&mut Context::from_waker(waker)))
}
