//! Invariant L11: 30 s after a lasting fault has begun, clients are served as well as if its broker were dead.
//!
//! The checker judges the next 10 s:
//!
//! - Each client or partition completes requests in both halves of that time. So does a producer that starts during the
//!   fault.
//! - Nine in ten results take at most 100 ms, or 400 ms for reads, transactions and jobs. No result exceeds its limit
//!   by more than 2 s.
//! - No write fails, and no broker aborts a transaction. If a wrong clock is the only fault, this holds from the moment
//!   of its jump, not only after 30 s.
//! - No partition changes its leader twice, unless its majority needs the faulty broker.
//! - In the end, at most one of the brokers that reach a majority is drained.
//!
//! A cluster that is slow everywhere is judged for 30 s, and its limits grow with the flush time or round trip. After
//! the judged time the fault ends, and the final checks of every run follow. These also notice records and tombstones
//! that a wrong clock has deleted. Some runs go on until the drained broker leads again.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;

use millrace_types::Now;

use crate::queue::Micros;

/// The wait that nine in ten results may have, which is several times that of a cluster with a dead broker.
const USUAL: Micros = 100_000;
/// The other results may wait so much longer, which covers one change of leader.
const RARE: Micros = 2_000_000;

/// A result for which clients wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// The acknowledgement of a record.
    Write,
    /// A record, from its send to its consumer.
    Read,
    /// An offset commit.
    Commit,
    /// The end of a transaction.
    Transaction,
    /// The acknowledgement of a job.
    Job,
    /// A call for a key or a lock.
    Key,
}

impl Work {
    /// The limit for nine in ten waits, if every flush or round trip takes `slowness`.
    const fn limit(self, slowness: Micros) -> Micros {
        match self {
            Self::Write | Self::Commit | Self::Key => USUAL + 12 * slowness,
            // These take several writes, or wait for a client's backoff or for its previous fetch.
            Self::Read | Self::Transaction | Self::Job => 4 * USUAL + 30 * slowness,
        }
    }
}

/// The results that clients have got in the judged time.
#[derive(Debug, Default)]
pub struct Service {
    /// The judged time. It is empty in other kinds of runs.
    pub window: Range<Micros>,
    /// The time in which no record may be refused, and no transaction aborted against its writer's will.
    pub flawless: Range<Micros>,
    /// The time and the wait of each result, by client or partition.
    results: BTreeMap<(Work, String), Vec<(Micros, Micros)>>,
    failure: Option<String>,
}

impl Service {
    /// Records a result for which `who` has waited since the time `asked`.
    pub fn served(&mut self, work: Work, who: impl Display, asked: Micros, now: Now) {
        let now = now.instant.as_micros();
        if self.window.contains(&now) {
            let wait = now.saturating_sub(asked.max(self.window.start));
            self.results.entry((work, who.to_string())).or_default().push((now, wait));
        }
    }

    /// Records an error that has reached an application.
    pub fn failed(&mut self, what: impl Display, now: Now) {
        let now = now.instant.as_micros();
        if self.flawless.contains(&now) && self.failure.is_none() {
            self.failure = Some(format!("at {now}, {what}"));
        }
    }

    /// Describes all bad service. `expected` has the number of clients or partitions for each kind of work.
    #[must_use]
    pub fn complaints(&self, expected: &[(Work, u64)], slowness: Micros) -> Vec<String> {
        let mut found: Vec<String> = self.failure.iter().cloned().collect();
        for (work, count) in expected {
            let served: Vec<_> = self.results.keys().filter(|key| key.0 == *work).map(|key| &key.1).collect();
            if (served.len() as u64) < *count {
                found.push(format!("{work:?}: of {count}, only {served:?} have results"));
            }
        }
        let middle = self.window.start.midpoint(self.window.end);
        for ((work, who), results) in &self.results {
            let mut waits: Vec<Micros> = results.iter().map(|(_, wait)| *wait).collect();
            waits.sort_unstable();
            let early = results.iter().filter(|(at, _)| *at < middle).count();
            let last = waits.len() - 1;
            let late = waits.len() - early;
            let limit = work.limit(slowness);
            let most = waits[last * 9 / 10];
            let longest = waits[last];
            if early == 0 || late == 0 || most > limit || longest > limit + RARE {
                let [median, most, longest, limit] = [waits[last / 2], most, longest, limit].map(|time| time / 1_000);
                found.push(format!(
                    "{work:?} of {who}: {early} and {late} results in the two halves, median {median} ms, \
                     p90 {most} ms (limit {limit}), longest {longest} ms"
                ));
            }
        }
        found
    }
}
