//! The careless operator makes mistakes and undoes them. No other application uses his topics.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use millrace_backup::point;
use millrace_backup::undo::{self, Order, State};
use millrace_host::Clock;
use millrace_metadata::{
    Command, CommandResult, ConfigOperation, ConfigOperationKind, ConfigResource, DeleteTopics, Image, ResourceChange,
    SetConfigs, TopicRef,
};
use millrace_types::{Offset, TopicId};

use super::client::{Client, persist};
use super::host::Broker;
use super::operator::create;
use crate::coverage::Case;
use crate::invariant::pinned::Content;
use crate::ledger::Record;
use crate::world::host::{Host, run};
use crate::world::tasks::Handle;
use crate::world::{Phase, World};

const PLAIN: &str = "careless-plain";
pub(super) const COMPACTED: &str = "careless-compacted";
/// The new name of an undo.
const RENAMED: &str = "careless-renamed";
pub(super) const TOPICS: [&str; 3] = [PLAIN, COMPACTED, RENAMED];
/// The id of the group and of the producer.
const NAME: &str = "careless";

/// The number of actions in one cluster.
const ROUNDS: usize = 10;
/// A deposed coordinator can still answer. So a wrong offset counts only after this many answers without faults.
const STALE_ANSWERS: u32 = 30;

#[derive(Debug, Clone, Copy)]
enum Action {
    DeleteTopic,
    DeleteAndUndo,
    Configure(&'static [(&'static str, &'static str)]),
    DeleteRecords,
    ResetGroup,
    NamePoint,
    Replace,
    Rename,
    Drill,
}

/// So many of the first [`ACTIONS`] change a topic or its group.
const MISTAKES: usize = 8;
const ACTIONS: [Action; 12] = [
    Action::DeleteTopic,
    Action::DeleteAndUndo,
    Action::Configure(&[("retention.ms", "100"), ("local.retention.ms", "1")]),
    Action::Configure(&[("retention.bytes", "1")]),
    Action::Configure(&[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]),
    Action::Configure(&[("remote.storage.enable", "true"), ("retention.ms", "-1"), ("retention.bytes", "-1")]),
    Action::DeleteRecords,
    Action::ResetGroup,
    Action::NamePoint,
    Action::Replace,
    Action::Rename,
    Action::Drill,
];

/// A request without an answer can take effect at any later time, also on a topic that has returned.
struct Careless {
    handle: Handle,
    /// The topics of such requests.
    doubtful_topics: BTreeSet<&'static str>,
    /// The offsets of such commits.
    doubtful_offsets: BTreeSet<Offset>,
}

pub(super) async fn work(handle: Handle) {
    let mut operator = Careless::new(&handle);
    for round in 0..ROUNDS {
        let (topic, action, interval_ms) = handle
            .with(|world| {
                let interval_ms = world.options.restore.map_or(1, |own| own.interval_ms);
                (world.rng.pick(&[PLAIN, PLAIN, COMPACTED]), world.rng.pick(&ACTIONS), interval_ms)
            })
            .await;
        let last = operator.fill(topic).await;
        handle.pause(500 * interval_ms).await;
        operator.step(action, topic, last, round).await;
    }
}

/// Makes mistakes in one topic during an upgrade. After it, makes one in the other topic, and undoes that.
pub(in crate::world) async fn err_through_upgrade(handle: Handle) {
    let mut operator = Careless::new(&handle);
    let [early, late] = handle.with(|world| world.rng.pick(&[[PLAIN, COMPACTED], [COMPACTED, PLAIN]])).await;
    let mistake = |world: &mut World| world.rng.pick(&ACTIONS[..MISTAKES]);
    let saved = operator.fill(late).await;
    while !handle.with(|world| world.has_upgraded()).await {
        let last = operator.fill(early).await;
        let action = handle.with(mistake).await;
        operator.step(action, early, last, 0).await;
        handle.act(|world| world.history.coverage.count(Case::EarlyMistake, world.may_return()));
        handle.pause(1_500_000).await;
    }
    let is_saved = move |world: &mut World| {
        world.restore.truth.points.held.values().any(|content| content.log(late, 0).offsets.end > saved)
    };
    while !handle.with(is_saved).await {
        handle.sleep(40_000).await;
    }
    let undo = handle.with(|world| world.rng.pick(&[Action::Replace, Action::Replace, Action::Rename])).await;
    for action in [handle.with(mistake).await, undo] {
        operator.step(action, late, saved, 0).await;
    }
}

/// Writes a transaction, and then two plain records. Returns the offset of the second.
async fn write(client: &Client, topic: &'static str) -> Option<Offset> {
    // An earlier deletion may have taken effect only now.
    create(&client.handle, topic, 1).await;
    let place = (topic, 0);
    let values = client.handle.with(|world| [(); 4].map(|()| world.rng.number())).await;
    let mut producer = client.producer(NAME).await?;
    client.begin(&producer, [place]).await?;
    client.send(place, &values[..2], Some(&mut producer)).await?;
    client.end(&producer, client.chance(60).await).await?;
    Some(client.send(place, &values[2..], None).await? + 1)
}

impl Careless {
    fn new(handle: &Handle) -> Self {
        Self { handle: handle.clone(), doubtful_topics: BTreeSet::new(), doubtful_offsets: BTreeSet::new() }
    }

    /// Writes to `topic`, and commits the last offset, which it returns.
    async fn fill(&mut self, topic: &'static str) -> Offset {
        create(&self.handle, topic, 1).await;
        let last = persist(&self.handle, async |client| write(client, topic).await).await;
        self.commit(topic, last).await;
        last
    }

    async fn step(&mut self, action: Action, topic: &'static str, last: Offset, round: usize) {
        self.handle.act(move |world| world.trace.line(world.micros(), format_args!("careless {action:?} of {topic}")));
        if self.act(action, topic, last, round).await.is_none() {
            self.doubtful_topics.insert(if matches!(action, Action::Rename) { RENAMED } else { topic });
        }
    }

    /// Returns `None` if the outcome is unknown.
    async fn act(&mut self, action: Action, topic: &'static str, last: Offset, round: usize) -> Option<()> {
        let deletion = Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(topic.to_owned())] });
        match action {
            Action::DeleteTopic => self.submit(deletion).await?,
            Action::DeleteAndUndo => {
                self.submit(deletion).await?;
                self.undo(topic, topic).await?;
            }
            Action::Configure(values) => {
                let values = values
                    .iter()
                    .map(|&(key, value)| (key.to_owned(), ConfigOperationKind::Set, Some(value.to_owned())));
                let operation = ConfigOperation::Incremental(values.collect());
                let resources = vec![ResourceChange { resource: ConfigResource::Topic(topic.to_owned()), operation }];
                self.submit(Command::SetConfigs(SetConfigs { resources, validate_only: false })).await?;
            }
            Action::DeleteRecords => {
                persist(&self.handle, async |client| Some(client.delete((topic, 0), last).await)).await?;
            }
            Action::ResetGroup => {
                let offset = self.handle.with(|world| world.rng.pick(&[0, 1_000])).await;
                self.commit(topic, offset).await;
            }
            Action::NamePoint => {
                let name = format!("round-{round}");
                let request =
                    async move |host: &Host| point::request(&Broker::new(host), host.now().wall, Some(&name)).await;
                run(&self.handle, request).await;
            }
            Action::Replace => self.undo(topic, topic).await?,
            Action::Rename => self.undo(topic, RENAMED).await?,
            Action::Drill => self.handle.act(|world| world.run_drills(30)),
        }
        Some(())
    }

    async fn submit(&self, command: Command) -> Option<()> {
        let submit = async move |host: &Host| match host.send_command(command).await {
            CommandResult::Failed(error) => Err(error.message),
            _ => Ok(()),
        };
        run(&self.handle, submit).await
    }

    async fn commit(&mut self, topic: &'static str, offset: Offset) {
        let result = persist(&self.handle, async |client| Some(client.commit(NAME, (topic, 0), offset).await)).await;
        self.doubtful_offsets.extend(result.is_none().then_some(offset));
    }

    /// Brings `topic` back from any point as `name`, and checks the result.
    async fn undo(&self, topic: &'static str, name: &'static str) -> Option<()> {
        let handle = &self.handle;
        let Some((path, content)) = handle.with(move |world| world.any_point_with(topic)).await else {
            return Some(());
        };
        let (image, state) = run_undo(handle, &path, topic, name).await?;
        if self.doubtful_topics.contains(name) {
            return Some(());
        }
        let is_done = state == Some((State::Done, path.clone()));
        let result = match image.topic(name).filter(|_| is_done) {
            Some(new) => self.check(&content, topic, name, new.id).await,
            None => Err(format!("it ends with {state:?}")),
        };
        handle.act(move |world| match result {
            Ok(()) => world.history.coverage.count(if topic == name { Case::Undo } else { Case::RenamingUndo }, true),
            // The point can expire before the executor learns of the order.
            Err(_) if !is_done && !world.restore.truth.points.held.contains_key(&path) => {}
            Err(why) => world.history.violated("pinned", format!("the undo of {topic} as {name} from {path}: {why}")),
        });
        Some(())
    }

    async fn check(&self, content: &Content, topic: &str, name: &'static str, id: TopicId) -> Result<(), String> {
        let handle = &self.handle;
        let log = content.log(topic, 0);
        let served = persist(handle, async |client| read(client, name, id, log.offsets.start).await).await;
        log.check_served(&served, topic == COMPACTED)?;
        let offsets = content.groups().remove(NAME).unwrap_or_default().offsets;
        let Some(&(_, _, held, _)) = offsets.iter().find(|(own, ..)| own == topic && own == name) else {
            return Ok(());
        };
        let mut answers = 0;
        loop {
            let found = persist(handle, async |client| client.position(NAME, (name, 0)).await).await;
            if found == held || self.doubtful_offsets.contains(&found) {
                handle.act(move |world| world.history.coverage.count(Case::UndoneOffset, found == held));
                return Ok(());
            }
            answers += u32::from(handle.with(|world| world.phase != Phase::Safety).await);
            if answers > STALE_ANSWERS {
                return Err(format!("the group has the offset {found} instead of {held}"));
            }
            handle.sleep(200_000).await;
        }
    }
}

/// Orders an undo from the point at `path`, and waits for its end. Returns `None` if the outcome is unknown.
pub(super) async fn run_undo(
    handle: &Handle,
    path: &str,
    topic: &str,
    name: &str,
) -> Option<(Arc<Image>, Option<(State, String)>)> {
    let order = Order {
        topic: topic.to_owned(),
        name: name.to_owned(),
        point: Some(path.to_owned()),
        replaces: true,
        accepts_loss: true,
        configs: ["retention.ms", "retention.bytes"].map(|key| (key.to_owned(), "-1".to_owned())).to_vec(),
        ..Order::default()
    };
    let submit =
        async move |host: &Host| undo::order(&Broker::new(host), &order).await.map(|_| host.directory.image().epoch());
    let epoch = run(handle, submit).await?;
    loop {
        let image = handle.with(|world| world.newest.clone()).await?;
        let state = undo::state(&image, name);
        if image.epoch() >= epoch && !matches!(state, Some((State::Running, _))) {
            return Some((image, state));
        }
        handle.sleep(40_000).await;
    }
}

/// Reads the topic to its end, unless the client knows an earlier one of that name.
async fn read(client: &Client, name: &'static str, id: TopicId, start: Offset) -> Option<Vec<Record>> {
    client.leader((name, 0)).filter(|(_, known)| *known == id.0)?;
    let records = client.read_to_end((name, 0), start).await?.into_iter();
    Some(records.map(|one| Record { offset: one.offset, key: one.key, value: one.value, id: None }).collect())
}

impl World {
    pub(super) fn any_point_with(&mut self, topic: &str) -> Option<(String, Rc<Content>)> {
        let own = self.restore.truth.points.held.iter().filter(|(path, _)| self.restore.own_points.contains(*path));
        let all: Vec<_> = own.filter(|(_, content)| content.point.saved(topic).is_some()).collect();
        self.rng.choose(&all).map(|&(path, content)| (path.clone(), Rc::clone(content)))
    }
}
