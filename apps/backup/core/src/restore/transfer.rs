//! Gives the new cluster the records of a plan: by a copy (rule B25), or by claims on the old folders (B21).
//!
//! In a copy:
//!
//! - The command writes the objects itself if the store that it reads is the cluster's own and is writable. Otherwise
//!   it sends them to a broker, which puts them into the cluster's store.
//! - The new objects depend only on the point, so each step can be repeated.
//! - The folder of an abandoned restore is purged.
//! - Unlike a takeover, a copy writes no probe object to test whether listings are current. So a listing that lags can
//!   hide the newest point.
//!
//! Listings can lag, so in a takeover the command puts a *probe* object first, and trusts a listing only if it shows
//! that object.

use std::future::ready;

use futures_util::FutureExt;
use millrace_tier::PartitionPath;
use millrace_tier::restore::{Archive, Origin, PartitionCopy, RestoreError, pinned};
use millrace_types::restore_epoch;

use super::plan::{ParallelFor, Plan, map};
use super::steps::Step;
use crate::error::{Error, Result};

#[allow(clippy::missing_errors_doc, reason = "each method fails as Error describes")]
impl Plan {
    /// The step that begins a copy. Its result is the plan's generation.
    #[must_use]
    pub fn register_step(&self) -> Step {
        Step::Register { from: self.source.from.clone(), least: self.generation }
    }

    /// The step that gives the topic at `index` its new folder, if it needs one. Its result belongs into `checked`.
    #[must_use]
    pub fn copy_step(&self, index: usize) -> Option<Step> {
        let topic = Some(&self.topics[index]).filter(|topic| !topic.checked.exists)?;
        let source = topic.saved.source(topic.saved.folder.clone()?, self.choice().to_owned());
        Some(Step::Copy { name: topic.saved.name.clone(), source, generation: self.generation })
    }

    /// Copies the records into those folders, in objects of `mebibytes`. It only reads `from`, and skips the partitions of
    /// a point that an earlier run has completed.
    pub fn copy(&mut self, from: Archive<'_>, to: Archive<'_>, mebibytes: u8, each: ParallelFor<'_>) -> Result<()> {
        let epoch = restore_epoch(self.generation);
        let copied = map(each, "copying partitions", &self.partitions(), |&(topic, number)| {
            let Some(folder) = topic.saved.folder.as_ref().filter(|_| !topic.checked.exists) else { return Ok(None) };
            let [old, new] = [folder, &topic.checked.folder].map(|folder| PartitionPath::new(folder, number));
            match self.point.as_ref().map(|_| to.get(&new.manifest(pinned(epoch)), Some(0..1))) {
                None | Some(Err(RestoreError::Missing(_))) => {}
                Some(found) => return Ok(found.map(|_| None)?),
            }
            let [read, write] = [from, to].map(|store| move |request| ready((store.0)(&request)).boxed_local());
            let copy = PartitionCopy {
                from: (&read, old),
                to: (&write, new),
                epoch,
                mebibytes,
                skips_lost: self.skips_lost(topic, number),
            };
            let copied = copy.run(&topic.origins[number.unsigned_abs() as usize].slice).now_or_never();
            Ok(Some(copied.ok_or_else(|| Error::Interrupted("a blocking call has not ended".to_owned()))??))
        })?;
        for (origin, offsets) in self.topics.iter_mut().flat_map(|topic| &mut topic.origins).zip(copied) {
            origin.offsets = offsets.unwrap_or_else(|| origin.offsets.clone());
        }
        Ok(())
    }

    /// Registers the restore, and claims the partitions of the topics that do not exist yet.
    pub fn claim(&mut self, archive: Archive<'_>, each: ParallelFor<'_>) -> Result<()> {
        self.source.register(archive, self.generation, self.choice())?;
        let origins = map(each, "claiming partitions", &self.partitions(), |&(topic, number)| {
            let Some(folder) = &topic.saved.folder else { return Ok(Origin::default()) };
            let partition_path = PartitionPath::new(folder, number);
            let verified = topic.origins.get(number.unsigned_abs() as usize);
            if topic.checked.exists {
                return self.existing(archive, topic, &partition_path, number);
            }
            let pinned = archive.pin(&partition_path, restore_epoch(self.generation), self.reach(folder, number))?;
            self.check_manifest(topic, &partition_path, &pinned)?;
            Ok(Origin { later: pinned.later.max(verified.map_or(0, |origin| origin.later)), ..pinned })
        })?;
        self.set_origins(origins.into_iter());
        Ok(())
    }
}
