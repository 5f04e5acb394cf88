//! The operator restores a lost cluster as `millrace restore --from` does, and starts the applications.

use std::sync::Mutex;

use millrace_backup::restore::{OBJECT_MEBIBYTES, ParallelFor, Plan, Present, RestoreChoices, Source, Step, take_step};
use millrace_backup::{BackupFolder, Error, point};
use millrace_host::Clock;
use millrace_metadata::tiering::cluster_folder;
use millrace_metadata::{Command, CommandResult, CreateTopics, NewTopic, SCHEMAS};
use millrace_tier::restore::{Archive, RestoreError};
use millrace_tier::{Failure, PartitionPath, Request, StoreError};

use super::client::persist;
use super::host::Broker;
use super::points::is_foreign_write;
use super::{CLUSTERS, careless, jobs, numbers, queue, verdict};
use crate::coverage::Case;
use crate::invariant::stored;
use crate::options::{RestoreOptions, TopicKind};
use crate::world::host::{Host, run};
use crate::world::tasks::{Handle, Owner};
use crate::world::{Phase, World};

pub(super) const IN_TURN: ParallelFor<'static> = &|_, count, work| (0..count).try_for_each(work);

impl World {
    pub(super) fn start_restorer(&self, own: RestoreOptions) {
        let handle = &self.tasks.handle;
        let losses = self.restore.truth.losses;
        if self.restore.reuses_id {
            return handle.spawn(Owner::Run("the cluster with the old id"), reuse_id(handle.clone()));
        }
        handle.spawn(Owner::Run("the operator"), operate(handle.clone(), losses, own));
        if losses < own.losses {
            handle.spawn(Owner::Run("the wait for a point"), lose(handle.clone(), losses, own.has_queue));
        }
    }

    /// Runs a part of the command. No time passes, and a call fails only after all its retries.
    fn with_archive<T>(&mut self, part: impl FnOnce(Archive<'_>) -> Result<T, Error>) -> Option<T> {
        let percent = self.listing_faults();
        let takes_over = self.restore.takes_over;
        let own = self.cluster.id;
        let state = Mutex::new((&mut self.tiering.store, &mut self.restore.listings));
        let result = part(Archive(&|request: &Request| {
            assert!(takes_over || !is_foreign_write(request, own), "a copy changes its source: {request}");
            let failed = || StoreError { failure: Failure::Unavailable, cause: "the store fails".to_owned() };
            let (store, listings) = &mut *state.lock().map_err(|_| failed())?;
            let outcome = listings.call(store, request, percent);
            if listings.rng.below(2_000) < percent { Err(failed()) } else { outcome }
        }));
        let error = match result {
            Ok(result) => return Some(result),
            Err(error) => error,
        };
        self.trace.line(self.micros(), format_args!("the restore fails: {error}"));
        // A copy puts no probe, so its listings can hide all backups.
        let is_hidden = !takes_over && percent > 0 && matches!(error, Error::Missing(_));
        if !is_hidden && !matches!(error, Error::Archive(RestoreError::Store(_))) {
            self.history.violated("restored", format!("the store is intact, but the restore fails: {error}"));
        }
        None
    }

    fn read_source(&mut self, present: Present) -> Option<Plan> {
        let lost = CLUSTERS[self.restore.truth.source];
        let into = self.cluster.id;
        let from = cluster_folder(lost);
        let nonce = self.restore.takes_over.then(|| self.rng.number());
        let mut source = self.with_archive(|archive| Source::read(archive, &from, into, None, nonce))?;
        let folder = BackupFolder::Points.of(&from);
        let newest = stored::paths(&self.tiering.store, &folder).filter(|path| path.ends_with("json")).last();
        if source.points.first() != newest && (nonce.is_some() || self.listing_faults() == 0) {
            self.history.violated("restored", format!("the restore does not see the point {newest:?}"));
        }
        // The operator accepts no inconsistent point, and names one if two clusters have written the folder.
        let own = &mut self.restore;
        source.points.retain(|path| own.truth.promises.contains_key(path));
        let first = source.points.first()?;
        let point = own.truth.reused.contains(lost).then(|| own.named.get_or_insert_with(|| first.clone()).clone());
        Some(Plan::new(source, RestoreChoices { point, ..RestoreChoices::default() }, present))
    }

    /// Copies or claims the records, and compares them with the point's.
    fn transfer_records(&mut self, mut plan: Plan) -> Option<Plan> {
        self.with_archive(|archive| {
            if plan.is_copy() {
                plan.copy(archive, archive, OBJECT_MEBIBYTES, IN_TURN)
            } else {
                plan.claim(archive, IN_TURN)
            }
        })?;
        let (path, _) = plan.point.as_ref()?;
        let exists = |name: &str| self.newest.iter().any(|image| image.topic(name).is_some());
        if let Some(content) = self.restore.truth.points.held.get(path)
            && let Err(why) = content.check_records(&plan, &self.tiering.store, exists)
        {
            self.history.violated("pinned", format!("the restore of {path}: {why}"));
        }
        Some(plan)
    }

    fn choose(&mut self, mut plan: Plan) -> Option<Plan> {
        self.with_archive(|archive| plan.choose(archive, IN_TURN))?;
        if let Some((path, cause)) =
            plan.rejected.iter().find(|(path, _)| self.restore.truth.points.held.contains_key(*path))
        {
            self.history.violated("restored", format!("the point {path} is not whole: {cause}"));
        }
        let (path, point) = plan.point.as_ref()?;
        self.trace.line(self.micros(), format_args!("restore of {path} into {}: {:?}", plan.generation, point.ends));
        self.restore.facts = self.restore.truth.promises[path].iter().map(|fact| (0, *fact)).collect();
        self.book.replace(self.restore.truth.books[path].clone());
        let mut ends = point.ends.values().flat_map(|ends| ends.values());
        self.history.coverage.count(Case::OpenAtPoint, ends.any(|end| end.undecided.is_some_and(|at| at < end.end)));
        self.note_later(&plan);
        Some(plan)
    }

    /// Notes the objects with records after the point, which must stay in the store.
    fn note_later(&mut self, plan: &Plan) {
        let store = Mutex::new(self.tiering.store.clone());
        let archive = Archive(&|request| store.lock().unwrap_or_else(std::sync::PoisonError::into_inner).call(request));
        let lasting = plan.topics.iter().filter(|topic| !careless::TOPICS.contains(&topic.saved.name.as_str()));
        for topic in lasting.filter(|topic| !topic.checked.exists) {
            for (folder, (number, origin)) in topic.saved.folder.iter().cycle().zip((0..).zip(&topic.origins)) {
                let place = PartitionPath::new(folder, number);
                let survey = archive.survey(&place).unwrap_or_default();
                let later = survey.entries.iter().filter(|entry| entry.base >= origin.offsets.end);
                let later: Vec<_> = later.map(|entry| place.data(entry.name)).collect();
                self.history.coverage.count(Case::LaterRecords, !later.is_empty());
                self.history.coverage.count(Case::DeletedInput, origin.offsets.start < survey.manifest.log_start);
                // An earlier run that changed nothing may have chosen an older point.
                survey.entries.iter().for_each(|entry| _ = self.restore.truth.later.remove(&place.data(entry.name)));
                self.restore.truth.later.extend(later);
            }
        }
    }
}

/// Loses the cluster at a random moment after its first point, or during its restore.
async fn lose(handle: Handle, losses: usize, has_queue: bool) {
    handle.until(|world| world.phase != Phase::Setup).await;
    let is_early = losses > 0 && handle.with(|world| world.rng.chance(50)).await;
    if !is_early {
        if has_queue {
            handle.until(World::has_saved_job).await;
        } else if handle.with(|world| world.rng.chance(85)).await {
            handle.until(World::has_ordered).await;
        }
        handle.until(World::has_point).await;
    }
    handle.pause(handle.with(|world| world.rng.pick(&[400_000, 1_500_000, 3_000_000])).await).await;
    handle.until(may_be_lost).await;
    handle.act(move |world| {
        let has_point = world.has_point();
        world.history.coverage.count(Case::LostInRestore, !has_point);
        world.restore.truth.source = if has_point { losses } else { world.restore.truth.source };
        world.restore.is_lost = true;
    });
}

/// Whether the point to restore is a consistent one, which no deletion under way can hit.
fn may_be_lost(world: &World) -> bool {
    let truth = &world.restore.truth;
    let is_newest = world.points().next_back().is_some_and(|(path, _)| truth.promises.contains_key(path));
    is_newest || (truth.losses > 0 && !world.has_point())
}

/// Runs a cluster with the id of the lost one, until it has enough points to delete some.
async fn reuse_id(handle: Handle) {
    handle.until(|world| world.phase != Phase::Setup).await;
    create(&handle, jobs::ORDERS[0].0, 1).await;
    handle.spawn(Owner::Run("the careless operator"), careless::work(handle.clone()));
    handle.until(|world| world.restore.own_points.len() > 4).await;
    handle.act(|world| {
        world.history.coverage.count(Case::ReusedId, true);
        world.restore.is_lost = true;
    });
}

async fn operate(handle: Handle, losses: usize, options: RestoreOptions) {
    handle.until(|world| world.phase != Phase::Setup).await;
    handle.act(|world| world.restore.listings.rng = world.rng.split());
    while losses > 0 && restore(&handle).await.is_none() {
        handle.pause(300_000).await;
    }
    if options.has_queue {
        return queue::work(&handle, losses == options.losses).await;
    }
    if options.backs_up_all {
        handle.until(|world| world.newest.iter().any(|image| image.tiering().backs_up_all)).await;
    }
    for (name, partitions) in [("orders", 2), ("invoices", 2), (jobs::COPIES.0, 1), (numbers::EVENTS.0, 1)] {
        create(&handle, name, partitions).await;
    }
    let own = handle.clone();
    handle.spawn(Owner::Run("the source"), async move {
        persist(&own, jobs::order).await;
        own.act(|world| world.restore.has_all_orders = true);
    });
    if options.is_careless {
        handle.spawn(Owner::Run("the careless operator"), careless::work(handle.clone()));
    }
    let [job, copier, registrar, locker, connector] = [(); 5].map(|()| handle.clone());
    handle.spawn(Owner::Run("the connector"), async move {
        create(&connector, jobs::READINGS.0, 1).await;
        create(&connector, jobs::POSITIONS.0, 1).await;
        persist(&connector, jobs::connect).await;
    });
    handle.spawn(Owner::Run("the job"), async move { persist(&job, jobs::invoice).await });
    handle.spawn(Owner::Run("the copier"), async move { persist(&copier, jobs::copy).await });
    handle.spawn(Owner::Run("the registrar"), async move {
        create_late(&registrar, SCHEMAS).await;
        persist(&registrar, numbers::register).await;
    });
    handle.spawn(Owner::Run("the locker"), async move {
        create_late(&locker, numbers::LOCKS.0).await;
        persist(&locker, numbers::check_store).await;
        persist(&locker, numbers::lock).await;
    });
    if losses == options.losses {
        handle.until(World::has_ordered).await;
        handle.sleep(200_000).await;
        handle.act(|world| world.restore.is_closing = true);
        handle.until(|world| world.tasks.count_unfinished() == 1).await;
        persist(&handle, verdict::judge).await;
    }
}

/// In some runs the topic comes after the last backup, so the next cluster creates it anew.
async fn create_late(handle: &Handle, name: &'static str) {
    handle
        .pause(
            handle
                .with(|world| if world.restore.truth.losses == 0 { world.rng.pick(&[1, 1, 1_500_000]) } else { 1 })
                .await,
        )
        .await;
    create(handle, name, 1).await;
}

/// Creates a topic unless the cluster has it.
pub(super) async fn create(handle: &Handle, name: &'static str, partitions: i32) {
    let own = handle.with(|world| world.options.tiered).await;
    let is_tiered =
        handle.with(|world| world.options.restore.is_none_or(|own| !own.backs_up_all) || world.rng.chance(50)).await;
    let mut configs = vec![("flush.messages", "1".to_owned()), ("segment.bytes", "32000".to_owned())];
    if name == numbers::LOCKS.0 {
        let values = [("cleanup.policy", "compact"), ("conditional.append.enable", "true"), ("segment.ms", "100")];
        configs.extend(values.map(|(key, value)| (key, value.to_owned())));
        configs.extend(own.map(|own| ("remote.segment.ms", own.segment_ms.to_string())));
    } else {
        let kind = if name == careless::COMPACTED { TopicKind::Compacted } else { TopicKind::Plain };
        configs.extend(own.iter().filter(|_| is_tiered).flat_map(|own| own.topic(kind)));
        configs.extend((kind == TopicKind::Compacted).then(|| ("cleanup.policy", "compact".to_owned())));
        configs.extend(careless::TOPICS.contains(&name).then(|| ("segment.ms", "100".to_owned())));
    }
    let configs = configs.into_iter().map(|(key, value)| (key.to_owned(), Some(value))).collect();
    let topics = vec![NewTopic { partitions, configs, ..NewTopic::with_defaults(name) }];
    let command = match name {
        SCHEMAS => Command::EnsureInternalTopic { name: name.to_owned() },
        _ => Command::CreateTopics(CreateTopics { topics, validate_only: false }),
    };
    while handle.with(move |world| world.newest.iter().all(|image| image.topic(name).is_none())).await {
        let command = command.clone();
        let submit = async |host: &Host| match host.send_command(command).await {
            CommandResult::CreatedTopics(items) if items.iter().all(|(_, outcome)| outcome.is_ok()) => Ok(()),
            CommandResult::InternalTopic { .. } => Ok(()),
            other => Err(format!("{other:?}")),
        };
        run(handle, submit).await;
        handle.sleep(1_000).await;
    }
}

async fn step(handle: &Handle, step: Step) -> Option<millrace_backup::restore::StepResult> {
    run(handle, async |host| take_step(&Broker::new(host), step, &drop).await).await
}

async fn check(handle: &Handle, mut plan: Plan) -> Option<Plan> {
    for at in 0..plan.topics.len() {
        plan.topics[at].checked = step(handle, plan.step(at, true)).await?;
    }
    Some(plan)
}

/// One run of the command.
async fn restore(handle: &Handle) -> Option<()> {
    let present = step(handle, Step::Survey).await?.present;
    let plan = handle.with(|world| world.read_source(present)).await?;
    let mut plan = check(handle, handle.with(|world| world.choose(plan)).await?).await?;
    if plan.is_copy() {
        plan.generation = step(handle, plan.register_step()).await?.generation;
        for at in 0..plan.topics.len() {
            if let Some(copy) = plan.copy_step(at) {
                plan.topics[at].checked = step(handle, copy).await?;
            }
        }
    } else {
        step(handle, Step::Begin { generation: plan.generation }).await?;
    }
    let plan = handle.with(|world| world.transfer_records(plan)).await?;
    for at in 0..plan.topics.len() {
        step(handle, plan.step(at, false)).await?;
    }
    for (group, saved) in plan.offsets().0 {
        if saved.is_share {
            step(handle, Step::ShareGroup { id: group, group: saved, backup: None }).await?;
            continue;
        }
        for (topic, number, offset, _) in saved.offsets {
            persist(handle, async |client| client.commit(&group, (&topic, number), offset).await).await;
        }
    }
    step(handle, Step::End).await?;
    run(handle, async |host: &Host| point::request(&Broker::new(host), host.now().wall, None).await).await?;
    handle.until(World::has_point).await;
    for case in [Case::Restored, if plan.is_copy() { Case::RestoredByCopy } else { Case::TakenOver }] {
        handle.act(move |world| world.history.coverage.count(case, true));
    }
    Some(())
}
