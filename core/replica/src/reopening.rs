//! Decides when a replica or witness that has failed opens again (rule R28).
//!
//! ```text
//! Online --passing failure--> Paused --no work left--> Queued --its turn--> Working --> Online
//!    |                          ^                                             |
//!    |                          +-------------- passing failure --------------+
//!    +--lasting failure, from any state--> Final
//! ```
//!
//! A replica reopens in these steps:
//!
//! 1. The replica resigns, and waits 100 ms. The pause doubles with each failure in a row, up to 10 s.
//! 2. It waits for its flushes, WAL writes and jobs, and then for its turn: a broker recovers one such log at a time.
//! 3. It reads its hard state from the write-ahead log, and recovers the log as a start does. Records above the failed
//!    log's flushed offset are verified, written again and flushed before they count.
//! 4. The consensus begins anew with that state. The view through which other threads read the log stays, so readers,
//!    coordinators see only a change of leader.
//!
//! Reopening does not wait for readers, since a slow client could hold mapped bytes for ever. Instead, the files of a
//! reopened log keep their length, as after a truncation. Reading mapped bytes beyond the end of a shortened file would
//! crash the broker.
//!
//! A witness that has failed because the write-ahead log had no space reopens in the same way. A log that cannot be
//! opened at a start or at its creation is tried again with the same pauses. The broker retries four such logs at a
//! time.

use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_storage::{Failure, Scrubber, Ticket};
use millrace_tier::Backoff;
use millrace_types::{Instant, TopicPartition};

use crate::event::ReplicaEffect;

/// The time between two looks at unfinished work. A queued log waits for this long for each log that is ahead of it.
const POLL: Duration = Duration::from_millis(5);
/// The longest time between two looks.
const MAX_POLL: Duration = Duration::from_secs(2);
/// A failure within this time after a reopening continues the backoff.
const PROBATION: Duration = Duration::from_secs(60);

/// The reopenings of one replica or witness. Only one that has failed pays for it.
#[derive(Debug, Default)]
pub(crate) struct Reopening(Option<Box<Attempts>>);

#[derive(Debug)]
struct Attempts {
    step: Step,
    backoff: Backoff,
    /// The text of the cause that the host knows.
    reported: String,
}

#[derive(Debug)]
enum Step {
    /// It was opened again at this time.
    Online(Instant),
    /// The next attempt is due at this time.
    Paused(Instant),
    /// It waits for its turn among the broker's logs, and looks again at this time.
    Queued(Ticket, Instant),
    /// The hard state is being read, or the log recovered.
    Working { _turn: Option<Ticket> },
    /// It stays offline until the process restarts.
    Final,
}

impl Reopening {
    fn step(&self) -> Option<&Step> {
        self.0.as_ref().map(|attempts| &attempts.step)
    }

    /// Whether the log is to be opened again. It gets no new jobs then.
    pub(crate) fn is_planned(&self) -> bool {
        matches!(self.step(), Some(Step::Paused(_) | Step::Queued(..) | Step::Working { .. }))
    }

    /// Whether an attempt is under way, so that its results are wanted.
    pub(crate) fn is_working(&self) -> bool {
        matches!(self.step(), Some(Step::Working { .. }))
    }

    /// Whether `failure` changes the plan: it is the first one, or it is lasting after a passing one.
    pub(crate) fn is_news(&self, failure: &Failure) -> bool {
        matches!(self.step(), None | Some(Step::Online(_))) || (self.is_planned() && !failure.is_passing())
    }

    /// Notes a failure, also that of an attempt, and tells the host of a new cause.
    pub(crate) fn fail(
        &mut self,
        now: Instant,
        partition: TopicPartition,
        failure: Failure,
        out: &mut Vec<ReplicaEffect>,
    ) {
        let new = || Box::new(Attempts { step: Step::Final, backoff: Backoff::default(), reported: String::new() });
        let attempts = self.0.get_or_insert_with(new);
        if matches!(attempts.step, Step::Online(since) if since.after(PROBATION) <= now) {
            attempts.backoff = Backoff::default();
        }
        let cause = failure.to_string();
        let is_passing = failure.is_passing();
        attempts.step = if is_passing { Step::Paused(now.after(attempts.backoff.pause())) } else { Step::Final };
        if attempts.reported == cause {
            return;
        }
        if is_passing {
            tracing::error!(%partition, cause, "the replica is offline, and opens again by itself");
        } else {
            tracing::error!(%partition, cause, "the replica is offline until the process restarts");
        }
        attempts.reported = cause;
        out.push(ReplicaEffect::Offline(Box::new(failure)));
    }

    /// Gives up all further attempts, because of a stop or a violated invariant.
    pub(crate) fn cancel(&mut self) {
        if let Some(attempts) = &mut self.0 {
            attempts.step = Step::Final;
        }
    }

    /// Begins an attempt if one is due. `is_idle` tells whether all work of the failed replica has ended. A log takes
    /// its turn in `queue`; a witness has none.
    pub(crate) fn begin_if_due(
        &mut self,
        now: Instant,
        is_idle: bool,
        queue: Option<&Scrubber>,
        out: &mut Vec<ReplicaEffect>,
    ) {
        if self.deadline() > now {
            return;
        }
        let Some(attempts) = &mut self.0 else { return };
        if !is_idle {
            attempts.step = Step::Paused(now.after(10 * POLL));
            return;
        }
        let turn = match std::mem::replace(&mut attempts.step, Step::Final) {
            Step::Queued(ticket, _) => Some(ticket),
            _ => queue.map(Scrubber::enqueue_reopening),
        };
        let ahead = turn.as_ref().map_or(0, |ticket| u32::try_from(ticket.ahead()).unwrap_or(u32::MAX));
        attempts.step = match turn {
            Some(ticket) if ahead > 0 => Step::Queued(ticket, now.after(POLL.saturating_mul(ahead).min(MAX_POLL))),
            turn => {
                out.push(ReplicaEffect::ReadHardState);
                Step::Working { _turn: turn }
            }
        };
    }

    /// Notes that the attempt has succeeded.
    pub(crate) fn succeed(
        &mut self,
        now: Instant,
        partition: TopicPartition,
        suffix_lost: bool,
        out: &mut Vec<ReplicaEffect>,
    ) {
        let Some(attempts) = &mut self.0 else { return };
        let cause = std::mem::take(&mut attempts.reported);
        tracing::info!(%partition, cause, "the replica has opened again");
        attempts.step = Step::Online(now);
        out.push(ReplicaEffect::Reopened { suffix_lost });
    }

    /// The time at which [`Reopening::begin_if_due`] has something to do.
    pub(crate) fn deadline(&self) -> Instant {
        match self.step() {
            Some(Step::Paused(at) | Step::Queued(_, at)) => *at,
            None | Some(Step::Online(_) | Step::Working { .. } | Step::Final) => Instant::NEVER,
        }
    }
}

/// Counts a replica's jobs and calls to the store that have not ended.
///
/// A job of the failed log could change files under the recovery, and its result would reach the wrong log.
#[derive(Debug, Default)]
pub(crate) struct OpenJobs {
    /// Those whose end is an event.
    awaited: usize,
    /// Each detached job holds a clone.
    detached: Arc<()>,
}

impl OpenJobs {
    /// Counts the work that `effects` ask for.
    pub(crate) fn begin(&mut self, effects: &mut [ReplicaEffect]) {
        for effect in effects {
            match effect {
                ReplicaEffect::Job(_) | ReplicaEffect::Store { .. } => self.awaited += 1,
                ReplicaEffect::DetachedJob(job) => job.hold(&self.detached),
                _ => {}
            }
        }
    }

    /// Notes the event of a job or call.
    pub(crate) const fn end(&mut self) {
        self.awaited = self.awaited.saturating_sub(1);
    }

    #[mutation(ReopenDuringJobs => true)]
    pub(crate) fn have_ended(&self) -> bool {
        self.awaited == 0 && Arc::strong_count(&self.detached) == 1
    }
}
