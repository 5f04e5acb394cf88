//! Shares the handlers among the windows, and keeps the times of retries and of closing windows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use millrace_types::{Instant, Random};

use super::Item;
use super::window::{Entry, Window};
use crate::config::{DRAIN_TIMEOUT, Order, RunConfig};
use crate::core::backoff::Backoff;

/// One call of the handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub(crate) window: u64,
    number: u64,
    /// The number of the calls for this record so far, with this one.
    pub(crate) attempt: u32,
}

/// Each list has a window or a record once at most, and the consumer bounds the windows.
pub(crate) struct Scheduler<T> {
    pub(crate) config: RunConfig,
    /// How long a closing window waits for its handlers.
    pub(crate) drain_timeout: Duration,
    /// Whether a window has to leave some handlers to other partitions, whose records may still come.
    pub(crate) is_shared: bool,
    random: Random,
    now: Instant,
    windows: BTreeMap<u64, Window<T>>,
    /// The empty list of the last finished window. Quick handlers finish a window in each exchange.
    spare: VecDeque<Entry<T>>,
    turns: VecDeque<u64>,
    running: usize,
    retries: BTreeSet<(Instant, Task)>,
    /// The time at which each closing window began to close.
    closing: BTreeMap<u64, Instant>,
    /// The time at which each window with a failed job is over.
    resting: BTreeMap<u64, Instant>,
    changed: Vec<u64>,
    /// The removed windows that had handlers. The host drops those before it starts or polls any handler.
    pub(crate) cancelled: Vec<u64>,
    /// The time at which the stop began.
    stopping: Option<Instant>,
}

impl<T: Item> Scheduler<T> {
    pub(crate) const fn new(config: RunConfig, random: Random) -> Self {
        Self {
            config,
            drain_timeout: DRAIN_TIMEOUT,
            is_shared: false,
            random,
            now: Instant::ZERO,
            windows: BTreeMap::new(),
            spare: VecDeque::new(),
            turns: VecDeque::new(),
            running: 0,
            retries: BTreeSet::new(),
            closing: BTreeMap::new(),
            resting: BTreeMap::new(),
            changed: Vec::new(),
            cancelled: Vec::new(),
            stopping: None,
        }
    }

    pub(crate) fn advance(&mut self, now: Instant) {
        self.now = now;
        while let Some((_, task)) = self.retries.first().copied().filter(|(at, _)| *at <= now) {
            self.retries.pop_first();
            self.change(task.window, |window| window.ready.push(Reverse(task.number)));
        }
        for (id, since) in &self.closing {
            if since.after(self.drain_timeout / 2) <= now
                && let Some(window) = self.windows.get_mut(id)
            {
                window.limit = 0;
            }
        }
        if self.stopping.is_some_and(|since| since.after(self.stop_timeout() / 2) <= now) {
            self.windows.values_mut().for_each(|window| window.limit = 0);
        }
    }

    fn stop_timeout(&self) -> Duration {
        self.config.stop_timeout.unwrap_or(self.drain_timeout)
    }

    fn stop_deadline(&self) -> Instant {
        match self.stopping {
            Some(since) if !self.windows.is_empty() => since.after(self.stop_timeout()),
            _ => Instant::NEVER,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        let retry = self.retries.first().map_or(Instant::NEVER, |(at, _)| *at);
        let retry = self.resting.values().copied().fold(retry.min(self.stop_deadline()), Instant::min);
        self.closing.values().map(|since| since.after(self.drain_timeout)).fold(retry, Instant::min)
    }

    pub(crate) fn window(&self, id: u64) -> Option<&Window<T>> {
        self.windows.get(&id)
    }

    pub(crate) fn item(&self, task: Task) -> Option<&T> {
        self.windows.get(&task.window)?.item(task.number)
    }

    pub(crate) fn ids(&self) -> Vec<u64> {
        self.windows.keys().copied().collect()
    }

    /// Changes the window `id`, which is created if it does not exist.
    pub(crate) fn change<R>(&mut self, id: u64, change: impl FnOnce(&mut Window<T>) -> R) -> R {
        let order = self.config.order.unwrap_or(Order::Partition);
        let window = self.windows.entry(id).or_insert_with(|| Window::new(order, std::mem::take(&mut self.spare)));
        let result = change(window);
        window.line_up(id, &mut self.turns);
        result
    }

    pub(crate) fn pause(&mut self, id: u64, is_paused: bool) {
        self.change(id, |window| window.is_paused = is_paused);
    }

    /// Returns the next call of the handler. The windows take turns.
    #[inline]
    pub(crate) fn start(&mut self) -> Option<(Task, T)> {
        let all = self.config.concurrency;
        let share = if self.is_shared { (all - all.div_ceil(4)).max(1) } else { all };
        while self.running < all {
            let id = self.turns.pop_front()?;
            let window = self.windows.get_mut(&id)?;
            window.has_turn = false;
            if window.can_start() && window.running < share {
                let Reverse(number) = window.ready.pop()?;
                window.reached = window.reached.max(number);
                window.running += 1;
                self.running += 1;
                window.line_up(id, &mut self.turns);
                if window.is_starved() && !std::mem::replace(&mut window.is_changed, true) {
                    self.changed.push(id);
                }
                let entry = window.entry(number)?;
                let task = Task { window: id, number, attempt: entry.failures.saturating_add(1) };
                return Some((task, entry.item.clone()));
            }
        }
        None
    }

    pub(crate) fn succeeded(&mut self, task: Task) {
        let Some(window) = self.windows.get_mut(&task.window) else { return };
        window.running -= 1;
        self.running -= 1;
        window.complete(task.number);
        window.line_up(task.window, &mut self.turns);
        if !std::mem::replace(&mut window.is_changed, true) {
            self.changed.push(task.window);
        }
    }

    /// A record that waits for its retry holds up its successors, but occupies no handler. Returns whether there is a
    /// retry. If not, the record stays unfinished until its window is removed.
    pub(crate) fn failed(&mut self, now: Instant, task: Task, is_permanent: bool) -> bool {
        let Some(window) = self.windows.get_mut(&task.window) else { return false };
        window.running -= 1;
        self.running -= 1;
        window.line_up(task.window, &mut self.turns);
        let Some(entry) = window.entry(task.number) else { return false };
        let pause = self.random.backoff(self.config.backoff, self.config.backoff_max, entry.failures);
        entry.failures = task.attempt;
        let is_retried = !self.config.is_last(task.attempt, is_permanent);
        if is_retried {
            self.retries.insert((now.after(pause), task));
        }
        is_retried
    }

    /// Keeps the window of a failed job for a backoff. It grows fourfold with each delivery, since a job has few.
    pub(crate) fn rest(&mut self, id: u64, deliveries: i16) {
        let doublings = 2 * u32::from(deliveries.unsigned_abs().saturating_sub(1));
        let pause = self.random.backoff(self.config.backoff, self.config.backoff_max, doublings);
        self.resting.insert(id, self.now.after(pause));
    }

    /// The number of failed records that wait for the end of a backoff.
    pub(crate) fn backing_off(&self) -> usize {
        self.resting.len() + self.retries.len()
    }

    /// Returns the windows that have finished records or need further ones since the last call, and those that end.
    pub(crate) fn take_changed(&mut self) -> Vec<u64> {
        let mut ids = std::mem::take(&mut self.changed);
        for id in &ids {
            self.windows.get_mut(id).into_iter().for_each(|window| window.is_changed = false);
        }
        ids.extend(self.closing.keys());
        if self.is_stopping() {
            ids.extend(self.windows.keys());
        }
        ids
    }

    /// Begins to end a window. For half of the drain timeout it still starts records that later ones have overtaken.
    /// A commit stops at the first gap, so the next owner would repeat those later ones.
    pub(crate) fn close(&mut self, id: u64) {
        if let Some(window) = self.windows.get_mut(&id) {
            window.limit = window.limit.min(window.reached);
            self.closing.entry(id).or_insert(self.now);
        }
    }

    /// Undoes [`Self::close`], and pauses the window. Its running handlers go on.
    pub(crate) fn suspend(&mut self, id: u64) {
        self.closing.remove(&id);
        if let Some(window) = self.windows.get_mut(&id) {
            window.is_paused = true;
            if self.stopping.is_none() {
                window.limit = u64::MAX;
            }
        }
    }

    /// Ends all windows like [`Self::close`], within the stop's own time. The consumer must add no further records.
    pub(crate) fn stop(&mut self) {
        self.stopping.get_or_insert(self.now);
        self.windows.values_mut().for_each(|window| window.limit = window.limit.min(window.reached));
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.is_stopping() && self.windows.is_empty()
    }

    /// Whether to remove the window: its records are done, it has rested, or a stop leaves it no work or no time.
    pub(crate) fn is_over(&self, id: u64) -> bool {
        let Some(window) = self.windows.get(&id).filter(|window| window.first().is_some()) else { return true };
        self.resting.get(&id).is_some_and(|until| *until <= self.now)
            || (self.is_stopping() && (window.is_idle() || self.stop_deadline() <= self.now))
    }

    /// Whether the window closes, and has no work or no time left.
    pub(crate) fn has_drained(&self, id: u64) -> bool {
        let Some(since) = self.closing.get(&id) else { return false };
        self.windows.get(&id).is_none_or(Window::is_idle) || since.after(self.drain_timeout) <= self.now
    }

    /// Forgets the window, and cancels its handlers.
    pub(crate) fn remove(&mut self, id: u64) {
        let Some(window) = self.windows.remove(&id) else { return };
        self.closing.remove(&id);
        self.resting.remove(&id);
        if window.has_turn {
            self.turns.retain(|other| *other != id);
        }
        if window.entries.is_empty() {
            self.spare = window.entries;
            return;
        }
        let Some(first) = window.first().map(Item::record) else { return };
        self.retries.retain(|(_, task)| task.window != id);
        if window.running > 0 {
            self.running -= window.running;
            self.cancelled.push(id);
            let topic = &*first.topic;
            let partition = first.partition;
            let offset = first.offset;
            tracing::warn!(
                topic,
                partition,
                offset,
                "handlers are cancelled, since the consumer gives up their records"
            );
        }
    }
}
