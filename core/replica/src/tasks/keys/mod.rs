//! The keys of a topic with conditional appends (rules C1 to C10).
//!
//! | file | holds |
//! | --- | --- |
//! | `index.rs`, `leases.rs` | the last record of each key, and the times at which keys expire |
//! | `follow.rs`, `load.rs`, `range.rs` | keeping the index equal to the log, and reading the log for it |
//! | `calls.rs`, `check.rs` | reads by key, and whether a batch's conditions hold |
//! | `contenders.rs` | batches that wait for the deletion of a key |
//! | `tombstones.rs`, `removals.rs` | the leader's own records, which end leases and announce removed keys |
//! | `lost_offsets.rs` | the offsets that a new leader skips |

mod calls;
mod check;
mod contenders;
mod follow;
mod index;
mod leases;
mod load;
mod lost_offsets;
mod range;
mod removals;
mod tombstones;

use std::ops::{ControlFlow, Range};

use millrace_mutation::mutation;
use millrace_protocol::conditional::KeyedBatch;
use millrace_storage::{AppendError, ConditionalConfig};
use millrace_types::{Instant, Now, Offset, is_restore_epoch};

use self::contenders::Contenders;
use self::follow::{Keys, Source};
use self::load::Loaded;
use self::removals::Removals;
use crate::call::{PartitionOp, ReplyTo};
use crate::event::{ReplicaEffect, ReplicaEvent};
use crate::job::DiskJob;
use crate::lifecycle::Phase;
use crate::log::Entry;
use crate::requests::{EarlyCalls, HeldAnswers, Next, NotAdmitted, refuse};
use crate::state::State;
use crate::task::{Context, Notice, Task, Turn, Verdict};

/// The task of a topic that has or had conditional appends.
#[derive(Debug)]
pub(super) struct KeyStore {
    keys: Keys,
    /// Reads and refusals that are not safe to send yet.
    held: HeldAnswers,
    contenders: Contenders,
    removals: Removals,
    /// The records of the batch that the replica is appending.
    appending: Option<KeyedBatch>,
    /// After a failed append, the leader writes no record of its own before this time.
    append_from: Instant,
}

impl Task for KeyStore {
    fn poll(&mut self, turn: Turn, cx: &mut Context<'_>) -> Next {
        if turn == Turn::Follow && is_enabled(cx.state) {
            // A store can have a filler anywhere (rule C10).
            cx.state.log.stored().set_copied_end(Offset::MAX);
        }
        if cx.state.awaits_repair() || cx.is_reopening {
            return Next::Nothing;
        }
        match turn {
            Turn::Follow => {
                self.follow_log(cx);
                self.skip_lost_offsets(cx.now, cx.state)
            }
            Turn::Answer => {
                self.answer(cx);
                Next::Nothing
            }
            Turn::Elect | Turn::Upkeep => Next::Nothing,
        }
    }

    fn deadline(&self, state: &State) -> Instant {
        let tombstone = self.next_tombstone_at(state).unwrap_or(Instant::NEVER);
        tombstone.min(self.keys.deadline()).min(self.held.deadline()).min(self.contenders.deadline())
    }

    fn complete(&mut self, event: ReplicaEvent, cx: &mut Context<'_>) -> ControlFlow<Next, ReplicaEvent> {
        event.into_task_output().map_break(|loaded: Loaded| {
            self.keys.loaded(&loaded, cx.now.instant);
            Next::Nothing
        })
    }

    fn notice(&mut self, notice: Notice, _state: &mut State, out: &mut Vec<ReplicaEffect>) {
        match notice {
            Notice::Cancelled(from) => self.contenders.cancel(from),
            Notice::Deposed(error) => {
                for from in self.held.take().chain(self.contenders.take()) {
                    refuse(out, from, error);
                }
            }
            Notice::Configured | Notice::Reopened => {}
        }
    }

    /// The memory of the index, and of the pages that wait.
    fn memory(&self) -> u64 {
        self.keys.memory() + self.held.bytes()
    }

    fn admit(&self, op: &PartitionOp, state: &State) -> Result<(), NotAdmitted> {
        if needs_index(op) && self.is_behind(state) { Err(NotAdmitted::AwaitsTask) } else { Ok(()) }
    }

    fn call(&mut self, from: ReplyTo, op: PartitionOp, cx: &mut Context<'_>) -> Verdict {
        match op {
            PartitionOp::ReadKeys { query, .. } => self.read(from, &query, cx).into(),
            op => self.check_produce(from, op, cx),
        }
    }

    fn before_append(&mut self, _from: ReplyTo, entry: &Entry, _state: &State) -> Result<(), AppendError> {
        if let Entry::Batches { batches, .. } = entry {
            self.appending = batches.keyed().cloned();
        }
        Ok(())
    }

    /// Adds the new records to the index. It loads any other entry from the log.
    fn after_append(&mut self, now: Instant, records: Option<&Range<Offset>>) {
        if let Some(batch) = self.appending.take()
            && let Some(offsets) = records
        {
            self.keys.appended(&batch, offsets, now);
        }
    }

    fn delays_all(&self, calls: &EarlyCalls, state: &State) -> bool {
        self.is_behind(state) && state.takes_writes() && !state.lifecycle.is_stopping() && calls.ops().all(needs_index)
    }

    fn keeps_calls(&self) -> bool {
        true
    }

    /// The contender of the same producer must be decided first, to keep that producer's sequence.
    fn take_call_before(&mut self, op: &PartitionOp) -> Option<(ReplyTo, PartitionOp)> {
        let contender = self.contenders.take_predecessor(op)?;
        Some((contender.from, contender.op))
    }

    fn take_due_call(&mut self, now: Instant, state: &State) -> Option<(ReplyTo, PartitionOp)> {
        if state.lifecycle.phase() != Phase::Running {
            return None;
        }
        let contender = self.contenders.take_due(&mut self.keys, state.log.stored().log_end(), now)?;
        Some((contender.from, contender.op))
    }

    fn append_due(&mut self, now: Now, state: &mut State) -> Option<Next> {
        self.append_tombstone(now, state)
    }

    /// The records of held locks stay.
    fn retained_from(&self, now: Instant, state: &State) -> Offset {
        if !is_enabled(state) || !state.takes_writes() {
            return Offset::MAX;
        }
        self.keys.first_held(state.log.stored().log_end(), now).unwrap_or(Offset::MAX)
    }

    /// The keys below `start` get their tombstones first (rule C9). A full disk needs the space first, and takes the
    /// tombstones afterwards.
    #[mutation(RemoveKeysInSilence => start)]
    fn prepare_deletion(&mut self, start: Offset, state: &State) -> Offset {
        if !state.takes_writes() {
            return start;
        }
        if self.is_behind(state) {
            // The locks are not known yet.
            return start.min(state.log.stored().log_start());
        }
        let is_watched = is_enabled(state) && self.keys.is_readable() && !state.log.disk_is_full();
        if is_watched { self.removals.allow(start, state) } else { start }
    }
}

impl KeyStore {
    pub(super) fn new(state: &State) -> Self {
        Self {
            keys: Keys::new(config(state)),
            held: HeldAnswers::default(),
            contenders: Contenders::default(),
            removals: Removals::default(),
            appending: None,
            append_from: Instant::ZERO,
        }
    }

    /// Whether produces and reads must wait for the index.
    fn is_behind(&self, state: &State) -> bool {
        self.keys.is_behind(state.log.stored().log_end())
    }

    /// Lets the keys follow the log and the topic's settings.
    fn follow_log(&mut self, cx: &mut Context<'_>) {
        let state = &*cx.state;
        let log = state.log.stored();
        let compacted = state.log.compacted();
        let stable = state.view.log.last_stable_offset().min(state.view.readable_end());
        let source = Source {
            log,
            config: config(state),
            end: state.raft.log_end().min(log.log_end()),
            removed: (compacted.purged, compacted.removals),
            stable: if state.is_at_work() { stable } else { 0 },
            led: (state.is_elected() && state.takes_writes()).then(|| state.raft.epoch()),
            is_writable: state.takes_writes(),
            restored_at: restored_at(state),
        };
        if let Some(freeing) = self.keys.follow(&source, cx.now.instant) {
            cx.out.push(ReplicaEffect::DetachedJob(freeing));
        }
        if let Some(load) = self.keys.load(&source, cx.now.instant) {
            cx.out.push(ReplicaEffect::Job(DiskJob::of_task("load keys", move || load.run())));
        }
    }

    /// Sends the reads and refusals that have become safe, and publishes the state of the index.
    fn answer(&mut self, cx: &mut Context<'_>) {
        // A write that has waited may have been appended and committed without its keys, which need a load then.
        if self.is_behind(cx.state) && cx.state.leads() {
            self.follow_log(cx);
        }
        self.held.release(cx.state, cx.now.instant, cx.out);
        cx.state.view.set_keys(self.keys.bytes(), self.keys.is_overfull());
        cx.state.view.set_load_refused(self.keys.is_unreadable());
    }
}

/// Whether the topic still has the setting. A connection's thread may see it for longer than the replica.
fn is_enabled(state: &State) -> bool {
    state.log.stored().config().conditional.is_some()
}

fn config(state: &State) -> ConditionalConfig {
    state.log.stored().config().conditional.unwrap_or(ConditionalConfig { max_bytes: 0, keeps_values: false })
}

const fn needs_index(op: &PartitionOp) -> bool {
    matches!(op, PartitionOp::Produce { .. } | PartitionOp::ReadKeys { .. })
}

/// The offset at which the log was last restored from another cluster's folder, or 0.
fn restored_at(state: &State) -> Offset {
    let is_restored = state.log.stored().config().tier.as_ref().is_some_and(|tier| tier.is_restored);
    if !is_restored {
        return 0;
    }
    state.raft.epochs().rev().find(|mark| is_restore_epoch(mark.epoch)).map_or(0, |mark| mark.start)
}
