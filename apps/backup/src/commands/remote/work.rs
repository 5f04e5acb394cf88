//! Blocking work on many items, with a progress bar.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// The most items that are worked on at a time.
const THREADS: usize = 16;

/// A bar for `count` items. It shows only if standard error is a terminal, and goes when it is dropped.
pub(crate) fn bar(what: &'static str, count: usize) -> ProgressBar {
    let bar = ProgressBar::new(count as u64).with_prefix(what).with_finish(ProgressFinish::AndClear);
    if let Ok(style) = ProgressStyle::with_template("{prefix} [{bar:30}] {human_pos} of {human_len}, {elapsed} {msg}") {
        bar.set_style(style.progress_chars("=> "));
    }
    bar.enable_steady_tick(Duration::from_millis(250));
    bar
}

/// Returns the results of `work` in the order of `items`. No item begins after the first error.
pub(crate) fn each<T: Sync, R: Send + Sync, E: Send + Sync>(
    bar: &ProgressBar,
    items: &[T],
    work: impl Fn(&T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    let next = AtomicUsize::new(0);
    let slots = items.iter().map(|item| (item, OnceLock::new())).collect::<Vec<_>>();
    let worker = || {
        while let Some((item, slot)) = slots.get(next.fetch_add(1, Ordering::Relaxed)) {
            if slot.get_or_init(|| work(item)).is_err() {
                next.store(slots.len(), Ordering::Relaxed);
            }
            bar.inc(1);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..THREADS.min(items.len()) {
            let _fewer_suffice = std::thread::Builder::new().spawn_scoped(scope, worker);
        }
        worker();
    });
    slots.into_iter().filter_map(|(_, slot)| slot.into_inner()).collect()
}
