//! Runs a queue in each cluster. The last one finishes all jobs, and may undo their topic and finish them again.

use millrace_backup::undo::State;

use super::careless::run_undo;
use crate::coverage::Case;
use crate::world::World;
use crate::world::carry::{self, JOBS, Workers};
use crate::world::line::Way;
use crate::world::tasks::Handle;

impl World {
    /// Whether a consistent point has a job that was sent to this cluster.
    pub(super) fn has_saved_job(&self) -> bool {
        self.restore.truth.books.values().any(|saved| self.book.borrow().has_new_job_in(saved))
    }
}

pub(super) async fn work(handle: &Handle, is_last: bool) {
    carry::resume(handle).await;
    let workers = Workers::start(handle, Way::Here, is_last).await;
    carry::send_jobs(handle, Way::Here, !is_last).await;
    if !is_last {
        return std::future::pending().await;
    }
    carry::finish(handle).await;
    drop(workers);
    if handle.with(|world| world.rng.chance(50)).await {
        undo(handle).await;
    }
    handle.act(|world| world.run_drills(30));
}

/// An order without an answer can take effect at any later time, so nothing follows it.
async fn undo(handle: &Handle) -> Option<()> {
    let choose = |world: &mut World| {
        let (path, _) = world.any_point_with(JOBS)?;
        world.book.replace(world.restore.truth.books.get(&path)?.clone());
        Some(path)
    };
    let path = handle.with(choose).await?;
    let (_, state) = run_undo(handle, &path, JOBS, JOBS).await?;
    if state != Some((State::Done, path.clone())) {
        handle.act(move |world| {
            if world.restore.truth.points.held.contains_key(&path) {
                world.history.violated("carried", format!("the undo from {path} ends with {state:?}"));
            }
        });
        return None;
    }
    handle.act(|world| world.history.coverage.count(Case::Undo, true));
    carry::resume(handle).await;
    let _workers = Workers::start(handle, Way::Here, true).await;
    carry::finish(handle).await;
    Some(())
}
