//! Deletes the names below the confirmed manifest that it neither lists nor spares (rule B14).
//!
//! A leader *sweeps* its partition in the store after it has confirmed its first manifest, and then daily.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::Instant;

use super::event::UploadContext;
use super::line::CallSequence;
use crate::manifest::{Entry, Manifest};
use crate::name::Name;

/// The most paths that wait for their deletion. A sweep finds the others.
const MAX_GARBAGE: usize = 1_024;
/// The longest pause between sweeps while a lost log is reported, so that the report ends soon after its objects.
const LOST_LOG_INTERVAL: Duration = Duration::from_mins(10);

/// The deletions of one leader. They have their own line, so that uploads go on if the store refuses them.
#[derive(Debug)]
pub(super) struct Sweeper {
    pub(super) line: CallSequence,
    garbage: VecDeque<String>,
    sweep: Option<Sweep>,
    /// Whether a manifest has dropped objects since the last sweep began.
    has_dropped: bool,
    next_whole: Instant,
    /// The number of unexplained objects that the last whole sweep has found.
    pub(super) unexplained: u64,
    /// Whether one of them is of a lost log.
    pub(super) has_lost_log: Option<bool>,
}

#[derive(Debug, Default)]
struct Sweep {
    /// Whether the sweep goes past the first object that is in use. Dropped objects have the lowest names.
    is_whole: bool,
    paths: VecDeque<String>,
    after: Option<String>,
    is_listed: bool,

    unexplained: u64,
    has_lost_log: bool,
}

impl Sweeper {
    pub(super) const fn new(line: CallSequence) -> Self {
        let next_whole = Instant::ZERO;
        Self {
            line,
            garbage: VecDeque::new(),
            sweep: None,
            has_dropped: false,
            next_whole,
            unexplained: 0,
            has_lost_log: None,
        }
    }

    pub(super) fn discard(&mut self, path: String) {
        if self.garbage.len() < MAX_GARBAGE {
            self.garbage.push_back(path);
        }
    }

    pub(super) const fn note_dropped(&mut self) {
        self.has_dropped = true;
    }

    pub(super) fn deadline(&self) -> Instant {
        self.line.deadline(self.next_whole)
    }

    /// Takes one step. Returns `None` if there is nothing to do now.
    pub(super) fn step(&mut self, confirmed: Name, manifest: &Manifest, context: &UploadContext<'_>) -> Option<()> {
        let line = &mut self.line;
        let now = context.now.instant;
        line.is_ready(now).then_some(())?;
        let Some(sweep) = &mut self.sweep else {
            let is_whole = self.next_whole <= now;
            if let Some(path) = self.garbage.front() {
                line.delete(path)?;
                self.garbage.pop_front();
            } else {
                (std::mem::take(&mut self.has_dropped) || is_whole).then_some(())?;
                self.sweep = Some(Sweep { is_whole, ..Sweep::default() });
            }
            return Some(());
        };
        if let Some(path) = sweep.paths.front() {
            let spared = manifest.spared.filter(|(_, until)| context.certain() < *until).map(|(name, _)| name);
            match Name::of(path).filter(|name| is_settled(*name, confirmed) && Some(*name) > spared) {
                Some(name) if *path == line.partition_path.manifest(name) => {
                    let stays = is_anchored(manifest, name, true) || is_unexplained(manifest, name);
                    if stays { Some(()) } else { line.delete(path) }?;
                }
                Some(name) if *path != line.partition_path.data(name) => {}
                Some(name) if lists(manifest, name, line)? => {
                    if sweep.is_whole {
                        sweep.paths.pop_front();
                    } else {
                        sweep.paths = VecDeque::new();
                        sweep.is_listed = true;
                    }
                    return Some(());
                }
                Some(name) if is_unexplained(manifest, name) => {
                    sweep.unexplained += 1;
                    sweep.has_lost_log |= manifest.is_of_lost_log(name);
                }
                Some(name) if !is_anchored(manifest, name, false) || is_replaced(manifest, name, line)? => {
                    line.delete(path)?
                }
                _ => {}
            }
            sweep.paths.pop_front();
        } else if !sweep.is_listed {
            let objects = line.list(line.partition_path.folder().to_owned(), &mut sweep.after)?;
            sweep.paths = objects.into_iter().map(|object| object.path).collect();
            sweep.is_listed = sweep.after.is_none();
        } else {
            if sweep.is_whole {
                self.unexplained = sweep.unexplained;
                self.has_lost_log = Some(sweep.has_lost_log);
                let usual = Duration::from_millis(context.settings.sweep_interval_ms.unsigned_abs().max(1));
                self.next_whole = now.after(if sweep.has_lost_log { usual.min(LOST_LOG_INTERVAL) } else { usual });
            }
            line.succeed();
            self.sweep = None;
        }
        Some(())
    }
}

/// A later name may belong to an upload that is under way, of this leader or of the next.
#[mutation(SweepLaterNames => name != confirmed)]
fn is_settled(name: Name, confirmed: Name) -> bool {
    name < confirmed
}

#[mutation(SweepUnexplained => false)]
fn is_unexplained(manifest: &Manifest, name: Name) -> bool {
    manifest.is_unexplained(name)
}

#[mutation(SweepAnchored => false)]
fn is_anchored(manifest: &Manifest, name: Name, is_manifest: bool) -> bool {
    manifest.is_anchored(name, is_manifest)
}

/// Whether the unlisted object `name` was merged before any point that would spare it. It was merged if it lies between
/// two listed ones.
fn is_replaced(manifest: &Manifest, name: Name, line: &mut CallSequence) -> Option<bool> {
    let at = manifest.pages.partition_point(|page| page.name < name);
    let entries = manifest.pages.get(at).map_or_else(|| Some(manifest.entries.clone()), |page| line.page(page))?;
    let next = entries.partition_point(|entry| entry.name < name);
    Some(at + next > 0 && entries.get(next).is_some_and(|next| !is_anchored_before(manifest, name, next.name)))
}

#[mutation(SweepMerged => false)]
fn is_anchored_before(manifest: &Manifest, name: Name, successor: Name) -> bool {
    manifest.is_anchored_before(name, successor)
}

fn lists(manifest: &Manifest, name: Name, line: &mut CallSequence) -> Option<bool> {
    let has = |entries: &[Entry]| entries.binary_search_by_key(&name, |entry| entry.name).is_ok();
    Some(match manifest.pages.get(manifest.pages.partition_point(|page| page.name < name)) {
        Some(page) => page.name == name || has(&line.page(page)?),
        None => has(&manifest.entries),
    })
}
