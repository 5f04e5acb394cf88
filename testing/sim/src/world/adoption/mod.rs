//! The runs in which the cluster adopts another one. The source is a second [`World`] in the same time, or a script.
//!
//! | file | content |
//! | --- | --- |
//! | `host.rs` | the fetcher and the executor of a broker |
//! | `operator.rs`, `applications.rs`, `sink.rs` | the commands; clients that move |
//! | `script.rs`, `script_front.rs` | the logs and the answers of the scripted source |
//! | `faults.rs` | the faults that aim at the races of rule E11 |
//! | `watch.rs`, `told.rs`, `verdict.rs` | the checks after each step, after each command, and at the end |

mod applications;
mod faults;
mod host;
mod operator;
mod script;
mod script_front;
mod sink;
mod told;
mod verdict;
mod watch;

use std::collections::BTreeMap;
use std::rc::Weak;

use millrace_support::SeededRng;
use millrace_types::{Offset, TopicPartition};

pub(super) use self::script::SCRIPT_HOST;
pub(super) use self::script_front::SCRIPT_HOME;
use super::{MAX_EVENTS, Phase, World};
use crate::invariant::imported::Imports;
use crate::invariant::mirrored::Mirrored;
use crate::ledger::Ledger;
use crate::observed::Part;
use crate::options::{Kinds, Options};
use crate::queue::Micros;
use crate::trace::Trace;

/// The state that only these runs have.
#[derive(Default)]
pub(super) struct Adoption {
    pub(super) source: Source,
    fetchers: BTreeMap<u64, Weak<host::Copier>>,
    mirrors: BTreeMap<Part, Mirrored>,
    imports: Imports,
    /// Each replica as last seen, by process and partition.
    seen: BTreeMap<(u64, TopicPartition), watch::Seen>,
    /// The last offset of each group that the source has acknowledged, with the time of that.
    committed: BTreeMap<(&'static str, Part), (Offset, Micros)>,
    /// The time at which the first check began that has led to an order to promote.
    checked_at: Option<Micros>,
    /// Whether a promotion has reported a fence, and no `return` has begun since.
    is_fenced: bool,
    /// Whether a `return` runs.
    is_returning: bool,
    /// Whether the operator has agreed to the abort of open transactions.
    may_abort: bool,
    /// The machine that learns of the promotion late.
    unaware: Option<usize>,
    /// Whether our brokers have lost the source for good.
    pub(super) is_cut_off: bool,
}

/// The source. The script runs only if there is no cluster.
#[derive(Default)]
pub(super) struct Source {
    pub(super) cluster: Option<Box<World>>,
    script: script::Script,
}

impl Source {
    fn ledger(&self, part: &Part) -> Option<&Ledger> {
        match &self.cluster {
            Some(cluster) => cluster.history.ledgers.get(part),
            None => self.script.logs.get(part).map(|log| &log.ledger),
        }
    }

    fn is_writing(&self) -> bool {
        self.cluster.as_ref().map_or(self.script.is_writing, |cluster| cluster.phase != Phase::Healing)
    }
}

impl World {
    /// Creates the source, the operator and the applications.
    pub(super) fn prepare_adoption(&mut self, kinds: Kinds, print: bool) {
        let Some(own) = self.options.adopts() else { return };
        let seed = self.rng.number();
        if let Some(options) = Options::draw_source(own, &mut self.rng, kinds) {
            let mut source = Self::new(seed, SeededRng::new(seed), options, Trace::new(print).labelled("source "));
            source.prepare();
            self.adoption.source.cluster = Some(Box::new(source));
        } else {
            self.start_script(own);
        }
        self.start_operator(own);
    }

    /// Runs the tasks and the source until the next event of this cluster is the earliest.
    pub(super) fn run_beside(&mut self) {
        let has_tasks = self.options.adopts().is_some()
            || self.options.has_points()
            || self.options.degraded.is_some()
            || self.options.jobs.is_some()
            || self.options.services.is_some();
        while has_tasks && self.history.violation().is_none() && self.events <= MAX_EVENTS {
            self.run_tasks();
            let source = self.adoption.source.cluster.as_ref().map_or(Micros::MAX, |source| source.queue.next_at());
            let at = source.min(self.tasks.next_at());
            if at >= self.queue.next_at() {
                return;
            }
            self.advance_to(at);
            self.events += 1;
            if let Some(source) = self.adoption.source.cluster.as_mut().filter(|_| at == source) {
                source.step();
                if let Some(violation) = source.history.violation() {
                    self.history.violated("source", violation.to_string());
                }
            }
        }
    }

    /// The hash of the source's trace, or 0.
    pub(super) fn source_trace(&self) -> u64 {
        self.adoption.source.cluster.as_ref().map_or(0, |source| source.trace.hash())
    }
}
