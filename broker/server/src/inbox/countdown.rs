//! Lets a task wait until work on several threads is done.

use std::sync::Arc;

use tokio::sync::mpsc;

/// A guard for unfinished work. The work counts as done when the guard and all its clones are dropped.
#[derive(Debug, Clone)]
pub struct Countdown(#[allow(dead_code, reason = "it is held, not read")] Arc<mpsc::Sender<()>>);

/// The waiting side of a [`Countdown`].
#[derive(Debug)]
pub struct CountdownWaiter(mpsc::Receiver<()>);

/// Returns a countdown and its waiting side.
pub fn countdown() -> (Countdown, CountdownWaiter) {
    let (sender, receiver) = mpsc::channel(1);
    (Countdown(Arc::new(sender)), CountdownWaiter(receiver))
}

impl CountdownWaiter {
    /// Waits until every clone of the countdown is dropped.
    pub async fn wait(mut self) {
        // Nothing is ever sent: the channel ends with its last sender.
        while self.0.recv().await.is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn it_ends_with_the_last_clone() {
        let (first, done) = countdown();
        let second = first.clone();
        let mut waiting = Box::pin(done.wait());
        drop(first);
        assert_eq!(waiting.as_mut().now_or_never(), None);
        drop(second);
        assert_eq!(waiting.now_or_never(), Some(()));
    }
}
