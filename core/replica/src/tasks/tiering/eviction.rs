//! Raises the local start, so that uploaded segments leave the disk (rule B6).

use std::time::Duration;

use millrace_storage::wal::TierState;
use millrace_storage::{LogError, SnapshotJob};
use millrace_types::{Instant, Now, Offset, TierSettings};

use crate::event::ReplicaEffect;
use crate::state::State;

/// The offset whose producer snapshot is durable, so that it can become the local start.
pub(super) type Secured = Result<Offset, LogError>;

/// The states through which the local start rises.
#[derive(Debug, Clone, Copy)]
pub(super) enum Eviction {
    /// Local retention was checked at this time, with this end of the segments that could go.
    Checked(Instant, Offset),
    /// A job secures the producer snapshot at the next local start. A truncation makes its result invalid.
    Securing {
        is_valid: bool,
    },
    Secured(Offset),
}

/// The next step of an eviction.
#[derive(Debug)]
pub(super) enum Step {
    WaitUntil(Instant),
    /// Another step at once.
    Continue,
    /// This job, whose result goes to [`Eviction::secured`].
    Secure(SnapshotJob),
}

impl Eviction {
    pub(super) const UNCHECKED: Self = Self::Checked(Instant::ZERO, -1);

    /// Checks local retention when more segments could go, and otherwise once per `interval`.
    pub(super) fn advance(
        &mut self,
        now: Now,
        settings: &TierSettings,
        interval: Duration,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Step {
        let log = state.log.stored();
        let known = state.log.tier_state();
        if settings.keeps_all_local || known.tiered.folder != settings.folder || known != log.tier_state() {
            return Step::WaitUntil(Instant::NEVER);
        }
        match *self {
            Self::Securing { .. } => Step::WaitUntil(Instant::NEVER),
            Self::Secured(local_start) => {
                *self = Self::UNCHECKED;
                // The tiered offset or the settings may have changed while the job ran.
                if local_start <= log.evictable(settings, now.wall) {
                    state.log.write_tier_state(TierState { local_start, ..known }, out);
                }
                Step::Continue
            }
            Self::Checked(at, upto) if upto == evictable_end(state) && now.instant < at.after(interval) => {
                Step::WaitUntil(at.after(interval))
            }
            Self::Checked(..) => {
                let start = log.evictable(settings, now.wall);
                if start > log.local_start() {
                    *self = Self::Securing { is_valid: true };
                    return Step::Secure(log.snapshot_at(start));
                }
                *self = Self::Checked(now.instant, evictable_end(state));
                Step::WaitUntil(now.instant.after(interval))
            }
        }
    }

    pub(super) fn secured(&mut self, now: Now, result: Secured, state: &State) {
        *self = match (*self, result) {
            (Self::Securing { is_valid: true }, Ok(start)) => Self::Secured(start),
            (Self::Securing { is_valid: true }, Err(error)) => {
                tracing::warn!(partition = %state.partition(), %error, "uploaded segments stay on the disk: their producers cannot be saved");
                Self::Checked(now.instant, evictable_end(state))
            }
            _ => Self::UNCHECKED,
        };
    }

    /// Begins anew, because the log is being truncated.
    pub(super) const fn interrupt(&mut self) {
        *self =
            if matches!(self, Self::Securing { .. }) { Self::Securing { is_valid: false } } else { Self::UNCHECKED };
    }
}

/// The offset below which segments can leave the disk. Local retention is checked whenever it changes.
fn evictable_end(state: &State) -> Offset {
    let log = state.log.stored();
    log.tiered().offset.min(log.sealed_end()).min(log.flushed_offset()).min(state.high_watermark())
}
