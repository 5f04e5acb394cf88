//! The work of an adopted topic's replica after each event (rules E3, E11).

use std::time::Duration;

use millrace_metadata::config::Origin;
use millrace_raft::{Event, Refusal};
use millrace_types::{Now, Offset};

use super::Replica;
use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::requests::Next;
use crate::state::State;
use crate::tasks::adoption::Stage;

/// The time after which a leader tries again to append the markers at the cut.
const RETRY: Duration = Duration::from_millis(250);

impl Replica {
    /// Tombstones and markers from this offset on must stay. A return needs those above the cut, or the keys that were
    /// deleted here would live on at the source (rule E15). It also needs those of carried transactions.
    pub(super) fn removal_limit(&self) -> Offset {
        let cut = self.state.raft.configuration().cut.filter(|_| self.replication.has_way_back);
        let has_carried = self.state.log.stored().config().carried.as_ref().is_some_and(|all| !all.is_empty());
        self.state.raft.removal_limit().min(cut.map_or(Offset::MAX, |cut| if has_carried { 0 } else { cut }))
    }

    pub(super) fn follow_adoption(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let origin = self.replication.origin;
        // A store can have a filler anywhere (rule C10).
        let log = self.state.log.stored();
        let cut = self.state.raft.configuration().cut;
        if log.config().conditional.is_some() || origin != Origin::Own {
            log.set_copied_end(cut.filter(|_| log.config().conditional.is_none()).unwrap_or(Offset::MAX));
        }
        if origin == Origin::Own {
            return;
        }
        let leads = self.state.lifecycle.phase() == Phase::Running && self.state.is_ready_to_lead();
        let State { adoption, raft, log, view, .. } = &mut self.state;
        adoption.follow(origin, leads.then(|| raft.epoch()), raft);
        if let Some(start) = adoption.next_start(log.stored().log_start(), raft) {
            log.write_log_start(start, out);
        }
        view.set_has_cut(raft.configuration().cut.is_some());
        // Only a forced recovery takes a published cut back.
        if view.cut().is_some() && view.cut() != raft.configuration().cut {
            view.set_cut(None);
        }
        match adoption.stage() {
            Stage::Waiting if leads && origin == Origin::Promoted && raft.may_cut() => {
                self.deliver(now, Event::Cut, out)
            }
            Stage::Closing(cut) if log.awaits_order(cut) => {}
            Stage::Closing(cut) if raft.admission() != Err(Refusal::Transferring) => self.close_mirror(now, cut, out),
            _ => {}
        }
    }

    fn close_mirror(&mut self, now: Now, cut: Offset, out: &mut Vec<ReplicaEffect>) {
        let State { adoption, raft, log, view, .. } = &mut self.state;
        let closed = log.close_mirror(cut, raft.epoch(), now);
        if closed.is_ok() && log.stored().log_end() >= cut {
            adoption.closed();
            view.set_cut(Some(cut));
        } else {
            self.wake_at(now.instant.after(RETRY), out);
        }
        let next = Next::after_appends(closed.as_ref().err(), &mut self.state);
        self.follow_up(now, next, out);
    }
}
