//! A replica's part in tiered storage: the leader hosts the uploader, and every replica keeps its tiered offset and
//! deletes the local segments below it (rules B3, B6, B9, B15).

mod anchor;
mod eviction;

use std::ops::{ControlFlow, Range};
use std::time::Duration;

use millrace_raft::{Event, Raft, Tiers};
use millrace_storage::wal::TierState;
use millrace_tier::{
    EpochMark, Lane, Manifest, Outcome, Packed, RepairAnswer, RepairContext, RepairReader, Ticket, TierStatus,
    TieringProblem, UploadContext, UploadEffect, Uploader,
};
use millrace_types::{Instant, LeaderEpoch, Now, Offset, TierSettings, Tiered, restore_epoch};

use self::anchor::anchor;
use self::eviction::{Eviction, Secured, Step};
use crate::call::{PartitionAnswer, PartitionOp, ReplyTo};
use crate::event::{ReplicaEffect, ReplicaEvent, StoreTicket};
use crate::job::DiskJob;
use crate::requests::{Next, answer};
use crate::state::State;
use crate::task::{Context, Notice, RemoteCopy, Task, Turn, Verdict};

/// The pause before a replica looks again at a store that is not verified, or at corruption that the store can mend.
const POLL: Duration = Duration::from_secs(1);

/// The task of a topic that has or had a folder in the store.
#[derive(Debug)]
pub(super) struct Tiering {
    uploader: Option<Box<Uploader>>,
    repair: Option<Box<RepairReader>>,
    /// The base offset of the active segment, and since when that has had records.
    filling: Option<(Offset, Instant)>,
    eviction: Eviction,
    /// The log start offset that was written because the folder is gone.
    given_up: Offset,
    /// The last [`UploadEffect::Expired`], until the replica takes it.
    expired: Option<Offset>,
    /// The offsets from which the published status was computed.
    shown: Option<[Offset; 3]>,
    /// Whether this replica has tried to pass a claim. It does so once, or two copies could depose each other for ever.
    has_passed_claim: bool,
    deadline: Instant,
}

/// The result of one of this task's disk jobs.
#[derive(Debug)]
enum JobDone {
    /// Segments were read for their upload.
    Packed(Ticket, Packed),
    Secured(Secured),
}

impl Task for Tiering {
    fn poll(&mut self, turn: Turn, cx: &mut Context<'_>) -> Next {
        match turn {
            Turn::Elect => self.pass_forgotten_claim(cx.state),
            Turn::Upkeep => self.keep_up(cx),
            Turn::Follow | Turn::Answer => Next::Nothing,
        }
    }

    fn deadline(&self, _state: &State) -> Instant {
        self.deadline
    }

    fn complete(&mut self, event: ReplicaEvent, cx: &mut Context<'_>) -> ControlFlow<Next, ReplicaEvent> {
        if let ReplicaEvent::Stored(ticket, outcome) = event {
            self.store_answered(ticket, outcome);
            return ControlFlow::Break(Next::Nothing);
        }
        event.into_task_output().map_break(|done| self.job_done(done, cx))
    }

    fn notice(&mut self, notice: Notice, state: &mut State, _out: &mut Vec<ReplicaEffect>) {
        if notice == Notice::Reopened {
            state.view.set_tier_status(None);
        }
    }

    fn call(&mut self, from: ReplyTo, op: PartitionOp, cx: &mut Context<'_>) -> Verdict {
        match op {
            PartitionOp::Anchor(want) if cx.state.leads() => {
                let outcome = anchor(want, self.uploader.as_deref_mut(), cx.state);
                answer(cx.out, from, PartitionAnswer::Point(Box::new(outcome)));
                Verdict::Taken(Next::Nothing)
            }
            op => Verdict::Passed(op),
        }
    }

    /// The local segments must be the whole log, and a store that was never reached must not cost records.
    fn allows_retention(&self, state: &State) -> bool {
        let log = state.log.stored();
        let is_confirmed = self.uploader.as_ref().is_some_and(|uploader| uploader.confirmed().is_some());
        let needs_store = log.config().tier.as_ref().is_some_and(|tier| tier.copies && !tier.keeps_all_local);
        log.local_start() == log.log_start() && (is_confirmed || !needs_store)
    }

    fn revise_expired(&mut self, expired: Option<Offset>, _cx: &mut Context<'_>) -> Option<Offset> {
        expired.max(self.expired.take())
    }

    fn remote_copy(&mut self) -> Option<&mut dyn RemoteCopy> {
        Some(self)
    }
}

impl RemoteCopy for Tiering {
    fn read_for_repair(
        &mut self,
        now: Instant,
        offsets: Range<Offset>,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> RepairAnswer {
        let epochs = epoch_marks(&state.raft);
        let recovered = restore_epoch(state.raft.newest_generation());
        let log = state.log.stored();
        let is_verified = state.store.is_verified();
        let context = RepairContext { now, log, epochs: &epochs, recovered, is_verified };
        let (answer, call) = self.repair.get_or_insert_default().read(offsets, &context);
        out.extend(call.map(|request| ReplicaEffect::Store { ticket: StoreTicket::Repair, lane: Lane::Read, request }));
        answer
    }
}

impl Tiering {
    pub(super) const fn new() -> Self {
        Self {
            uploader: None,
            repair: None,
            filling: None,
            eviction: Eviction::UNCHECKED,
            given_up: 0,
            expired: None,
            shown: None,
            has_passed_claim: false,
            deadline: Instant::NEVER,
        }
    }

    /// The uploader, for a result that has arrived.
    fn uploader(&mut self) -> Option<&mut Uploader> {
        self.shown = None;
        self.uploader.as_deref_mut()
    }

    /// Tells the consensus the epoch of a claim that the restored cluster has forgotten (rule B29).
    fn pass_forgotten_claim(&mut self, state: &State) -> Next {
        let Some(epoch) = self.forgotten_claim(state) else { return Next::Nothing };
        self.has_passed_claim = true;
        Next::tell(Event::EpochUsed(epoch))
    }

    fn forgotten_claim(&self, state: &State) -> Option<LeaderEpoch> {
        let uploader = self.uploader.as_ref()?;
        if self.has_passed_claim || !state.store.may_pass_claims() || uploader.confirmed().is_some() {
            return None;
        }
        if let Some(TieringProblem::Fenced(epoch)) = uploader.problem() { Some(epoch) } else { None }
    }

    fn store_answered(&mut self, ticket: StoreTicket, outcome: Outcome) {
        if let StoreTicket::Upload(ticket) = ticket {
            if let Some(uploader) = self.uploader() {
                uploader.answered(ticket, outcome);
            }
        } else if let Some(reader) = &mut self.repair {
            reader.answered(outcome);
        }
    }

    fn job_done(&mut self, done: JobDone, cx: &Context<'_>) -> Next {
        match done {
            JobDone::Packed(ticket, packed) => {
                let next = packed.corrupt_at().map_or(Next::Nothing, Next::Suspect);
                if let Some(uploader) = self.uploader() {
                    uploader.packed(ticket, packed);
                }
                next
            }
            JobDone::Secured(result) => {
                self.eviction.secured(cx.now, result, cx.state);
                Next::Nothing
            }
        }
    }

    /// Uploads segments, deletes uploaded ones, and tells the consensus which records are where.
    fn keep_up(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.state.log.is_truncating() {
            // A truncation makes these plans wrong.
            self.eviction.interrupt();
            self.given_up = 0;
        } else if cx.state.is_at_work() && cx.state.log.is_intact() {
            self.advance(cx.now, cx.state, cx.is_corrupt, cx.out);
        }
        let tiers = self.tiers(cx.state);
        if tiers == *cx.state.raft.tiers() { Next::Nothing } else { Next::tell(Event::Tiers(tiers)) }
    }

    /// Does all that is due. The log is writable and not being truncated.
    fn advance(&mut self, now: Now, state: &mut State, is_corrupt: bool, out: &mut Vec<ReplicaEffect>) {
        let log = state.log.stored();
        let known = state.log.tier_state();
        self.repair.take_if(|reader| !is_corrupt && !reader.is_calling());
        let has_remote = known.local_start > log.log_start();
        if known.tiered.folder == TierState::UNKNOWN_FOLDER {
            // The directory counts as restored, so its replicas run only on current metadata (rule W10). Folder 0 is gone.
            let folder = log.config().tier.as_ref().map_or(0, |tier| tier.folder);
            return state.log.write_tier_state(TierState { tiered: Tiered { folder, ..known.tiered }, ..known }, out);
        }
        let settings = log.config().tier.clone().filter(|tier| !has_remote || tier.folder == known.tiered.folder);
        self.deadline = Instant::NEVER;
        let is_over = |(folder, epoch)| folder <= log.config().gone_folder || epoch != state.raft.epoch();
        self.uploader.take_if(|uploader| is_over(uploader.term()));
        let Some(settings) = settings else {
            // Metadata that only lacks the folder may be stale, so it must say that the folder is gone.
            if has_remote && known.tiered.folder <= log.config().gone_folder && self.given_up < known.local_start {
                self.given_up = known.local_start;
                state.log.write_log_start(known.local_start, out);
            }
            return state.view.set_tier_status(None);
        };
        self.seal_if_due(now, &settings, state, out);
        if state.store.is_verified() {
            self.upload(now, &settings, state, out);
            self.note_tiered(&settings, state, out);
            let check_interval = state.log.check_interval().min(if is_corrupt { POLL } else { Duration::MAX });
            match self.eviction.advance(now, &settings, check_interval, state, out) {
                Step::WaitUntil(at) => self.deadline = self.deadline.min(at),
                Step::Continue => self.deadline = now.instant,
                Step::Secure(job) => {
                    let job = DiskJob::of_task("secure producers", move || JobDone::Secured(job.secure()));
                    out.push(ReplicaEffect::Job(job.in_background()));
                }
            }
        } else {
            self.deadline = self.deadline.min(now.instant.after(POLL));
        }
        if self.forgotten_claim(state).is_some() {
            self.deadline = now.instant;
        }
        self.publish(now, &settings, state);
    }

    /// The report for the consensus.
    fn tiers(&self, state: &State) -> Tiers {
        let log = state.log.stored();
        let TierState { tiered, local_start } = state.log.tier_state();
        let settings = log.config().tier.as_ref().filter(|tier| tier.folder == tiered.folder);
        let may_skip =
            state.is_elected() && state.store.is_verified() && settings.is_some_and(|tier| !tier.keeps_all_local);
        let tail = if may_skip { log.segment_start(tiered.offset).max(local_start) } else { local_start };
        let uploader = self.uploader.as_ref().filter(|uploader| uploader.term() == (tiered.folder, state.raft.epoch()));
        Tiers { folder: tiered.folder, local_start, tail, confirmed: uploader.and_then(|uploader| uploader.tiered()) }
    }

    fn seal_if_due(&mut self, now: Now, settings: &TierSettings, state: &mut State, out: &mut Vec<ReplicaEffect>) {
        let log = state.log.stored();
        let base = state.log.stored().sealed_end();
        let filling = self.filling.filter(|(filled, _)| *filled == base).unwrap_or((base, now.instant));
        self.filling = (settings.copies && log.log_end() > base.max(log.local_start())).then_some(filling);
        let usual = settings.segment_ms.unsigned_abs().max(log.least_segment_ms());
        let age = if log.rolls_for_upload(settings, now.wall) { 0 } else { usual };
        match self.filling.map(|(_, since)| since.after(Duration::from_millis(age))) {
            Some(due) if due <= now.instant => state.log.seal(now, out),
            due => self.deadline = due.unwrap_or(Instant::NEVER),
        }
    }

    fn upload(&mut self, now: Now, settings: &TierSettings, state: &mut State, out: &mut Vec<ReplicaEffect>) {
        let raft = &state.raft;
        let log = state.log.stored();
        let has_work = state.leads() && raft.latest().is_some() && log.log_end() > 0;
        if !has_work {
            return;
        }
        let Some(deleted) = raft.deleted_everywhere() else { return };
        let new = || Box::new(Uploader::new(settings, log.partition().partition, raft.epoch()));
        let is_compacting = state.log.is_compacting();
        let check_interval = state.log.check_interval();
        let epochs = &|| epoch_marks(raft);
        let recovered = restore_epoch(raft.newest_generation());
        let context = UploadContext {
            now,
            log,
            settings,
            epochs,
            deleted,
            recovered,
            is_compacting,
            check_interval,
            store: &state.store,
        };
        let mut effects = Vec::new();
        self.deadline = self.deadline.min(self.uploader.get_or_insert_with(new).advance(&context, &mut effects));
        for effect in effects {
            match effect {
                UploadEffect::Call(ticket, lane, request) => {
                    out.push(ReplicaEffect::Store { ticket: StoreTicket::Upload(ticket), lane, request })
                }
                UploadEffect::Pack(ticket, pack) => {
                    let job = DiskJob::of_task("pack objects", move || JobDone::Packed(ticket, pack.run()));
                    out.push(ReplicaEffect::Job(job.in_background()));
                }
                UploadEffect::Expired(end) => self.expired = Some(end),
                UploadEffect::RaiseStart(start) => state.log.write_log_start(start, out),
            }
        }
    }

    /// Writes the tiered offset that this leader has confirmed, or that this follower has learned.
    fn note_tiered(&self, settings: &TierSettings, state: &mut State, out: &mut Vec<ReplicaEffect>) {
        let own = self.uploader.as_ref().and_then(|uploader| uploader.tiered());
        let tiered = own.map(|offset| Tiered { folder: settings.folder, offset }).or_else(|| learned(state));
        let known = state.log.tier_state();
        if let Some(tiered) = tiered.filter(|tiered| tiered.folder == settings.folder && *tiered != known.tiered) {
            state.log.write_tier_state(TierState { tiered, ..known }, out);
        }
    }

    fn publish(&mut self, now: Now, settings: &TierSettings, state: &State) {
        if !state.leads() {
            return state.view.set_tier_status(None);
        }
        let log = state.log.stored();
        let tiered = state.log.tier_state().tiered;
        let uploader = self.uploader.as_deref();
        let from = if settings.copies { tiered.offset_in(settings.folder) } else { Offset::MAX };
        let doubt = state.store.doubt();
        if doubt.is_some() {
            // No event tells an idle leader that a hold has ended.
            self.deadline = self.deadline.min(now.instant.after(POLL));
        }
        let problem = doubt.map(TieringProblem::Store).or_else(|| uploader?.problem());
        let offsets = [from, log.log_start(), log.sealed_end()];
        let is_shown = self.shown.replace(offsets) == Some(offsets);
        if is_shown && state.view.tier_status().is_some_and(|status| status.problem == problem) {
            return;
        }
        let manifest = uploader.and_then(Uploader::confirmed);
        let waiting = log.sealed_from(from);
        let ago = |time| u64::try_from(now.wall.saturating_sub(time)).unwrap_or(0).saturating_mul(1_000);
        state.view.set_tier_status(Some(TierStatus {
            remote_bytes: if log.log_end() == 0 { Some(0) } else { manifest.map(Manifest::bytes) },
            objects: manifest.map_or(0, Manifest::objects),
            unexplained: uploader.map_or(0, Uploader::unexplained),
            has_lost_log: uploader.and_then(Uploader::has_lost_log),
            waiting_bytes: waiting.map_or(0, |(bytes, _)| bytes),
            waiting_since: waiting.map(|(_, at)| Instant::from_micros(now.instant.as_micros().saturating_sub(ago(at)))),
            problem,
        }));
    }
}

fn epoch_marks(raft: &Raft) -> Vec<EpochMark> {
    raft.epochs().map(|one| EpochMark { epoch: one.epoch, start: one.start, nonce: one.nonce }).collect()
}

/// The tiered offset of a follower. While it is behind, the offset rises once for each segment and not for each fetch.
fn learned(state: &State) -> Option<Tiered> {
    let learned = state.raft.learned_tiered()?;
    let held = state.raft.high_watermark();
    let offset = if learned.offset <= held { learned.offset } else { state.log.stored().segment_start(held) };
    Some(Tiered { offset, ..learned })
}
