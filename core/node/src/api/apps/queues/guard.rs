//! Refuses the parts of a request that would harm jobs which exist (queues Q15).
//!
//! The coordinators tell where their queues stand, and then the leaders tell where the logs end. In this order, a job
//! that was sent before the request is never overlooked.
//!
//! If the deletion of a dead-letter topic passes, the check is repeated while the coordinators hold back new dead
//! letters (queues Q20). The first round holds nothing, so a deletion that it refuses delays no job.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteRecordsRequest, DeleteShareGroupOffsetsRequest, GroupId,
};
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::{JobCounts, Refusal, ShareCall};
use millrace_metadata::config::{QUEUE_GUARD_ENABLE, SHARE_AUTO_OFFSET_RESET, SHARE_GUARD_ENABLE};
use millrace_metadata::stakes::{self, Jobs, Place, Stake};
use millrace_metadata::{CONSUMER_OFFSETS, Command, CommandResult, ConfigResource, Image, ItemError, TopicRef};
use millrace_types::acl::Operation;
use millrace_types::shell::fill;
use millrace_types::{ErrorCode, Offset, TopicId, TopicPartition};

use crate::api::access::Resource;
use crate::api::{Context, Step, gather};
use crate::call::{Answer, Call};
use crate::wire::WireError;

/// How long the coordinators have to answer, and then the leaders.
const WAIT: Duration = Duration::from_secs(2);
/// The most stakes and partitions that one request asks about. Transactions share the bound of routed calls with it.
const MAX_CALLS: usize = 10_000;

/// The offset of a group's oldest unfinished job in each partition that it has begun, and whether it is at work there.
type Starts = BTreeMap<TopicPartition, (Offset, bool)>;

/// The stakes of a request's items.
pub(in crate::api) struct Guard<K> {
    items: BTreeMap<K, Vec<Stake>>,
    count: usize,
    /// The queues that must hold back their dead letters, each with their topic. It is empty in the first round.
    holds: BTreeMap<Arc<str>, TopicId>,
    refused: BTreeMap<K, ItemError>,
}

impl<K: Ord + Send + 'static> Guard<K> {
    const fn new() -> Self {
        Self { items: BTreeMap::new(), count: 0, holds: BTreeMap::new(), refused: BTreeMap::new() }
    }

    /// Adds an item that the client may change, unless it is known.
    fn add(&mut self, item: K, stakes: impl FnOnce() -> Vec<Stake>) {
        if self.items.contains_key(&item) || self.refused.contains_key(&item) {
            return;
        }
        let stakes = stakes();
        if self.count + stakes.len() > MAX_CALLS {
            let text = "The request concerns too many queues. Split it.";
            self.refused.insert(item, ItemError::new(ErrorCode::PolicyViolation, text));
        } else {
            self.count += stakes.len();
            self.items.insert(item, stakes);
        }
    }

    /// Calls `next` with the refused items. Without stakes, that happens at once.
    pub(in crate::api) fn check<F>(self, cx: &mut Context<'_>, next: F) -> Result<Step, WireError>
    where
        F: FnOnce(&mut Context<'_>, BTreeMap<K, ItemError>) -> Result<Step, WireError> + Send + 'static,
    {
        let Self { mut items, mut refused, holds, count } = self;
        let image = cx.image();
        items.retain(|_, stakes| !stakes.is_empty());
        let groups: BTreeSet<Arc<str>> = items.values().flatten().map(Stake::reader).collect();
        let ask = |group: &Arc<str>| {
            let call = holds.get(group).copied().map_or(ShareCall::CountJobs, ShareCall::HoldDeadLetters);
            RoutedCall::Share { group: group.clone(), body: call.encode() }
        };
        let calls: Vec<_> =
            if image.topic(CONSUMER_OFFSETS).is_some() { groups.iter().map(ask).collect() } else { Vec::new() };
        let held_since = (!holds.is_empty()).then_some(cx.now.instant);
        let deadline = cx.now.instant.after(WAIT);
        gather::until(cx, calls.into_iter().map(Call::Routed), deadline, move |cx, answers| {
            let answers = answers.into_iter().map(starts).chain(std::iter::repeat(Some(Starts::new())));
            let starts = groups.into_iter().zip(answers).filter_map(|(group, it)| Some((group, it?))).collect();
            let mut facts = Facts { image, starts, logs: BTreeMap::new() };
            let asked: BTreeSet<_> = items.values().flatten().flat_map(|stake| facts.partitions(stake)).collect();
            let calls: Vec<_> = asked.iter().take(MAX_CALLS).map(|at| RoutedCall::HighWatermark(*at)).collect();
            let deadline = cx.now.instant.after(WAIT);
            gather::until(cx, calls.into_iter().map(Call::Routed), deadline, move |cx, answers| {
                facts.logs = asked.into_iter().zip(answers).filter_map(|(at, it)| Some((at, log(it)?))).collect();
                // After a stall of this broker, the holds could end before the deletion.
                if held_since.is_some_and(|since| cx.now.instant.since(since) > 3 * WAIT) {
                    facts.starts.clear();
                }
                let mut passed: BTreeMap<K, Vec<Stake>> = BTreeMap::new();
                for (item, stakes) in items {
                    let error = stakes.iter().find_map(|stake| refusal(cx, stake, facts.has_jobs(stake)));
                    match error {
                        Some(error) => _ = refused.insert(item, error),
                        None => _ = passed.insert(item, stakes),
                    }
                }
                let holds: BTreeMap<_, _> = passed.values().flatten().filter_map(|stake| facts.hold(stake)).collect();
                if held_since.is_some() || holds.is_empty() {
                    return next(cx, refused);
                }
                Self { items: passed, count, holds, refused }.check(cx, next)
            })
        })
    }
}

fn starts(answer: Answer) -> Option<Starts> {
    match answer.routed() {
        RoutedAnswer::Data(body) => {
            let row = |it: &JobCounts| (it.partition, (it.start, it.workers > 0 || it.running > 0 || it.dead > 0));
            Some(JobCounts::decode(&body).ok()?.iter().map(row).collect())
        }
        RoutedAnswer::Failed(ErrorCode::GroupIdNotFound) => Some(Starts::new()),
        _ => None,
    }
}

/// The start and the high watermark of a log.
fn log(answer: Answer) -> Option<(Offset, Offset)> {
    let RoutedAnswer::Data(body) = answer.routed() else { return None };
    let (end, rest) = body.split_first_chunk()?;
    Some((rest.first_chunk().copied().map_or(0, Offset::from_be_bytes), Offset::from_be_bytes(*end)))
}

/// The answers that have come.
struct Facts {
    image: Arc<Image>,
    starts: BTreeMap<Arc<str>, Starts>,
    logs: BTreeMap<TopicPartition, (Offset, Offset)>,
}

impl Facts {
    /// The queue and its dead-letter topic, if `stake` is about the deletion of that topic.
    fn hold(&self, stake: &Stake) -> Option<(Arc<str>, TopicId)> {
        if stake.jobs != Jobs::Active {
            return None;
        }
        let name = stake.guard.as_deref()?;
        Some((Arc::clone(&stake.queue), self.image.topic(name)?.id))
    }

    fn partitions(&self, stake: &Stake) -> Vec<TopicPartition> {
        let topics: BTreeSet<TopicId> = match stake.place {
            Place::Below(partition, _) => return vec![partition],
            Place::Topic(id) => BTreeSet::from([id]),
            Place::Anywhere => {
                let read = self.starts.get(&stake.queue).into_iter().flatten().map(|(at, _)| at.topic);
                read.chain(self.image.queue_topics(&stake.queue).into_iter().map(|topic| topic.id)).collect()
            }
        };
        let topics = topics.into_iter().filter_map(|id| self.image.topic_by_id(id));
        topics.flat_map(|it| (0..it.partition_count()).map(move |at| TopicPartition::new(it.id, at))).collect()
    }

    /// Whether the jobs of `stake` exist; `None` if an answer is missing.
    fn has_jobs(&self, stake: &Stake) -> Option<bool> {
        let starts = self.starts.get(&stake.reader())?;
        if stake.jobs == Jobs::Active && !starts.values().any(|(_, is_active)| *is_active) {
            return Some(false);
        }
        let own = self.image.group_configs().get(&*stake.queue);
        let reset = own.and_then(|own| own.get(SHARE_AUTO_OFFSET_RESET.name));
        let takes_old = stake.jobs == Jobs::Dead || reset.is_some_and(|it| it != "latest");
        let below = if let Place::Below(_, offset) = stake.place { offset } else { Offset::MAX };
        for at in self.partitions(stake) {
            let start = match (starts.get(&at), stake.jobs) {
                (Some(_), Jobs::NotBegun) | (None, Jobs::Begun) => continue,
                (Some((start, _)), _) => *start,
                // A group reads an added partition from its beginning.
                (None, _) if takes_old || starts.contains_key(&TopicPartition::new(at.topic, 0)) => 0,
                (None, _) => continue,
            };
            if start < below && self.logs.get(&at).map(|(first, end)| start.max(*first) < below.min(*end))? {
                return Some(true);
            }
        }
        Some(false)
    }
}

fn refusal(cx: &Context<'_>, stake: &Stake, has_jobs: Option<bool>) -> Option<ItemError> {
    let Stake { queue, harm, .. } = stake;
    let (state, remedy) = match stake.jobs {
        Jobs::Dead => ("dead", "Send them again or discard them with `millrace queue redrive GROUP`"),
        _ => ("unfinished", "Let them finish, or remove them with `millrace queue purge GROUP`"),
    };
    let (code, has, remedy) = match has_jobs {
        Some(false) => return None,
        Some(true) => (ErrorCode::PolicyViolation, "has", remedy),
        None => (ErrorCode::RequestTimedOut, "may have", "Its coordinator or a leader does not answer, so try again"),
    };
    let is_visible = cx.allows(Operation::Describe, Resource::Group(queue));
    let (queue, remedy) = if is_visible {
        (format!("Queue '{queue}'"), fill(remedy, &[("GROUP", queue)]))
    } else {
        ("A queue".to_owned(), remedy.to_owned())
    };
    let force = match &stake.guard {
        Some(topic) => format!("{QUEUE_GUARD_ENABLE}=false for topic '{topic}'"),
        None => format!("{SHARE_GUARD_ENABLE}=false for the group"),
    };
    let text = format!("{queue} {has} {state} jobs, which {harm}. {remedy}. To force the change, first set {force}.");
    Some(ItemError::new(code, text))
}

/// The refusal of a request that succeeds or fails as a whole.
pub(in crate::api) fn first<K>(refused: &BTreeMap<K, ItemError>) -> Option<Refusal> {
    refused.values().next().map(|error| Refusal::new(error.code, &error.message))
}

/// The stakes of deleting the `groups` that the client may delete.
pub(in crate::api) fn of_group_deletions(cx: &Context<'_>, groups: &[GroupId]) -> Guard<GroupId> {
    let image = cx.image();
    let mut guard = Guard::new();
    for id in groups {
        if image.is_queue(id) && cx.allows(Operation::Delete, Resource::Group(id)) {
            guard.add(id.clone(), || stakes::of_forgetting(&image, id, Place::Anywhere));
        }
    }
    guard
}

/// The stakes of making a share group forget the topics of `request`.
pub(in crate::api) fn of_offset_deletions(
    cx: &Context<'_>,
    request: &DeleteShareGroupOffsetsRequest,
) -> Guard<TopicId> {
    let image = cx.image();
    let id = &request.group_id;
    let mut guard = Guard::new();
    if !cx.allows(Operation::Delete, Resource::Group(id)) {
        return guard;
    }
    for topic in request.topics.iter().filter_map(|named| image.topic(&named.topic_name)) {
        if cx.allows(Operation::Read, Resource::Topic(&topic.name)) {
            guard.add(topic.id, || stakes::of_forgetting(&image, id, Place::Topic(topic.id)));
        }
    }
    guard
}

/// The beginning of the client id of a link. Any client can choose it, or send a state of deliveries. That gives no
/// permission: the ACLs of this request also allow it to accept every job. The guard only prevents mistakes.
const LINK_CLIENT_ID: &str = "millrace-mirror-";

/// The stakes of setting the start offsets of `request`.
pub(in crate::api) fn of_start_offsets(
    cx: &Context<'_>,
    request: &AlterShareGroupOffsetsRequest,
) -> Guard<TopicPartition> {
    let image = cx.image();
    let id = &request.group_id;
    let mut guard = Guard::new();
    // A link that moves a queue back skips the jobs that the other cluster has finished.
    let is_link = cx.client_id.starts_with(LINK_CLIENT_ID);
    if is_link || !image.is_queue(id) || !cx.allows(Operation::Read, Resource::Group(id)) {
        return guard;
    }
    for named in &request.topics {
        let topic = image.topic(&named.topic_name).filter(|it| cx.allows(Operation::Read, Resource::Topic(&it.name)));
        let Some(topic) = topic else { continue };
        for wanted in named.partitions.iter().filter(|it| topic.assignment(it.partition_index).is_some()) {
            let at = TopicPartition::new(topic.id, wanted.partition_index);
            guard.add(at, || stakes::of_start(&image, id, at, wanted.start_offset));
        }
    }
    guard
}

/// The offset for which -1 stands in each guarded partition: its end before the check, since no guard sees later jobs.
/// It is `None` if this broker does not know that end.
pub(in crate::api) type Ends = BTreeMap<TopicPartition, Option<Offset>>;

/// The stakes of deleting the records of `request`, by partition and offset.
pub(in crate::api) fn of_record_deletions(
    cx: &Context<'_>,
    request: &DeleteRecordsRequest,
) -> (Guard<(TopicPartition, Offset)>, Ends) {
    let image = cx.image();
    let mut guard = Guard::new();
    let mut of_topics = BTreeMap::new();
    let mut ends = Ends::new();
    for named in request.topics.iter().filter(|it| cx.allows(Operation::Delete, Resource::Topic(&it.name))) {
        let Some(topic) = image.topic(&named.name) else { continue };
        let whole =
            of_topics.entry(topic.id).or_insert_with(|| stakes::of_deletion(&image, topic, Place::Topic(topic.id)));
        if whole.is_empty() {
            continue;
        }
        for wanted in &named.partitions {
            let at = TopicPartition::new(topic.id, wanted.partition_index);
            let view = cx.directory.partition(&at).filter(|it| it.leader_epoch().is_some() && it.reports_latest());
            ends.insert(at, view.map(|view| view.log.high_watermark()));
            let place = Place::Below(at, if wanted.offset == -1 { Offset::MAX } else { wanted.offset });
            guard.add((at, wanted.offset), || whole.iter().map(|it| Stake { place, ..it.clone() }).collect());
        }
    }
    (guard, ends)
}

/// An item of a command.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::api) enum Item {
    Deletion(TopicRef),
    Growth(String),
    Settings(ConfigResource),
}

/// The stakes of `command`. Its plan refuses an item that is named twice.
pub(in crate::api) fn of_command(image: &Image, command: &Command) -> Guard<Item> {
    let mut guard = Guard::new();
    match command {
        Command::DeleteTopics(request) => {
            for named in &request.topics {
                let topic = match named {
                    TopicRef::Name(name) => image.topic(name),
                    TopicRef::Id(id) => image.topic_by_public_id(*id),
                };
                let Some(topic) = topic else { continue };
                guard.add(Item::Deletion(named.clone()), || stakes::of_topic_deletion(image, topic));
            }
        }
        Command::CreatePartitions(request) => {
            for new in &request.topics {
                let Some(topic) = image.topic(&new.name).filter(|it| it.partition_count() < new.count) else {
                    continue;
                };
                guard.add(Item::Growth(new.name.clone()), || stakes::of_growth(image, topic));
            }
        }
        Command::SetConfigs(request) => {
            for change in &request.resources {
                guard.add(Item::Settings(change.resource.clone()), || stakes::of_settings(image, change));
            }
        }
        _ => {}
    }
    guard
}

/// The items that were taken out of a command.
pub(in crate::api) struct Withheld {
    refused: BTreeMap<Item, ItemError>,
    /// All resources of the request, whose results keep its order.
    order: Vec<ConfigResource>,
}

impl Withheld {
    /// Takes the `refused` items out of `command`.
    pub(in crate::api) fn take(command: &mut Command, refused: BTreeMap<Item, ItemError>) -> Self {
        let passes = |item: Item| !refused.contains_key(&item);
        let mut order = Vec::new();
        match command {
            _ if refused.is_empty() => {}
            Command::DeleteTopics(request) => request.topics.retain(|it| passes(Item::Deletion(it.clone()))),
            Command::CreatePartitions(request) => request.topics.retain(|it| passes(Item::Growth(it.name.clone()))),
            Command::SetConfigs(request) => {
                order.extend(request.resources.iter().map(|it| it.resource.clone()));
                request.resources.retain(|it| passes(Item::Settings(it.resource.clone())));
            }
            _ => {}
        }
        Self { refused, order }
    }

    /// Adds their refusals to the `result` of the other items.
    pub(in crate::api) fn complete(self, mut result: CommandResult) -> CommandResult {
        if let CommandResult::SetConfigs(all) = &mut result {
            let mut planned = std::mem::take(all).into_iter();
            for resource in self.order {
                let error = self.refused.get(&Item::Settings(resource.clone()));
                all.extend(error.map(|error| (resource, Err(error.clone()))).or_else(|| planned.next()));
            }
            all.extend(planned);
        }
        for (item, error) in self.refused {
            match (&mut result, item) {
                (CommandResult::DeletedTopics(all), Item::Deletion(topic)) => all.push((topic, Err(error))),
                (CommandResult::CreatedPartitions(all), Item::Growth(name)) => all.push((name, Err(error))),
                _ => {}
            }
        }
        result
    }
}
