//! Empties the folders of purges, one at a time (rule B15).
//!
//! A leader that has not yet learned of a purge can still put objects. So a purge ends only if a pass finds nothing, a
//! grace period after another pass has found nothing. The metadata has the time of that pass, so restarts do not
//! prolong the wait.
//!
//! The purge of a folder waits until a backup of the metadata records that purge. Otherwise a restore would take the
//! deleted topic's missing objects for damage.
//!
//! By rule B23, the purge of a deleted topic also waits until no point has records in that folder, and the three newest
//! points record the topic as deleted. The second condition allows for a point from before the deletion whose put is
//! still under way. If the store carries out such a put even later, it lists a point whose objects are gone, and a
//! restore rejects that point.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_types::{Instant, Now, Timestamp};

use super::{CallPurpose, Effect, KeeperContext};
use crate::store::{Backoff, Failure, Lane, Outcome, Request, Response, StoreError};

/// The most deletions in flight.
pub(super) const DELETIONS: usize = 8;

/// How often the keeper looks for a folder that is due.
const POLL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Purges {
    grace: Duration,
    folders: BTreeMap<String, Folder>,
    pass: Option<Pass>,
    next_poll: Instant,
    /// Spaces the passes while the store fails, however many folders wait.
    backoff: Backoff,
}

#[derive(Debug, Default)]
struct Folder {
    emptied_at: Option<Timestamp>,
    /// Whether a pass has found objects since then.
    is_refilled: bool,
    due: Instant,
    backoff: Backoff,
}

/// One walk through a folder.
#[derive(Debug, Default)]
struct Pass {
    folder: String,
    /// The last listed object.
    after: Option<String>,
    is_listed: bool,
    /// The objects of the last page whose deletion has not begun.
    listed: Vec<String>,
    calls: usize,
    error: Option<StoreError>,
}

impl Folder {
    fn new(emptied_at: Option<Timestamp>, now: Now, grace: Duration) -> Self {
        let since = |at| Duration::from_millis(u64::try_from(now.wall.saturating_sub(at)).unwrap_or(0));
        let left = emptied_at.map_or(Duration::ZERO, |at| grace.saturating_sub(since(at)));
        Self { emptied_at, due: now.instant.after(left), ..Self::default() }
    }
}

impl Purges {
    pub(super) fn new(grace: Duration) -> Self {
        Self { grace, folders: BTreeMap::new(), pass: None, next_poll: Instant::ZERO, backoff: Backoff::default() }
    }

    pub(super) fn advance(&mut self, context: KeeperContext<'_>, out: &mut Vec<Effect>) -> Instant {
        let may_work = context.is_executor && context.health.is_verified() && !context.purges.is_empty();
        if let Some(pass) = &mut self.pass {
            let is_wanted = may_work && context.purges.contains_key(&pass.folder);
            if is_wanted {
                pass.advance(out);
            }
            if pass.calls > 0 {
                return Instant::NEVER;
            }
            let pass = self.pass.take();
            if is_wanted && let Some(pass) = pass {
                self.finish(context, pass, out);
            }
        }
        if !may_work {
            context.health.set_purge_failure(None);
        }
        if self.next_poll <= context.now.instant {
            self.next_poll = context.now.instant.after(POLL);
            if let Some(folder) = may_work.then(|| self.due_folder(context)).flatten() {
                self.pass.insert(Pass { folder, ..Pass::default() }).advance(out);
            }
        }
        if context.purges.is_empty() || self.pass.is_some() { Instant::NEVER } else { self.next_poll }
    }

    /// The folder that has been due longest, so that one that fails holds up no other.
    fn due_folder(&mut self, context: KeeperContext<'_>) -> Option<String> {
        self.folders.retain(|path, folder| context.purges.get(path) == Some(&folder.emptied_at));
        for (path, emptied_at) in context.purges {
            if !self.folders.contains_key(path) {
                self.folders.insert(path.clone(), Folder::new(*emptied_at, context.now, self.grace));
            }
        }
        let allowed = self.folders.iter().filter(|(path, _)| context.health.may_purge(path));
        let (path, first) = allowed.min_by_key(|(_, folder)| folder.due)?;
        (first.due <= context.now.instant).then(|| path.clone())
    }

    fn finish(&mut self, context: KeeperContext<'_>, pass: Pass, out: &mut Vec<Effect>) {
        let Some(folder) = self.folders.get_mut(&pass.folder) else { return };
        let now = context.now.instant;
        folder.due = now.after(folder.backoff.pause());
        folder.is_refilled |= pass.after.is_some();
        if let Some(error) = pass.error {
            self.next_poll = now.after(self.backoff.pause());
            return context
                .health
                .set_purge_failure(Some(format!("the folder {} cannot be emptied: {error}", pass.folder)));
        }
        context.health.set_purge_failure(None);
        self.next_poll = now;
        self.backoff = Backoff::default();
        if pass.after.is_none() {
            let is_over = folder.emptied_at.is_some() && !folder.is_refilled;
            out.push(if is_over { Effect::Purged(pass.folder) } else { Effect::Emptied(pass.folder) });
        }
    }

    pub(super) fn done(&mut self, outcome: Outcome) {
        let Some(pass) = &mut self.pass else { return };
        pass.calls = pass.calls.saturating_sub(1);
        match outcome {
            Ok(Response::Page { objects, has_more }) => {
                let paths = objects.into_iter().map(|object| object.path);
                pass.listed = paths.filter(|path| path.starts_with(&pass.folder)).collect();
                pass.is_listed = !has_more || pass.listed.is_empty();
                pass.after = pass.listed.last().cloned().or_else(|| pass.after.take());
            }
            Ok(_) => {}
            Err(error) if error.failure == Failure::NotFound => pass.is_listed = true,
            Err(error) => pass.error = Some(error),
        }
    }
}

impl Pass {
    /// Makes the next calls. The pass is over if none is in flight afterwards.
    fn advance(&mut self, out: &mut Vec<Effect>) {
        while self.calls < DELETIONS && self.error.is_none() {
            let request = match self.listed.pop() {
                Some(path) => Request::Delete(path),
                None if self.calls > 0 || self.is_listed => return,
                None => Request::List { folder: self.folder.clone(), after: self.after.clone() },
            };
            self.calls += 1;
            out.push(Effect::Call(CallPurpose::Purge, Lane::Delete, request));
        }
    }
}
