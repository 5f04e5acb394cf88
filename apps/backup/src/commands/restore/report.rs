//! The output of `millrace restore --from`: the points, the end of each partition, and all that is missing.

use indicatif::HumanBytes;
use millrace_backup::restore::{Plan, PlannedTopic};
use millrace_backup::{SavedTopic, taken_at};
use millrace_cli::connect::table;
use millrace_metadata::SCHEMAS;
use millrace_types::{Offset, Timestamp};
use serde::Serialize;

use crate::commands::remote::time;

/// The records of a partition that are restored.
#[derive(Serialize)]
struct Extent {
    topic: String,
    partition: i32,
    tiered: bool,
    start: Offset,
    end: Offset,
    ends_at: Option<Timestamp>,
    bytes: u64,
    /// The number of uploaded offsets after the point.
    later: Offset,
}

/// A restore point of the lost cluster.
#[derive(Serialize)]
struct Point {
    id: String,
    path: String,
    taken_at: Timestamp,
    chosen: bool,
    /// The reason why it cannot be verified.
    flaw: Option<String>,
}

/// The output of the command.
#[derive(Default, Serialize)]
pub(super) struct Report {
    dry_run: bool,
    cluster_id: String,
    backup: String,
    taken_at: Timestamp,
    point: Option<String>,
    points: Vec<Point>,
    partitions: Vec<Extent>,
    pub(super) groups: usize,
    offsets_cut: usize,
    users: usize,
    acls: usize,
    quotas: usize,
    settings: usize,
    notes: Vec<String>,
}

/// The parts of the lost cluster that a run restores.
#[derive(Clone, Copy)]
pub(super) struct Scope {
    pub(super) dry_run: bool,
    pub(super) is_whole: bool,
    pub(super) has_users: bool,
}

impl Report {
    pub(super) fn of(plan: &Plan, scope: Scope) -> Self {
        let source = &plan.source;
        let chosen = plan.point.as_ref().map(|(path, _)| path);
        let point = |path: &String| Point {
            id: millrace_backup::point_id(path),
            path: path.clone(),
            taken_at: taken_at(path).unwrap_or_default(),
            chosen: chosen == Some(path),
            flaw: plan.rejected.get(path).cloned(),
        };
        let (groups, offsets_cut) = plan.offsets();
        let mut report = Self {
            dry_run: scope.dry_run,
            cluster_id: source.backup.cluster_id.clone(),
            backup: plan.metadata().0.to_owned(),
            taken_at: plan.metadata().1.taken_at,
            point: chosen.cloned(),
            points: source.points.iter().map(point).collect(),
            partitions: plan.topics.iter().flat_map(extents).collect(),
            groups: groups.values().filter(|group| !group.is_share || plan.present.can_copy).count(),
            offsets_cut,
            ..Self::default()
        };
        report.note_records(plan);
        report.note_topics(plan);
        for (id, group) in groups.iter().filter(|(_, group)| group.is_share && !plan.present.can_copy) {
            let places: Vec<_> =
                group.offsets.iter().map(|(topic, at, offset, _)| format!("{topic}-{at} at {offset}")).collect();
            report.notes.push(format!(
                "share group {id} is not restored; `millrace group reset-offsets --share` sets it to {}",
                places.join(", ")
            ));
        }
        let lacking = groups.iter().filter(|(_, group)| group.lacks_deliveries()).map(|(id, _)| id.clone());
        report.notes.extend(crate::commands::backup::without_deliveries(&lacking.collect::<Vec<_>>()));
        if scope.is_whole {
            report.note_cluster(plan, scope.has_users);
        }
        report
    }

    fn note_records(&mut self, plan: &Plan) {
        self.notes.extend(plan.source.unread.iter().map(|error| format!("newer metadata is left out: {error}")));
        self.notes.extend(plan.flaws.iter().map(|error| format!("records cannot be read: {error}")));
        if let Some((_, point)) = &plan.point {
            self.notes.push(format!("all that was written after {} is missing", time(point.taken_at)));
            let later = names(plan, &|topic| topic.origins.iter().any(|origin| origin.later > 0));
            self.note("the store has later records, which stay there; take them with --latest", &later);
            let is_known = |topic: &PlannedTopic| point.topics.iter().any(|own| own.folder == topic.saved.folder);
            self.note(
                "created or tiered after the point, so empty",
                &names(plan, &|topic| topic.saved.folder.is_some() && !is_known(topic)),
            );
            let is_gone = |own: &&SavedTopic| {
                plan.source
                    .backup
                    .topics
                    .iter()
                    .all(|topic| topic.name != own.name || (own.folder.is_some() && topic.folder != own.folder))
            };
            let gone: Vec<&str> = point.topics.iter().filter(is_gone).map(|own| &*own.name).collect();
            let is_planned = |name: &&str| plan.topics.iter().any(|one| one.saved.name == *name && is_known(one));
            let (back, gone): (Vec<_>, Vec<_>) = gone.into_iter().partition(is_planned);
            self.note("deleted or no longer tiered after the point, and restored", &back);
            self.note("deleted or no longer tiered after the point, and not restored", &gone);
            self.notes.extend(plan.follows_deletions.then(|| {
                "the point is of an earlier release, and lacks the records that were deleted after it".to_owned()
            }));

            let ends = |topic: &PlannedTopic| point.ends.get(topic.saved.folder.as_deref().unwrap_or_default());
            let is_uncut =
                |topic: &PlannedTopic| ends(topic).is_some_and(|ends| ends.values().any(|end| end.undecided.is_none()));
            self.note("end with their last upload, and not at the point", &names(plan, &is_uncut));
        } else {
            let cause =
                if self.points.is_empty() { "the store has no restore point" } else { "no restore point is used" };
            self.notes.push(format!(
                "{cause}: each partition ends with its last upload, so transactions can be partial. The offsets of \
                 groups are from {}",
                time(plan.groups.1)
            ));
        }
    }

    fn note_topics(&mut self, plan: &Plan) {
        let now = i64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(0);
        let is_expired = |topic: &PlannedTopic| {
            topic
                .origins
                .iter()
                .filter_map(|origin| origin.begins_at.zip(topic.saved.retention_ms()))
                .any(|(at, limit)| now - at > limit)
        };
        self.note(
            "retention will delete records of these at once, unless you add --config retention.ms=-1",
            &names(plan, &is_expired),
        );
        let untiered = names(plan, &|topic| topic.saved.folder.is_none());
        self.note("not tiered, so empty, although groups keep the offsets of the input that filled them", &untiered);
        self.note("were mirrors, and take writes now", &names(plan, &|topic| topic.saved.mirror));
        let existing: Vec<&str> =
            plan.topics.iter().filter(|one| one.checked.exists).map(|one| &*one.saved.name).collect();
        let is_schemas = |topic: &SavedTopic| topic.name == SCHEMAS && topic.folder.is_some() && !topic.mirror;
        if plan.source.backup.topics.iter().any(is_schemas) && !plan.topics.iter().any(|topic| is_schemas(&topic.saved))
        {
            self.notes.push(format!("the schemas are left out; add --topic {SCHEMAS} before any client registers one"));
        }
        self.note("already there, and left as they are", &existing);
        if plan
            .source
            .backup
            .topics
            .iter()
            .any(|topic| topic.name == SCHEMAS && topic.folder.is_none() && !topic.mirror)
        {
            self.note("not tiered, so the schemas of the registry are lost", &[SCHEMAS]);
        }
    }

    fn note_cluster(&mut self, plan: &Plan, has_users: bool) {
        let backup = plan.metadata().1;
        let mirrors: Vec<&str> = backup.topics.iter().filter(|topic| topic.mirror).map(|topic| &*topic.name).collect();
        self.note("mirrors are left out; adopt their source again, or restore them with --topic", &mirrors);
        let later: Vec<&str> =
            backup.groups.keys().filter(|id| !plan.groups.0.contains_key(*id)).map(String::as_str).collect();
        self.note("groups that had no offsets at the point", &later);
        self.acls = backup.acls.len();
        self.quotas = backup.quotas.len();
        self.settings = backup.settings.iter().map(|(_, values)| values.len()).sum();
        let users: Vec<&str> = backup.users.iter().map(String::as_str).collect();
        match backup.credentials {
            None => self.note("the old cluster had no cluster key, so add these users again", &users),
            Some(_) if !has_users => self.note("users that are left out", &users),
            Some(_) => self.users = users.len(),
        }
    }

    fn note(&mut self, what: &str, names: &[&str]) {
        self.notes.extend((!names.is_empty()).then(|| format!("{what}: {}", names.join(", "))));
    }

    /// The lines that come before the first change.
    pub(super) fn preview(&self) -> Vec<String> {
        let mut points = vec![["TAKEN AT", "POINT", "STATE", "PATH"].map(str::to_owned).to_vec()];
        points.extend(self.points.iter().map(|point| {
            let state = point.flaw.as_deref().unwrap_or(if point.chosen { "verified, chosen" } else { "not checked" });
            vec![time(point.taken_at), point.id.clone(), state.to_owned(), point.path.clone()]
        }));
        let mut rows =
            vec![["TOPIC", "PARTITION", "START", "END", "SIZE", "ENDS AT", "LATER"].map(str::to_owned).to_vec()];
        rows.extend(self.partitions.iter().filter(|one| one.tiered).map(|one| {
            let [partition, start, end, later] =
                [one.partition.into(), one.start, one.end, one.later].map(|it| it.to_string());
            let ends_at = one.ends_at.map_or_else(|| "-".to_owned(), time);
            vec![one.topic.clone(), partition, start, end, HumanBytes(one.bytes).to_string(), ends_at, later]
        }));
        let tables = [points, rows].into_iter().filter(|rows| rows.len() > 1).flat_map(|rows| table(&rows));
        tables.chain(self.notes.iter().cloned()).collect()
    }

    /// The lines after the last change.
    pub(super) fn summary(&self) -> Vec<String> {
        let Self { cluster_id, groups, offsets_cut, users, acls, quotas, settings, .. } = self;
        let counts = format!(
            "groups: {groups} (offsets moved back to the end: {offsets_cut}), users: {users}, ACLs: {acls}, quotas: \
             {quotas}, settings: {settings}"
        );
        let done = if self.dry_run { "dry run, nothing has changed: would restore" } else { "restored" };
        vec![counts, format!("{done} from cluster {cluster_id}, backup of {}", time(self.taken_at))]
    }
}

fn extents(topic: &PlannedTopic) -> impl Iterator<Item = Extent> {
    topic.origins.iter().zip(0..).map(|(origin, partition)| Extent {
        topic: topic.saved.name.clone(),
        partition,
        tiered: topic.saved.folder.is_some(),
        start: origin.offsets.start,
        end: origin.offsets.end,
        ends_at: origin.ends_at,
        bytes: origin.bytes,
        later: origin.later,
    })
}

/// The names among the topics that this run creates.
fn names<'a>(plan: &'a Plan, is_meant: &dyn Fn(&PlannedTopic) -> bool) -> Vec<&'a str> {
    plan.topics
        .iter()
        .filter(|topic| !topic.checked.exists && is_meant(topic))
        .map(|topic| &*topic.saved.name)
        .collect()
}
