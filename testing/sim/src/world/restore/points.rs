//! Follows the restore points in the store, and runs drills with them (invariant I58).

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Mutex, PoisonError};

use millrace_backup::restore::{OBJECT_MEBIBYTES, Plan, Present, RESTORES, RestoreChoices, Source};
use millrace_backup::{Backup, Error, PointKind};
use millrace_metadata::tiering::cluster_folder;
use millrace_tier::restore::Archive;
use millrace_tier::{MemoryStore, PartitionPath, Request};

use super::jobs::{POSITIONS, READINGS};
use super::operator::IN_TURN;
use crate::coverage::Case;
use crate::invariant::pinned::Content;
use crate::invariant::stored::Stored;
use crate::world::World;

/// The points of all clusters, by their paths.
#[derive(Debug, Default)]
pub(super) struct Points {
    listed: BTreeMap<String, Backup>,
    /// The listed ones without those whose put has landed after a newer one, or after the loss of their cluster. The
    /// objects of these may have been released.
    pub(super) held: BTreeMap<String, Rc<Content>>,
    decoded: BTreeMap<PartitionPath, Stored>,
}

/// Whether the point promises one state of the whole cluster.
pub(super) const fn is_consistent(point: &Backup) -> bool {
    point.left_out.is_empty() && point.unheld.is_empty()
}

/// Whether `request` changes the objects of another cluster than `own`.
pub(super) fn is_foreign_write(request: &Request, own: &str) -> bool {
    let (Request::Put(path, _) | Request::Delete(path)) = request else { return false };
    !path.starts_with(&cluster_folder(own)) && !path.starts_with(RESTORES)
}

impl World {
    /// The listed points of this cluster, the newest last.
    pub(super) fn points(&self) -> impl DoubleEndedIterator<Item = (&String, &Backup)> {
        self.restore.truth.points.listed.iter().filter(|(path, _)| self.restore.own_points.contains(*path))
    }

    /// Whether this cluster has a point from which the applications can go on.
    pub(super) fn has_point(&self) -> bool {
        self.points().any(|(path, _)| self.restore.truth.promises.contains_key(path))
    }

    /// Whether a listed point has the topic of `folder`.
    pub(in crate::world) fn is_pinned(&self, folder: &str) -> bool {
        let mut topics = self.restore.truth.points.listed.values().flat_map(|point| &point.topics);
        topics.any(|topic| topic.folder.as_deref() == Some(folder))
    }

    /// Checks that only a cluster that has taken folders over changes those of another (rule B25).
    pub(in crate::world) fn check_writer(&mut self, request: &Request) {
        // A cluster inherits the takeovers of an earlier one with its id, and proves its listings by an empty object.
        let is_witness =
            self.restore.reuses_id && matches!(request, Request::Put(path, _) if path.ends_with("/points/witness"));
        if self.options.restore.is_some()
            && !self.restore.takes_over
            && !is_witness
            && is_foreign_write(request, self.cluster.id)
        {
            self.history.violated("pinned", format!("{} has taken nothing over: {request}", self.cluster.id));
        }
    }

    /// Checks the points after the object at `path` was put or deleted.
    pub(in crate::world) fn watch_points(&mut self, path: &str) -> Result<(), String> {
        let Some(bytes) = self.tiering.store.objects.get(path) else {
            let points = &mut self.restore.truth.points;
            self.history.coverage.count(Case::ExpiredPoint, points.listed.remove(path).is_some());
            if points.held.remove(path).is_some() && matches!(PointKind::of(path), PointKind::Named(_)) {
                return Err("the point has a name".to_owned());
            }
            let needing = points.held.iter().find(|(_, content)| content.paths.contains(path));
            return needing.map_or(Ok(()), |(point, _)| Err(format!("the point {point} needs it")));
        };
        if !path.contains("/points/") || millrace_backup::taken_at(path).is_none() {
            return Ok(());
        }
        let point = Backup::decode(bytes).map_err(|why| why.to_string())?;
        if let Some(before) = self.restore.truth.points.listed.insert(path.to_owned(), point.clone()) {
            return if before == point { Ok(()) } else { Err("the point has had another content".to_owned()) };
        }
        // A point pins its objects only after the finalization.
        if self.was_upgrading(point.taken_at) || self.points().next_back().is_none_or(|(newest, _)| newest != path) {
            return Ok(());
        }
        let points = &mut self.restore.truth.points;
        let coverage = &mut self.history.coverage;
        let content = Content::read(point, &self.tiering.store, &mut points.decoded)?;
        let [readings, positions] = [READINGS, POSITIONS].map(|(topic, number)| {
            content.log(topic, number).committed().map(|record| record.value.as_deref()).collect::<BTreeSet<_>>()
        });
        if let Some(position) = positions.difference(&readings).next().filter(|_| is_consistent(&content.point)) {
            return Err(format!("the point has the position {position:?} without its record"));
        }
        drop((readings, positions));
        let saved = content.point.saved(READINGS.0);
        coverage.count(
            Case::UntieredInPoint,
            saved.is_some_and(|(one, _)| !one.overrides.contains_key("remote.storage.enable")),
        );
        coverage.count(Case::NamedPoint, matches!(PointKind::of(path), PointKind::Named(_)));
        points.held.insert(path.to_owned(), Rc::new(content));
        Ok(())
    }

    /// Restores each point with the chance `percent` into another store, and compares the result.
    pub(super) fn run_drills(&mut self, percent: u64) {
        for (path, content) in &self.restore.truth.points.held {
            if !self.rng.chance(percent) {
                continue;
            }
            let mut scratch = MemoryStore::default();
            let plan = drill(&mut self.tiering.store, &mut scratch, &content.point.cluster_id, path);
            let result = plan.map_err(|error| error.to_string()).and_then(|plan| {
                content.check_metadata(&plan)?;
                content.check_records(&plan, &scratch, |_| false)
            });
            result.unwrap_or_else(|why| self.history.violated("pinned", format!("a drill with {path}: {why}")));
            let mut purges = self.newest.iter().flat_map(|image| image.tiering().purges.keys());
            self.history.coverage.count(Case::Drill, true);
            self.history
                .coverage
                .count(Case::DrillOfDeleted, purges.any(|folder| content.point.ends.contains_key(folder)));
        }
    }
}

fn drill(store: &mut MemoryStore, scratch: &mut MemoryStore, cluster: &str, path: &str) -> Result<Plan, Error> {
    let store = Mutex::new(store);
    let scratch = Mutex::new(scratch);
    let from = Archive(&|request: &Request| {
        assert!(matches!(request, Request::Get(..) | Request::List { .. }), "a drill changes its source: {request}");
        store.lock().unwrap_or_else(PoisonError::into_inner).call(request)
    });
    let to = Archive(&|request: &Request| scratch.lock().unwrap_or_else(PoisonError::into_inner).call(request));
    let source = Source::read(from, &cluster_folder(cluster), "drill", None, None)?;
    let choices = RestoreChoices { point: Some(path.to_owned()), ..RestoreChoices::default() };
    let mut plan = Plan::new(source, choices, Present::default());
    plan.choose(from, IN_TURN)?;
    for topic in &mut plan.topics {
        topic.checked.folder = format!("drill/{}/", topic.saved.name);
    }
    plan.copy(from, to, OBJECT_MEBIBYTES, IN_TURN)?;
    Ok(plan)
}
