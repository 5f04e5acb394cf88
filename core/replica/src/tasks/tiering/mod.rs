//! A replica's part in tiered storage: the leader hosts the uploader, and every replica keeps its tiered offset and
//! deletes the local segments below it (rules B3, B6, B9, B15).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_raft::{Raft, Tiers};
use millrace_storage::wal::TierState;
use millrace_storage::{Log, LogError};
use millrace_tier::point::{ManifestRequest, OPEN_TRANSACTION, PointAnswer, UPLOADING};
use millrace_tier::{
    EpochMark, Lane, Manifest, Outcome, RepairAnswer, RepairContext, RepairReader, StoreHealth, TierStatus,
    TieringProblem, UploadContext, UploadEffect, Uploader,
};
use millrace_types::{Instant, LeaderEpoch, Now, Offset, TierSettings, Tiered, restore_epoch};

use crate::event::{ReplicaEffect, StoreTicket};
use crate::job::DiskJob;
use crate::state::State;

/// The pause before a replica looks again at a store that is not verified, or at corruption that the store can mend.
const POLL: Duration = Duration::from_secs(1);

/// The state of a replica whose topic has or had a folder in the store.
#[derive(Debug)]
pub(crate) struct Tiering {
    store: Arc<StoreHealth>,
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

/// The steps by which the local start rises.
#[derive(Debug, Clone, Copy)]
enum Eviction {
    /// Local retention was checked at this time, with this end of the segments that could go.
    Checked(Instant, Offset),
    /// A job secures the producer snapshot at the next local start. A truncation makes its result invalid.
    Securing {
        is_valid: bool,
    },
    Secured(Offset),
}

const UNCHECKED: Eviction = Eviction::Checked(Instant::ZERO, -1);

impl Tiering {
    pub(crate) const fn new(store: Arc<StoreHealth>) -> Self {
        let deadline = Instant::NEVER;
        Self {
            store,
            uploader: None,
            repair: None,
            filling: None,
            eviction: UNCHECKED,
            given_up: 0,
            expired: None,
            shown: None,
            has_passed_claim: false,
            deadline,
        }
    }

    /// Whether `log` has or had a folder.
    pub(crate) fn concerns(log: &Log) -> bool {
        log.config().tier.is_some() || log.local_start() > log.log_start()
    }

    pub(crate) const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// The uploader, for a result that has arrived.
    pub(crate) fn uploader(&mut self) -> Option<&mut Uploader> {
        self.shown = None;
        self.uploader.as_deref_mut()
    }

    /// Returns the epoch of a claim that the restored cluster has forgotten (rule B29).
    pub(crate) fn take_forgotten_claim(&mut self) -> Option<LeaderEpoch> {
        let epoch = self.forgotten_claim()?;
        self.has_passed_claim = true;
        Some(epoch)
    }

    fn forgotten_claim(&self) -> Option<LeaderEpoch> {
        let may_pass = !self.has_passed_claim && self.store.may_pass_claims();
        let uploader = self.uploader.as_ref().filter(|uploader| may_pass && uploader.confirmed().is_none())?;
        if let Some(TieringProblem::Fenced(epoch)) = uploader.problem() { Some(epoch) } else { None }
    }

    /// Takes the outcome of a call of the store.
    pub(crate) fn answered(&mut self, ticket: StoreTicket, outcome: Outcome) {
        if let StoreTicket::Upload(ticket) = ticket {
            if let Some(uploader) = self.uploader() {
                uploader.answered(ticket, outcome);
            }
        } else if let Some(reader) = &mut self.repair {
            reader.answered(outcome);
        }
    }

    /// Asks the store for the first batches of `offsets`, which are corrupt on the disk (rule B9).
    pub(crate) fn read_for_repair(
        &mut self,
        now: Instant,
        offsets: Range<Offset>,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> RepairAnswer {
        let epochs = epoch_marks(&state.raft);
        let recovered = restore_epoch(state.raft.newest_generation());
        let log = state.log.stored();
        let is_verified = self.store.is_verified();
        let context = RepairContext { now, log, epochs: &epochs, recovered, is_verified };
        let (answer, call) = self.repair.get_or_insert_default().read(offsets, &context);
        out.extend(call.map(|request| ReplicaEffect::Store { ticket: StoreTicket::Repair, lane: Lane::Read, request }));
        answer
    }

    /// Takes the request of a restore point to the uploader (rule B20).
    pub(crate) fn anchor(&mut self, mut want: Box<ManifestRequest>, state: &mut State) -> PointAnswer {
        let log = state.log.stored();
        let extent = &mut want.extent;
        let last = state.view.log.epoch_at(extent.end - 1);
        if log.log_end() < extent.end || last.zip(extent.last_epoch).is_some_and(|(own, measured)| own != measured) {
            return PointAnswer::Overtaken;
        }
        // A deletion that the measured leader had begun may have been lost in an election.
        extent.start = extent.start.min(log.log_start());
        let end = extent.end;
        let copies = log.config().tier.as_ref().is_some_and(|tier| tier.copies);
        let is_open = state.view.log.last_stable_offset() < end;
        let is_unflushed = log.final_end() < end;
        let uploader = self.uploader.as_mut().filter(|uploader| uploader.term().1 == state.raft.epoch());
        if !copies && uploader.as_ref().and_then(|one| one.confirmed()).is_some_and(|manifest| manifest.end() < end) {
            return PointAnswer::Overtaken;
        }
        if is_unflushed && !is_open {
            state.log.want_flush();
        }
        uploader.and_then(|uploader| uploader.anchor(want)).unwrap_or_else(|| {
            let problem = state.view.tier_status().and_then(|status| status.problem.clone());
            // Deletions that fail delay no point.
            let problem = problem.filter(|problem| !matches!(problem, TieringProblem::Sweep(_)));
            let usual = if is_open { OPEN_TRANSACTION } else { UPLOADING };
            PointAnswer::Waiting(problem.map_or_else(|| usual.to_owned(), |problem| problem.to_string()))
        })
    }

    /// Whether retention may judge by the local segments. They must be the whole log, and a store that was never
    /// reached must not cost records.
    pub(crate) fn retains_locally(&self, log: &Log) -> bool {
        let is_confirmed = self.uploader.as_ref().is_some_and(|uploader| uploader.confirmed().is_some());
        let needs_store = log.config().tier.as_ref().is_some_and(|tier| tier.copies && !tier.keeps_all_local);
        log.local_start() == log.log_start() && (is_confirmed || !needs_store)
    }

    /// Takes the end of the expired objects of a topic with queues.
    pub(crate) const fn take_expired(&mut self) -> Option<Offset> {
        self.expired.take()
    }

    /// Forgets the plans that a truncation makes wrong.
    pub(crate) const fn interrupt(&mut self) {
        self.eviction = if matches!(self.eviction, Eviction::Securing { .. }) {
            Eviction::Securing { is_valid: false }
        } else {
            UNCHECKED
        };
        self.given_up = 0;
    }

    pub(crate) fn secured(&mut self, now: Now, result: Result<Offset, LogError>, state: &State) {
        self.eviction = match (self.eviction, result) {
            (Eviction::Securing { is_valid: true }, Ok(start)) => Eviction::Secured(start),
            (Eviction::Securing { is_valid: true }, Err(error)) => {
                tracing::warn!(partition = %state.partition(), %error, "uploaded segments stay on the disk: their producers cannot be saved");
                Eviction::Checked(now.instant, evictable_end(state))
            }
            _ => UNCHECKED,
        };
    }

    /// Does all that is due. The log is writable and not being truncated.
    pub(crate) fn settle(&mut self, now: Now, state: &mut State, is_corrupt: bool, out: &mut Vec<ReplicaEffect>) {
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
        if self.store.is_verified() {
            self.upload(now, &settings, state, out);
            self.note_tiered(&settings, state, out);
            self.evict(now, &settings, state, is_corrupt, out);
        } else {
            self.deadline = self.deadline.min(now.instant.after(POLL));
        }
        if self.forgotten_claim().is_some() {
            self.deadline = now.instant;
        }
        self.publish(now, &settings, state);
    }

    /// The report for the consensus.
    pub(crate) fn tiers(&self, state: &State) -> Tiers {
        let log = state.log.stored();
        let TierState { tiered, local_start } = state.log.tier_state();
        let settings = log.config().tier.as_ref().filter(|tier| tier.folder == tiered.folder);
        let may_skip =
            state.is_elected() && self.store.is_verified() && settings.is_some_and(|tier| !tier.keeps_all_local);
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
        let Some(deleted) = raft.deleted_everywhere().filter(|_| has_work) else { return };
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
            store: &self.store,
        };
        let mut effects = Vec::new();
        self.deadline = self.deadline.min(self.uploader.get_or_insert_with(new).advance(&context, &mut effects));
        for effect in effects {
            match effect {
                UploadEffect::Call(ticket, lane, request) => {
                    out.push(ReplicaEffect::Store { ticket: StoreTicket::Upload(ticket), lane, request })
                }
                UploadEffect::Pack(ticket, pack) => out.push(ReplicaEffect::Job(DiskJob::pack(ticket, pack))),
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

    fn evict(
        &mut self,
        now: Now,
        settings: &TierSettings,
        state: &mut State,
        is_corrupt: bool,
        out: &mut Vec<ReplicaEffect>,
    ) {
        let log = state.log.stored();
        let known = state.log.tier_state();
        if settings.keeps_all_local || known.tiered.folder != settings.folder || known != log.tier_state() {
            return;
        }
        match self.eviction {
            Eviction::Securing { .. } => {}
            Eviction::Secured(local_start) => {
                self.eviction = UNCHECKED;
                // The tiered offset or the settings may have changed while the job ran.
                if local_start <= log.evictable(settings, now.wall) {
                    state.log.write_tier_state(TierState { local_start, ..known }, out);
                }
                self.deadline = now.instant;
            }
            Eviction::Checked(mut at, upto) => {
                let interval = state.log.check_interval().min(if is_corrupt { POLL } else { Duration::MAX });
                if upto != evictable_end(state) || at.after(interval) <= now.instant {
                    let start = log.evictable(settings, now.wall);
                    if start > log.local_start() {
                        self.eviction = Eviction::Securing { is_valid: true };
                        return out.push(ReplicaEffect::Job(DiskJob::secure(log.snapshot_at(start))));
                    }
                    at = now.instant;
                    self.eviction = Eviction::Checked(at, evictable_end(state));
                }
                self.deadline = self.deadline.min(at.after(interval));
            }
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
        let doubt = self.store.doubt();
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

/// The offset below which segments can leave the disk. Local retention is checked whenever it changes.
fn evictable_end(state: &State) -> Offset {
    let log = state.log.stored();
    log.tiered().offset.min(log.sealed_end()).min(log.flushed_offset()).min(state.high_watermark())
}
