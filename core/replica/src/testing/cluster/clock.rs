//! The simulated clock: it fires the timers and delivers what is scheduled, in the order of their deadlines.

use std::time::Duration;

use millrace_types::{Instant, Now};

use super::{Cluster, Happening, key};
use crate::ReplicaEvent;
use crate::testing::{START_WALL, at_ms};

impl Cluster {
    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Frame { to, envelope, records } => {
                let from = usize::try_from(envelope.from.key.broker.0).expect("an index");
                if !self.network.is_blocked((from, to)) {
                    self.step(to, ReplicaEvent::Peer { envelope, records });
                }
            }
            Happening::Silence { by, of, last_frame } if !self.nodes[by].reaches.contains(&of) => {
                let broker = key(of).broker;
                self.step(by, ReplicaEvent::SessionDown { broker, last_frame });
            }
            Happening::Silence { .. } => {}
            Happening::Refetch(at) => self.step(at, ReplicaEvent::Refetch),
            Happening::Work { at, incarnation } => {
                let node = &self.nodes[at];
                if !node.hold && self.runs(at) && node.storage.me().incarnation == incarnation {
                    self.work_once(at);
                }
            }
        }
    }

    /// Processes the next scheduled event, if it is due by `end`.
    fn next(&mut self, end: Instant) -> bool {
        let timers = self.nodes.iter().enumerate().filter(|(at, _)| self.runs(*at));
        let timer = timers.map(|(at, node)| (node.timer, at)).min().filter(|(due, _)| *due <= end);
        let queued = Some(Instant::from_micros(self.queue.next_at())).filter(|due| *due <= end);
        let is_timer = timer.is_some_and(|(due, _)| queued.is_none_or(|queued| due < queued));
        let Some(due) = (if is_timer { timer.map(|(due, _)| due) } else { queued }) else { return false };
        self.pass_to(due.max(self.now.instant));
        if is_timer && let Some((_, at)) = timer {
            self.nodes[at].timer = Instant::NEVER;
            self.step(at, ReplicaEvent::Timer);
        } else if let Some((_, happening)) = self.queue.pop() {
            self.happen(happening);
        }
        true
    }

    fn pass_to(&mut self, instant: Instant) {
        let since_start = instant.since(at_ms(0).instant);
        self.now = Now { instant, wall: START_WALL + i64::try_from(since_start.as_millis()).expect("small") };
    }

    /// Runs the simulation for `ms` milliseconds.
    pub fn run(&mut self, ms: u64) {
        let end = self.now.instant.after(Duration::from_millis(ms));
        while self.next(end) {}
        self.pass_to(end);
    }

    /// Runs until `reached` returns true, and returns the simulated milliseconds that took. Panics after 20 s.
    pub fn run_until(&mut self, what: &str, reached: impl Fn(&Self) -> bool) -> u64 {
        let begun = self.now.instant;
        let end = begun.after(Duration::from_secs(20));
        while !reached(self) {
            assert!(self.next(end), "never comes: {what}: {}", self.describe());
        }
        u64::try_from(self.now.instant.since(begun).as_millis()).expect("small")
    }
}
