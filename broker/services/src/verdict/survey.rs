//! Finds the problems of a cluster, and counts the partitions that each affects. One survey serves all users.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::concern::Concern;
use millrace_cluster::vitals::Degradation;
use millrace_cluster::{Directory, Leader};
use millrace_host::Pool;
use millrace_metadata::config::AckPolicy;
use millrace_metadata::membership::Feature;
use millrace_metadata::{Assignment, Image, Topic, awaits_witness, fatal_rack};
use millrace_types::{BrokerId, Instant, TopicId, TopicPartition};
use tokio::sync::Mutex;

use super::electing::is_electing;
use super::placement::{Note, Placement};
use super::report::{self, Corrupt, Fault, Report};
use crate::caller::Caller;
use crate::degraded;
use crate::error::ServiceError;
use crate::explain::Health;
use crate::mirrors::Alarm;
use crate::status::has_majority;
use crate::unmovable::Unmovable;

/// How long a survey is reused while no leader, in-sync set or session changes.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// A disk with fewer free bytes is full, even if no replica has been refused for long enough to say so.
pub(super) const MIN_FREE_BYTES: u64 = 1 << 20;

/// The most topics that a cause names.
const TOPICS_MAX: usize = 10;

/// A cause of ill health. Among equally bad ones, the first explains the later ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Problem {
    /// This broker reaches no majority of the acceptors.
    NoMajority,
    /// The metadata log of a broker has stopped, for this reason.
    Halted(BrokerId, String),
    Down(BrokerId),
    /// An operation cannot move partitions off a broker that is down.
    Unmovable(Unmovable),
    /// A broker works much worse than its peers, or is still drained for that.
    Degraded {
        broker: BrokerId,
        is_over: bool,
        summary: String,
        advice: String,
    },
    /// The flushes of a broker take so many milliseconds, and its peers are no better.
    SlowDisk(BrokerId, u64),
    /// A reachable broker has sent no report, although its release can.
    NoReport(BrokerId),
    /// Two running brokers have no session with each other.
    Cut(BrokerId, BrokerId),
    Disk(BrokerId, Fault),
    /// Replicas or witnesses of a broker have stopped, because this invariant is violated.
    Violated(BrokerId, String),
    /// Replicas or witnesses of a broker are offline for this passing cause.
    Reopening(BrokerId, String),
    NoLeader,
    /// Partitions are in an election that has only just begun.
    Electing,
    /// Fewer replicas are in sync than `min.insync.replicas`, or the leader's disk takes no records.
    Unwritable,
    SetAside(BrokerId),
    /// A broker keeps so many logs that the metadata neither list nor have deleted. The text names the first.
    UnknownLogs(BrokerId, u64, String),
    /// A running broker has replicas that are out of sync.
    Behind(BrokerId),
    /// A broker cannot verify the remote store or upload to it, for this reason.
    Store(BrokerId, String),
    /// A broker cannot delete objects in the remote store, for this reason.
    Purge(BrokerId, String),
    RemoteRead(BrokerId, String),
    Backup(String),
    /// Errors keep a broker from copying the source.
    Link,
    Mirror(Alarm),
    /// The emergency reserve of a broker lacks so many bytes.
    ReserveMissing(BrokerId, u64),
    /// The readiness probe of a broker fails, for a reason that no other problem shows.
    NotReady(BrokerId, String),
    /// A broker does not trust its clock, for this reason.
    DeletionsHeld(BrokerId, String),
    /// The loss of one rack would stop partitions. True if the racks allow a better placement.
    RackSpread(bool),
    /// Partitions have one replica, although so many brokers could hold one.
    SingleCopy(usize),
    /// Partitions have two replicas and no witness. True if the cluster will add one.
    NoWitness(bool),
    /// Brokers have different values of this key.
    Differs(String),
    /// A broker lacks these safety switches, which other brokers have on.
    Unguarded(BrokerId, String),
    /// The cluster's values of these safety switches apply in place of a broker's own.
    Overridden(BrokerId, String),
}

/// The partitions that a problem affects.
#[derive(Debug, Default)]
pub(super) struct AffectedPartitions {
    pub(super) partitions: u64,
    pub(super) topics: Vec<Arc<str>>,
    /// The corrupt records, each with its topic and partition number.
    pub(super) corrupt: Vec<(Arc<str>, i32, Corrupt)>,
}

impl AffectedPartitions {
    /// Counts one partition of `topic`.
    pub(super) fn add(&mut self, topic: &Topic) {
        self.partitions += 1;
        if self.topics.last() != Some(&topic.name) {
            self.topics.push(Arc::clone(&topic.name));
        }
    }

    /// Returns the first topics that `is_visible` accepts. Users know their own topics better than the internal ones.
    pub(super) fn names(&self, is_visible: &dyn Fn(&str) -> bool) -> Vec<String> {
        let visible = self.topics.iter().filter(|name| is_visible(name));
        let (own, internal): (Vec<_>, Vec<_>) = visible.partition(|name| !name.starts_with("__"));
        own.into_iter().chain(internal).take(TOPICS_MAX).map(ToString::to_string).collect()
    }
}

/// The problems of the cluster at one time.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(super) problems: BTreeMap<Problem, AffectedPartitions>,
    /// The age in seconds of the newest restore point.
    pub(super) point_age: Option<u64>,
    pub(super) brokers: Brokers,
    /// The advice for each broker that is down.
    pub(super) for_down: BTreeMap<BrokerId, String>,
    pub(super) notes: Vec<Note>,
    /// The health of the worst partition of each topic that is not healthy.
    ill: BTreeMap<Arc<str>, Health>,
}

/// The last survey, with its time and the generation of the directory that it describes.
#[derive(Debug, Default)]
struct Surveys(Mutex<Option<(Instant, u64, Arc<Survey>)>>);

/// Returns a current survey. It is not filtered by the caller's ACLs.
pub(crate) async fn survey(caller: &Caller) -> Result<Arc<Survey>, ServiceError> {
    survey_within(caller, CACHE_TTL).await
}

/// Returns a survey that has ended less than `life` before this call.
pub(super) async fn survey_within(caller: &Caller, life: Duration) -> Result<Arc<Survey>, ServiceError> {
    let directory = Arc::clone(&caller.node.directory);
    let asked_at = caller.host.instant();
    let asked_about = directory.generation();
    let mut last = caller.state::<Surveys>().0.lock().await;
    if let Some((_, _, survey)) =
        last.as_ref().filter(|(at, known, _)| *known >= asked_about && asked_at < at.after(life))
    {
        return Ok(Arc::clone(survey));
    }
    let generation = directory.generation();
    let reports = report::gather(&caller.as_broker()).await;
    let has_majority = has_majority(caller, &directory.image());
    let now = caller.host.instant();
    let placement = Arc::clone(caller.state::<Arc<Placement>>());
    let make = move || {
        let notes = placement.notes(now, &directory.image(), &reports);
        Arc::new(Survey { notes, ..Survey::at(now, &directory, reports, degraded::verdicts(&directory), has_majority) })
    };
    let survey = caller.host.work(Pool::Blocking, make).await?;
    *last = Some((caller.host.instant(), generation, Arc::clone(&survey)));
    Ok(survey)
}

/// The brokers, as far as partitions depend on them.
#[derive(Debug, Default)]
pub(super) struct Brokers {
    pub(super) reports: BTreeMap<BrokerId, Report>,
    pub(super) down: Vec<BrokerId>,
    pub(super) degraded: Vec<Degradation>,
    /// The brokers with [`Problem::NoReport`].
    silent: Vec<BrokerId>,
}

impl Brokers {
    /// Returns the problems that the brokers have worded themselves.
    pub(super) fn concerns(&self) -> impl Iterator<Item = (BrokerId, &Concern)> {
        self.reports.iter().flat_map(|(id, report)| report.concerns.iter().map(move |concern| (*id, concern)))
    }

    /// Returns the leader of a partition, even if only other brokers reach it.
    pub(super) fn leader(&self, directory: &Directory, at: TopicPartition) -> Option<Leader> {
        let reported = || self.reports.values().filter_map(|report| report.leader(at)).max_by_key(|one| one.epoch);
        directory.leader(&at).or_else(reported)
    }
}

/// Whether `voters` can be placed so that a majority outlasts any one rack. `racks` has the rack of each broker.
pub(super) fn has_safe_spread<'a>(racks: impl Iterator<Item = &'a str>, voters: usize) -> bool {
    let mut sizes = BTreeMap::<&str, usize>::new();
    racks.for_each(|rack| *sizes.entry(rack).or_default() += 1);
    sizes.into_values().map(|size| size.min(voters.saturating_sub(1) / 2)).sum::<usize>() >= voters
}

impl Survey {
    /// Returns the health of a topic's worst partition.
    pub(crate) fn health(&self, topic: &str) -> Health {
        self.ill.get(topic).copied().unwrap_or(Health::Healthy)
    }

    pub(super) fn at(
        now: Instant,
        directory: &Directory,
        reports: BTreeMap<BrokerId, Report>,
        degraded: Vec<Degradation>,
        has_majority: bool,
    ) -> Self {
        let image = directory.image();
        let mut survey = Self::default();
        let is_reached = |id: &BrokerId| reports.values().any(|report| !report.unreachable.contains(id));
        let is_down = |id: &BrokerId| !directory.is_reachable(*id) && !is_reached(id);
        let down = image.brokers().keys().copied().filter(is_down).collect();
        let asked = image.brokers().values().filter(|one| one.supports(Feature::HealthReports)).map(|one| one.id);
        let silent = asked.filter(|id| directory.is_reachable(*id) && !reports.contains_key(id)).collect();
        let brokers = Brokers { reports, down, degraded, silent };
        let holders = image.data_brokers().count();
        let reports = &brokers.reports;
        survey.note_brokers(&brokers, has_majority);
        for topic in image.topics() {
            for (number, assignment) in (0..).zip(&topic.partitions) {
                let at = TopicPartition::new(topic.id, number);
                let mut leader = brokers.leader(directory, at);
                let is_electing = is_electing(now, directory, &brokers, at, assignment, leader.as_ref());
                leader.take_if(|_| is_electing);
                let health = survey.note_partition(&brokers, topic, at, assignment, leader, is_electing);
                survey.note_spread(&image, topic, assignment);
                // The cluster raises its internal topics by itself, and no rebalance copies from a broker that is down.
                let may_grow = holders > 1 && !topic.internal;
                if may_grow && matches!(assignment.target_replicas(), [only] if !brokers.down.contains(only)) {
                    survey.note(Problem::SingleCopy(holders), topic);
                }
                if health > survey.health(&topic.name) {
                    survey.ill.insert(Arc::clone(&topic.name), health);
                }
            }
        }
        for id in image.brokers().keys() {
            let lost = directory.observed().set_aside(*id);
            for topic in lost.iter().filter_map(|at| image.topic_by_id(at.topic)) {
                survey.note(Problem::SetAside(*id), topic);
            }
        }
        for (id, report) in reports {
            let Some(cause) = &report.store_problem else { continue };
            for topic in report.stalled.iter().filter_map(|topic| image.topic_by_id(TopicId(*topic))) {
                survey.note(Problem::Store(*id, cause.clone()), topic);
                survey.ill.insert(Arc::clone(&topic.name), survey.health(&topic.name).max(Health::Slow));
            }
        }
        survey.note_lost(directory, &image, &brokers);
        survey.note_mirrors(&image, reports);
        survey.note_switches(&image);
        survey.note_the_rest(reports);
        Self { brokers, ..survey }
    }

    /// Notes the partitions that cannot move off the brokers that are down, and the advice for these brokers.
    fn note_lost(&mut self, directory: &Directory, image: &Image, brokers: &Brokers) {
        let waits = |number| directory.observed().progress(number).is_some_and(|one| one.waits_for.is_some());
        for id in brokers.down.iter().copied() {
            let mut has_leaderless = false;
            for topic in image.topics() {
                let held = (0..).zip(&topic.partitions).filter(|(_, known)| known.involved().any(|host| host == id));
                for (number, known) in held {
                    let has_leader = brokers.leader(directory, TopicPartition::new(topic.id, number)).is_some();
                    has_leaderless |= !has_leader;
                    if let Some(unmovable) = Unmovable::of(image, topic, known, id, has_leader, waits) {
                        self.note(Problem::Unmovable(unmovable), topic);
                    }
                }
            }
            self.for_down.insert(id, super::lost::advice(image, &brokers.down, id, has_leaderless));
        }
    }

    /// Notes settings that differ, and the failing probes that no problem explains yet.
    fn note_the_rest(&mut self, reports: &BTreeMap<BrokerId, Report>) {
        let mut values = BTreeMap::new();
        for (id, report) in reports {
            let explains = |problem: &Problem| match problem {
                Problem::NoMajority => true,
                Problem::Halted(other, _)
                | Problem::Disk(other, _)
                | Problem::Reopening(other, _)
                | Problem::Behind(other) => other == id,
                _ => false,
            };
            if let Some(why) = report.not_ready.clone().filter(|_| !self.problems.keys().any(explains)) {
                self.problems.entry(Problem::NotReady(*id, why)).or_default();
            }
            for (key, _) in report.defaults.iter().filter(|(key, value)| values.entry(*key).or_insert(*value) != value)
            {
                self.problems.entry(Problem::Differs(key.clone())).or_default();
            }
        }
    }

    fn note_spread(&mut self, image: &Image, topic: &Topic, assignment: &Assignment) {
        let is_placed = assignment.witness.is_some() && assignment.witness == assignment.target_witness();
        if assignment.target_replicas().len() == 2 && !is_placed {
            let is_coming = assignment.target_witness().is_some() || awaits_witness(image, assignment);
            self.note(Problem::NoWitness(is_coming), topic);
        }
        if fatal_rack(image, assignment).is_some() {
            let voters = assignment.target_hosts().count();
            let has_witness = voters > assignment.target_replicas().len();
            let hosts = image.staying_brokers().filter(|one| has_witness || one.holds_data());
            self.note(Problem::RackSpread(has_safe_spread(hosts.filter_map(|one| one.rack.as_deref()), voters)), topic);
        }
    }

    fn note_switches(&mut self, image: &Image) {
        let listed = |keys: Vec<&str>| (!keys.is_empty()).then(|| keys.join(", "));
        for (id, broker) in image.brokers() {
            let missing = listed(image.missing_switches(broker)).map(|keys| Problem::Unguarded(*id, keys));
            let overridden = listed(image.overridden_switches(broker)).map(|keys| Problem::Overridden(*id, keys));
            for problem in missing.into_iter().chain(overridden) {
                self.problems.entry(problem).or_default();
            }
        }
    }

    fn note_mirrors(&mut self, image: &Image, reports: &BTreeMap<BrokerId, Report>) {
        let lists = reports.values().flat_map(|report| &report.adoption.partitions);
        let alarms = lists.flat_map(|(alarm, ids)| ids.iter().filter_map(|id| Some((*alarm, image.topic_by_id(*id)?))));
        let mut alarms: Vec<_> = alarms.collect();
        alarms.sort_by_key(|&(_, topic)| &topic.name);
        for (alarm, topic) in alarms {
            self.note(Problem::Mirror(alarm), topic);
            let health = match alarm {
                Alarm::StrayWrite => continue,
                Alarm::Stopped => Health::Stopped,
                Alarm::Behind => Health::Slow,
            };
            self.ill.insert(Arc::clone(&topic.name), self.health(&topic.name).max(health));
        }
    }

    fn note_brokers(&mut self, Brokers { reports, down, degraded, silent }: &Brokers, has_majority: bool) {
        let mut problems: Vec<Problem> = down.iter().copied().map(Problem::Down).collect();
        problems.extend((!has_majority).then_some(Problem::NoMajority));
        problems.extend(silent.iter().copied().map(Problem::NoReport));
        problems.extend(degraded.iter().filter(|one| !down.contains(&one.broker)).map(|one| Problem::Degraded {
            broker: one.broker,
            is_over: one.is_over,
            summary: degraded::summary(one),
            advice: degraded::advice(one),
        }));
        self.point_age = reports.values().filter_map(|report| report.point_age).min();
        for (id, report) in reports {
            problems.extend(report.halt.clone().map(|why| Problem::Halted(*id, why)));
            let slow_flush = report.slow_flush.filter(|_| degraded.iter().all(|one| one.broker != *id || one.is_over));
            problems.extend(slow_flush.map(|ms| Problem::SlowDisk(*id, ms)));
            problems.extend(report.clock_hold.clone().map(|why| Problem::DeletionsHeld(*id, why)));
            let (unknown, names) = &report.unknown_logs;
            problems.extend((*unknown > 0).then(|| Problem::UnknownLogs(*id, *unknown, names.join(", "))));
            problems.extend(report.store_problem.clone().map(|why| Problem::Store(*id, why)));
            problems.extend(report.purge_failure.clone().map(|why| Problem::Purge(*id, why)));
            problems.extend(report.read_failure.clone().map(|why| Problem::RemoteRead(*id, why)));
            problems.extend(report.backup_failure.clone().map(Problem::Backup));
            problems.extend(report.adoption.is_link_failing.then_some(Problem::Link));
            let cut = report.unreachable.iter().filter(|other| !down.contains(other));
            problems.extend(cut.map(|other| Problem::Cut(*id.min(other), *id.max(other))));
            let missing = report.reserve_missing;
            problems.extend((missing > 0).then_some(Problem::ReserveMissing(*id, missing)));
            let is_full = report.disk.is_some_and(|(free, _)| free < MIN_FREE_BYTES);
            problems.extend(is_full.then_some(Problem::Disk(*id, Fault::Full)));
        }
        self.problems.extend(problems.into_iter().map(|problem| (problem, AffectedPartitions::default())));
    }

    /// Counts a partition for its problems, and returns its health.
    fn note_partition(
        &mut self,
        brokers: &Brokers,
        topic: &Topic,
        at: TopicPartition,
        assignment: &Assignment,
        leader: Option<Leader>,
        is_electing: bool,
    ) -> Health {
        let fault = |id: BrokerId| brokers.reports.get(&id)?.fault(at);
        let mut health = if assignment.reassignment.is_some() { Health::Moving } else { Health::Healthy };
        let mut in_sync = 0;
        for id in assignment.hosts() {
            let is_in_sync = leader.as_ref().is_some_and(|leader| leader.in_sync.contains(&id));
            let problem = match fault(id) {
                _ if brokers.down.contains(&id) => Some(Problem::Down(id)),
                Some(fault) => brokers.reports.get(&id).map(|report| match report.violation(at) {
                    Some(invariant) => Problem::Violated(id, invariant.clone()),
                    None if report.is_reopening(at) => Problem::Reopening(id, report.reopening_cause.clone()),
                    None => Problem::Disk(id, fault),
                }),
                None => (leader.is_some() && !is_in_sync && assignment.has_replica(id)).then_some(Problem::Behind(id)),
            };
            // A dead broker leaves the in-sync replicas a little later than its sessions end.
            in_sync += usize::from(is_in_sync && !brokers.down.contains(&id));
            if let Some(problem) = problem {
                let is_slow = is_in_sync && problem == Problem::Disk(id, Fault::Hung);
                health = health.max(if is_slow { Health::Slow } else { Health::UnderReplicated });
                let corrupt = brokers.reports.get(&id).and_then(|report| report.corrupt(at)).cloned();
                let affected = self.problems.entry(problem).or_default();
                affected.add(topic);
                affected.corrupt.extend(corrupt.map(|corrupt| (Arc::clone(&topic.name), at.partition, corrupt)));
            }
        }
        let Some(leader) = leader else {
            self.note(if is_electing { Problem::Electing } else { Problem::NoLeader }, topic);
            return if is_electing { health } else { Health::Unavailable };
        };
        in_sync += leader.in_sync.iter().filter(|id| !assignment.replicas.contains(id)).count();
        // The setting is capped at the number of replicas, as in Kafka.
        let needed = usize::try_from(topic.settings.min_insync_replicas).unwrap_or(1);
        let needed = needed.min(assignment.replicas.len()).min(assignment.target_replicas().len());
        if in_sync < needed || fault(leader.broker) >= Some(Fault::Full) {
            self.note(Problem::Unwritable, topic);
            return Health::Unwritable;
        }
        let waits_for_all = topic.settings.ack_policy == AckPolicy::InSync;
        let is_slow = brokers.degraded.iter().any(|one| degraded::slows(one, &leader, waits_for_all, needed))
            || assignment.hosts().any(|id| brokers.silent.contains(&id));
        if is_slow { health.max(Health::Slow) } else { health }
    }

    fn note(&mut self, problem: Problem, topic: &Topic) {
        self.problems.entry(problem).or_default().add(topic);
    }
}
