//! The steps by which a leader takes over the manifest and writes the next ones (rules B5, B7, B14).

use std::collections::VecDeque;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::{FolderId, Instant, LeaderEpoch, Offset, TierSettings};

use super::check::Checks;
use super::claims::{is_fresh, manifests, successor};
use super::event::{Ticket, UploadContext, UploadEffect};
use super::line::CallSequence;
use super::merge::{self, Merge};
use super::pack::{Pack, Packed};
use super::sweeper::Sweeper;
use super::{anchors, plan};
use crate::edit;
use crate::health::MergePermit;
use crate::join::Object;
use crate::manifest::{ALL_LOST, Entry, Manifest, Page};
use crate::name::{Name, PartitionPath};
use crate::point::{ManifestRequest, PointAnswer};
use crate::status::TieringProblem;
use crate::store::{Lane, Outcome};

/// The state of one leader for one folder. It must live as long as the epoch, since it hands out that epoch's names.
#[derive(Debug)]
pub struct Uploader {
    line: CallSequence,
    sweeper: Sweeper,
    step: Step,
    /// The name that was handed out last.
    name: Name,
    /// The manifest that was read or confirmed last.
    manifest: Manifest,
    /// The size of its batches.
    bytes: u64,
    /// Its name, if this leader has confirmed it.
    confirmed: Option<Name>,
    /// The end of the surviving offsets in a compacted copy that awaits its replacement, or 0 (rule B17).
    outdated: Offset,
    /// The manifest of the round under way.
    next: Manifest,
    /// The highest log start offset that was asked for.
    raised: Offset,
    next_retention: Instant,
    /// The reason why the last check of retention has failed.
    retention_problem: Option<TieringProblem>,
    /// The last request of a restore point, until a manifest serves it.
    want: Option<Box<ManifestRequest>>,
    checks: Checks,
    /// Whether the round under way replaces the lost objects.
    is_repairing: bool,
    /// The memory for its merge.
    permit: Option<MergePermit>,
}

#[derive(Debug)]
enum Step {
    Claim,
    Find { after: Option<String>, greatest: Option<Name>, has_own: bool },
    Read(Name),
    Cut(Name),
    Idle,
    Pack(Option<Packed>),
    Merge(Option<Box<Merge>>),
    Put(VecDeque<(Name, Vec<Bytes>)>),
    Publish,
    Confirm { after: Option<String>, has_own: bool },
    Fenced,
}

const FIND: Step = Step::Find { after: None, greatest: None, has_own: false };

impl Uploader {
    /// The uploader of `partition` for the leader of `epoch`.
    #[must_use]
    pub fn new(settings: &TierSettings, partition: i32, epoch: LeaderEpoch) -> Self {
        let ticket = |is_sweep| Ticket { folder: settings.folder, epoch, is_sweep };
        let line = |is_sweep| CallSequence::new(ticket(is_sweep), PartitionPath::new(&settings.path, partition));
        Self {
            line: line(false),
            sweeper: Sweeper::new(line(true)),
            step: first_step(),
            name: Name { epoch, counter: 0 },
            manifest: Manifest::default(),
            bytes: 0,
            confirmed: None,
            outdated: 0,
            next: Manifest::default(),
            raised: 0,
            next_retention: Instant::ZERO,
            retention_problem: None,
            want: None,
            checks: Checks::default(),
            is_repairing: false,
            permit: None,
        }
    }

    /// The folder and the epoch.
    #[must_use]
    pub const fn term(&self) -> (FolderId, LeaderEpoch) {
        (self.line.ticket.folder, self.name.epoch)
    }

    /// The manifest that this leader has confirmed last.
    #[must_use]
    pub fn confirmed(&self) -> Option<&Manifest> {
        self.confirmed.map(|_| &self.manifest)
    }

    /// The tiered offset, once this leader knows it. It is 0 if no replica may rely on the store.
    #[must_use]
    pub fn tiered(&self) -> Option<Offset> {
        if self.outdated > 0 || matches!(self.line.problem, Some(TieringProblem::Gap(..))) {
            return Some(0);
        }
        self.confirmed().map(|manifest| if manifest.end() > manifest.log_start { manifest.end() } else { 0 })
    }

    /// The reason why uploads or deletions do not advance.
    #[must_use]
    pub fn problem(&self) -> Option<TieringProblem> {
        let of_deletions = self.retention_problem.as_ref().or(self.sweeper.line.problem.as_ref());
        let lost = self
            .checks
            .lost
            .clone()
            .filter(|_| !self.is_repairing)
            .map(|(path, lost)| TieringProblem::Lost(path, lost.end));
        self.line
            .problem
            .clone()
            .or(lost)
            .or_else(|| self.checks.failure.clone().map(TieringProblem::Store))
            .or_else(|| of_deletions.map(|problem| TieringProblem::Sweep(problem.to_string())))
    }

    /// The number of objects that the last sweep has left unexplained.
    #[must_use]
    pub const fn unexplained(&self) -> u64 {
        self.sweeper.unexplained
    }

    /// See [`crate::TierStatus::has_lost_log`].
    #[must_use]
    pub const fn has_lost_log(&self) -> Option<bool> {
        self.sweeper.has_lost_log
    }

    /// Works towards a manifest for a restore point (rule B20). Returns `None` until there is an answer.
    pub fn anchor(&mut self, want: Box<ManifestRequest>) -> Option<PointAnswer> {
        let manifest = self.confirmed().filter(|_| !matches!(self.step, Step::Fenced));
        if manifest.is_some_and(|manifest| anchors::is_overtaken(&want, manifest)) {
            return Some(PointAnswer::Overtaken);
        }
        let found = manifest
            .filter(|_| self.checks.has_passed(want.check))
            .and_then(|manifest| anchors::find(&want, manifest, self.name.epoch));
        self.want = Some(want);
        found.map(PointAnswer::Anchored)
    }

    /// Takes the outcome of a call.
    pub fn answered(&mut self, ticket: Ticket, outcome: Outcome) {
        if let Some(line) = [&mut self.line, &mut self.sweeper.line].into_iter().find(|line| line.ticket == ticket) {
            line.answered(outcome);
        }
    }

    /// Takes the result of a disk job.
    pub fn packed(&mut self, ticket: Ticket, packed: Packed) {
        if let (Step::Pack(slot), true) = (&mut self.step, ticket == self.line.ticket) {
            *slot = Some(packed);
        }
    }

    /// Does all that is due. Returns when to call this again at the latest; any change of the context is a reason too.
    pub fn advance(&mut self, context: &UploadContext<'_>, out: &mut Vec<UploadEffect>) -> Instant {
        if context.log.is_disk_full() {
            self.next_retention = self.next_retention.min(context.now.instant.after(context.check_interval));
        }
        while self.line.is_ready(context.now.instant) && self.step(context, out).is_some() {}
        out.extend(self.line.take_unsent());
        let retention = Some(self.next_retention).filter(|at| *at > context.now.instant);
        let deadline = self.line.deadline(retention.unwrap_or(Instant::NEVER));
        let Some(confirmed) = self.confirmed.filter(|_| !matches!(self.step, Step::Fenced)) else { return deadline };
        while self.sweeper.step(confirmed, &self.manifest, context).is_some() {}
        out.extend(self.sweeper.line.take_unsent());
        deadline.min(self.sweeper.deadline())
    }

    /// Takes one step. Returns `None` if it has to wait.
    fn step(&mut self, context: &UploadContext<'_>, out: &mut Vec<UploadEffect>) -> Option<()> {
        let line = &mut self.line;
        let own = self.name;
        let now = context.now.instant;
        self.step = match &mut self.step {
            Step::Claim => line.put(Lane::Control, line.partition_path.manifest(own), Vec::new).map(|()| FIND)?,
            Step::Find { after, greatest, has_own } => {
                let names = manifests(line, after)?;
                *greatest = names.iter().copied().filter(|name| !name.is_claim()).max().or(*greatest);
                *has_own |= names.contains(&own);
                match names.last().filter(|last| **last > own) {
                    Some(later) => fence(line, *later),
                    None if after.is_some() => return Some(()),
                    None if !is_fresh(line, *has_own) => Step::Claim,
                    None => greatest.map_or(Step::Cut(own), Step::Read),
                }
            }
            // An earlier leader may have replaced that manifest since the listing.
            Step::Read(name) => {
                line.get(&line.partition_path.manifest(*name), Manifest::decode)?.map_or(FIND, |manifest| {
                    self.manifest = manifest;
                    Step::Cut(*name)
                })
            }
            &mut Step::Cut(name) => self.cut(name, context, out)?,
            Step::Idle => self.begin_round(context, out)?,
            Step::Pack(packed) => {
                let Packed(objects) = packed.take()?;
                if is_stuck(line, context) {
                    // The upload gets one more attempt, however long the packing has taken.
                    self.next_retention = now.after(context.check_interval);
                }
                let objects = objects.map_err(|error| line.fail(TieringProblem::Local(error.to_string())));
                objects.map_or(Step::Idle, |objects| self.merge(objects, context))
            }
            Step::Merge(merge) => {
                merge.as_mut()?.download(line)?;
                let pack = Pack::merging(merge.take()?, context.log.config().tier_sizes);
                out.push(UploadEffect::Pack(line.ticket, pack));
                Step::Pack(None)
            }
            // The round keeps its files mapped. During an outage, deleting records must still free their space.
            Step::Put(_) if line.is_failing() && self.next.log_start < context.log.log_start() => Step::Idle,
            Step::Put(objects) if !objects.is_empty() && is_stuck(line, context) && self.next_retention <= now => {
                Step::Idle
            }
            Step::Put(objects) => match objects.front() {
                Some((name, parts)) => {
                    line.put(Lane::Upload, line.partition_path.data(*name), || parts.clone())?;
                    return objects.pop_front().map(drop);
                }
                None => self.name_manifest(context)?,
            },
            Step::Publish => {
                line.put(Lane::Control, line.partition_path.manifest(own), || vec![self.next.encode()])?;
                Step::Confirm { after: None, has_own: false }
            }
            Step::Confirm { after, has_own } => {
                let names = manifests(line, after)?;
                *has_own |= names.contains(&own);
                match successor(&names, own) {
                    Some(later) => fence(line, later),
                    None if after.is_some() => return Some(()),
                    None if !is_fresh(line, *has_own) => Step::Publish,
                    None => self.confirm(),
                }
            }
            Step::Fenced => return None,
        };
        Some(())
    }

    /// Makes the manifest `name` of an earlier leader agree with the log (rule B7).
    fn cut(&mut self, name: Name, context: &UploadContext<'_>, out: &mut Vec<UploadEffect>) -> Option<Step> {
        let partition = context.log.partition();
        let start = context.log.log_start();
        let line = &mut self.line;
        if let Some(undecided) = undecided(&self.manifest) {
            self.manifest = edit::keep(&self.manifest, 0..undecided, &mut |page| line.page(page))?;
        }
        let from = self.manifest.log_start.max(start);
        let end = self.manifest.end();
        let lost = edit::divergence(&self.manifest, &(context.epochs)(), from);
        // A compacted copy lacks values because of later records and markers, also of those above its end.
        let is_compacted = context.settings.keeps_all_local && self.manifest.compared > 0;
        let is_useless = is_compacted && (lost.is_some() || name.epoch < context.recovered);
        self.outdated = if is_useless { lost.unwrap_or(end) } else { 0 };
        if let Some(kept) = is_useless.then_some(0).or(lost) {
            let first = edit::first_above(&self.manifest, kept, &mut |page| line.page(page))?;
            self.manifest = edit::keep(&self.manifest, 0..kept, &mut |page| line.page(page))?;
            let first = if start == 0 && lost == Some(from) { Some(ALL_LOST) } else { first };
            if let Some(from) = lost {
                self.manifest.leave_unexplained(first.unwrap_or(name), self.name);
                let manifest = line.partition_path.manifest(name);
                tracing::error!(%partition, from, to = end, manifest, "the store has records that this log lacks; `millrace topic restore` brings back those of a point, and they stay until `millrace remote clean` deletes them");
            }
        } else if name.is_claim() {
            // Without a manifest, nothing tells whose the earlier objects are.
            self.manifest.leave_unexplained(Name::default(), name);
        }
        if self.manifest.end() <= from {
            self.manifest = self.manifest.emptied();
        }
        let end = self.manifest.end().max(start);
        let local_start = context.log.local_start();
        if end < local_start {
            // A rebuilt state may have forgotten a deletion that the manifest records (rule W10).
            self.raise_start(from.min(local_start), context, out);
            // Look again after a pause: the operator may put the manifest back, or give the records up.
            self.line.fail(TieringProblem::Gap(end, local_start));
            self.manifest = Manifest::default();
            return Some(FIND);
        }
        self.line.succeed();
        self.bytes = self.manifest.bytes();
        self.raise_start(self.manifest.log_start, context, out);
        Some(Step::Idle)
    }

    fn raise_start(&mut self, start: Offset, context: &UploadContext<'_>, out: &mut Vec<UploadEffect>) {
        if start > context.log.log_start() {
            self.raised = start;
            out.push(UploadEffect::RaiseStart(start));
        }
    }

    fn begin_round(&mut self, context: &UploadContext<'_>, out: &mut Vec<UploadEffect>) -> Option<Step> {
        let start = context.log.log_start();
        let has_failed_repair = std::mem::take(&mut self.is_repairing);
        self.permit = None;
        if let Some(want) = self.want.as_deref().filter(|_| self.confirmed.is_some()) {
            let names =
                [self.confirmed, anchors::find(want, &self.manifest, self.name.epoch).map(|anchor| anchor.name)];
            self.checks.run(context.now.instant, want.check, &self.manifest, names, &mut self.line)?;
        }
        let is_current = self.confirmed.is_some() && self.manifest.log_start >= start;
        if is_current && self.raised <= start && self.next_retention <= context.now.instant {
            let expired = plan::expired(&self.manifest, context, &mut self.line);
            if expired.is_some() || self.line.is_paused() {
                // A page that cannot be read delays retention, but no upload.
                self.retention_problem = self.line.problem.take_if(|_| expired.is_none());
                self.expire(expired.as_deref().unwrap_or_default(), context, out);
            }
            expired?;
        }
        // The manifest follows a log start offset only when no later leader can lack it.
        if context.deleted < start.max(self.raised) {
            return None;
        }
        // An outdated copy serves a restore better than an empty manifest.
        let is_served = self.is_served();
        let needs_records = (is_current && is_served) || (context.settings.keeps_all_local && start < self.outdated);
        // Deletions do not wait for records that cannot be read.
        let is_unreadable = matches!(self.line.problem, Some(TieringProblem::Local(_)));
        let skips_upload = !needs_records && (is_unreadable || is_stuck(&self.line, context));
        let wanted = self.want.as_deref().map_or(0, |want| want.extent.end);
        let lost = self.checks.lost.as_ref().map(|(_, lost)| lost.clone()).filter(|_| !has_failed_repair);
        let repair = lost
            .as_ref()
            .filter(|lost| start < lost.end)
            .and_then(|lost| plan::repair(&self.manifest, lost.start, context));
        let kept = lost.as_ref().filter(|_| repair.is_some()).map_or(Offset::MAX, |lost| lost.start);
        let is_repairing = repair.is_some() || lost.is_some_and(|lost| lost.end <= start);
        let round =
            repair.or_else(|| plan::round(&self.manifest, self.bytes, wanted, context).filter(|_| !skips_upload));
        if needs_records && round.is_none() && !is_repairing {
            self.line.succeed();
            return None;
        }
        let replaces = round.as_ref().is_some_and(|(_, replaces)| *replaces);
        self.next = if replaces || self.manifest.end() <= start {
            // A new copy voids all anchors. Without objects none begins, or two takers would void each other's for ever.
            let copied_at = if round.is_some() { context.now.wall } else { self.manifest.copied_at };
            let compacted = context.log.compaction_state();
            let compared = compacted.compared;
            let purged = compacted.purged;
            Manifest { log_start: start, copied_at, compared, purged, ..self.manifest.emptied() }
        } else {
            edit::keep(&self.manifest, start..kept, &mut |page| self.line.page(page))?
        };
        // The earlier anchors name the lost objects.
        self.next.copied_at += i64::from(is_repairing && self.next.copied_at == self.manifest.copied_at);
        self.is_repairing = is_repairing;
        self.next.spared = self.manifest.spared.filter(|(_, until)| context.certain() < *until);
        self.next.epochs = edit::with_forgotten(&self.next, (context.epochs)());
        let Some((pack, _)) = round else { return Some(self.name_objects(Vec::new(), context)) };
        out.push(UploadEffect::Pack(self.line.ticket, pack));
        Some(Step::Pack(None))
    }

    /// Whether the restore point's request, if there is one, needs no manifest before the next records.
    fn is_served(&mut self) -> bool {
        let manifest = &self.manifest;
        let epoch = self.name.epoch;
        let Some(want) = self.want.as_deref() else { return true };
        if manifest.end() < want.extent.end {
            return true;
        }
        let is_anchored = anchors::find(want, manifest, epoch).is_some();
        let is_done = anchors::is_overtaken(want, manifest)
            || (is_anchored && anchors::retained(want, manifest, epoch) == manifest.anchors);
        self.want.take_if(|_| is_done).is_some()
    }

    /// Gives the next manifest its name and its anchors.
    fn name_manifest(&mut self, context: &UploadContext<'_>) -> Option<Step> {
        let name = Name { counter: self.name.counter + 1, ..self.name };
        let next = &mut self.next;
        if let Some(want) = self.want.as_deref().filter(|want| next.end() >= want.extent.end) {
            if anchors::find(want, next, name.epoch).is_none() && !anchors::is_overtaken(want, next) {
                let anchor = anchors::new(want, next, name, context.settings.keeps_all_local, &mut self.line)?;
                next.anchors.push(anchor);
            }
            next.anchors = anchors::retained(want, next, name.epoch);
        }
        self.name = name;
        Some(Step::Publish)
    }

    /// Raises the log start offset past `expired`. Their entries go with the next manifest, and the objects after that.
    #[mutation(DeleteBeforeManifest => {
        expired.iter().for_each(|entry| self.sweeper.discard(self.line.partition_path.data(entry.name)));
        self.next_retention = context.now.instant.after(context.check_interval);
        self.raise_start(expired.last().map_or(0, |last| last.end), context, out);
    })]
    fn expire(&mut self, expired: &[Entry], context: &UploadContext<'_>, out: &mut Vec<UploadEffect>) {
        match expired.last() {
            // Uploads must not wait for a log start offset that may not come.
            Some(last) if context.log.config().queues.is_some() => {
                out.push(UploadEffect::Expired(last.end));
                self.next_retention = context.now.instant.after(context.check_interval);
            }
            Some(last) => self.raise_start(last.end, context, out),
            None => self.next_retention = self.line.deadline(context.now.instant).after(context.check_interval),
        }
    }

    /// Begins the round's merge, if restore points leave small objects and the broker has the memory.
    fn merge(&mut self, objects: Vec<Object>, context: &UploadContext<'_>) -> Step {
        let all: Vec<_> = self.next.entries.iter().copied().chain(objects.iter().map(|(entry, _)| *entry)).collect();
        let tail = merge::tail(&all, context.log.config());
        if tail.len() > 1 && self.permit.is_none() && !self.next.anchors.is_empty() && !context.log.is_disk_full() {
            self.permit = context.store.permit_merge(tail.iter().map(|entry| entry.snapshot().end).sum());
            if self.permit.is_some() {
                return Step::Merge(Some(Box::new(Merge::new(objects, tail))));
            }
        }
        self.name_objects(objects, context)
    }

    /// Enters the objects of a round into the next manifest, in place of those that they have merged.
    fn name_objects(&mut self, objects: Vec<Object>, context: &UploadContext<'_>) -> Step {
        self.next.entries.retain(|entry| objects.first().is_none_or(|(first, _)| entry.base < first.base));
        let mut puts = VecDeque::new();
        for (entry, parts) in objects {
            self.name.counter += 1;
            self.next.entries.push(Entry { name: self.name, ..entry });
            puts.push_back((self.name, parts));
            if self.next.entries.len() >= context.log.config().tier_sizes.page as usize {
                let entries = std::mem::take(&mut self.next.entries);
                self.name.counter += 1;
                self.next.pages.extend(Page::of(self.name, &entries));
                puts.push_back((self.name, vec![Page::encode(&entries)]));
            }
        }
        let end = self.next.end();
        self.next.epochs.retain(|mark| mark.start < end);
        Step::Put(puts)
    }

    fn confirm(&mut self) -> Step {
        let earlier = std::mem::replace(&mut self.manifest, std::mem::take(&mut self.next));
        self.bytes = self.manifest.bytes();
        self.outdated = 0;
        self.checks.lost.take_if(|_| std::mem::take(&mut self.is_repairing));
        let now = &self.manifest;
        let is_released = |name: &Name| !self.manifest.is_anchored(*name, true);
        let released = || earlier.anchors.iter().filter(|anchor| is_released(&anchor.name));
        let mut copies =
            released().map(|one| (one.log_start, one.copied_at)).chain([(earlier.log_start, earlier.copied_at)]);
        let is_pinned = |copy| now.anchors.iter().any(|one| one.needed == 0 && (one.log_start, one.copied_at) == copy);
        if copies.any(|copy| copy != (now.log_start, now.copied_at) && !is_pinned(copy)) {
            self.sweeper.note_dropped();
        }
        let replaced = self.confirmed.replace(self.name).filter(|name| !earlier.is_anchored(*name, true));
        for name in released().map(|anchor| anchor.name).chain(replaced).filter(|name| !now.is_unexplained(*name)) {
            self.sweeper.discard(self.line.partition_path.manifest(name));
        }
        self.line.succeed();
        Step::Idle
    }
}

/// Whether an upload has failed on a full disk. The store may be on that disk, so retention and deletions go first.
fn is_stuck(line: &CallSequence, context: &UploadContext<'_>) -> bool {
    line.is_failing() && context.log.is_disk_full() && context.log.config().compaction.is_none()
}

/// Of two leaders, each writes before it lists. So at least one of them sees the other.
#[mutation(NoClaim => Step::Find { after: None, greatest: None, has_own: true })]
fn first_step() -> Step {
    Step::Claim
}

/// The restore has aborted transactions that the footers from this offset on may show as committed (rule B21).
#[mutation(KeepUndecidedFooters => None)]
fn undecided(manifest: &Manifest) -> Option<Offset> {
    manifest.undecided
}

fn fence(line: &mut CallSequence, later: Name) -> Step {
    line.problem = Some(TieringProblem::Fenced(later.epoch));
    Step::Fenced
}
