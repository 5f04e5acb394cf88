//! The topics and groups of a restore, and the report about them.

use std::collections::BTreeMap;

use indicatif::HumanBytes;
use millrace_client::{OffsetAndMetadata, TopicPartition};
use millrace_services::backup::{Backup, SavedTopic, Step, StepResult};
use millrace_tier::restore::Survey;
use millrace_types::{LeaderEpoch, Offset, Timestamp};
use serde::Serialize;

use crate::connect::table;

/// A topic to restore.
pub(super) struct Planned {
    pub(super) saved: SavedTopic,
    /// The greatest epoch in its folder.
    pub(super) claimed: LeaderEpoch,
    pub(super) checked: StepResult,
}

impl Planned {
    pub(super) fn step(&self, dry_run: bool) -> Step {
        Step::Topic { topic: self.saved.clone(), claimed: self.claimed, dry_run }
    }
}

/// The records of a partition that are restored.
#[derive(Serialize)]
pub(super) struct Extent {
    topic: String,
    partition: i32,
    tiered: bool,
    start: Offset,
    end: Offset,
    ends_at: Option<Timestamp>,
    bytes: u64,
}

impl Extent {
    pub(super) fn of(Planned { saved, checked, .. }: &Planned, partition: i32, survey: &Survey) -> Self {
        let (end, ends_at) = survey.end_before(checked.epoch);
        let bytes = survey.bytes_below(end);
        let start = survey.manifest.log_start.min(end);
        Self { topic: saved.name.clone(), partition, tiered: saved.folder.is_some(), start, end, ends_at, bytes }
    }
}

/// The output of the command.
#[derive(Default, Serialize)]
pub(super) struct Report {
    pub(super) dry_run: bool,
    pub(super) cluster_id: String,
    pub(super) backup: String,
    pub(super) taken_at: Timestamp,
    pub(super) partitions: Vec<Extent>,
    pub(super) groups: usize,
    pub(super) offsets_cut: usize,
    pub(super) users: usize,
    pub(super) acls: usize,
    pub(super) quotas: usize,
    pub(super) settings: usize,
    pub(super) notes: Vec<String>,
}

impl Report {
    /// Returns the offsets of each group in the restored partitions. One above the end would skip new records.
    pub(super) fn cut_offsets(
        &mut self,
        backup: &Backup,
    ) -> Vec<(String, BTreeMap<TopicPartition, OffsetAndMetadata>)> {
        let ends: BTreeMap<_, _> = self.partitions.iter().map(|one| ((&one.topic, one.partition), one.end)).collect();
        let mut groups = Vec::new();
        for (id, group) in &backup.groups {
            let mut offsets = BTreeMap::new();
            for (topic, partition, offset, text) in &group.offsets {
                let Some(end) = ends.get(&(topic, *partition)) else { continue };
                self.offsets_cut += usize::from(offset > end && !group.is_share);
                let commit = OffsetAndMetadata { metadata: text.clone(), ..(*offset.min(end)).into() };
                offsets.insert(TopicPartition::new(topic.as_str(), *partition), commit);
            }
            if group.is_share {
                let places: Vec<_> = offsets.iter().map(|(at, commit)| format!("{at} at {}", commit.offset)).collect();
                let note = format!("share group {id} is not restored; reset it to {}", places.join(", "));
                self.notes.extend((!places.is_empty()).then_some(note));
            } else if !offsets.is_empty() {
                groups.push((id.clone(), offsets));
            }
        }
        self.groups = groups.len();
        groups
    }

    pub(super) fn note(&mut self, what: &str, names: &[&str]) {
        self.notes.extend((!names.is_empty()).then(|| format!("{what}: {}", names.join(", "))));
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Self { cluster_id, groups, offsets_cut, users, acls, quotas, settings, .. } = self;
        let mut rows = vec![["TOPIC", "PARTITION", "START", "END", "SIZE", "ENDS AT"].map(str::to_owned).to_vec()];
        rows.extend(self.partitions.iter().filter(|one| one.tiered).map(|one| {
            let [partition, start, end] = [one.partition.into(), one.start, one.end].map(|number| number.to_string());
            let ends_at = one.ends_at.map_or_else(|| "-".to_owned(), time);
            vec![one.topic.clone(), partition, start, end, HumanBytes(one.bytes).to_string(), ends_at]
        }));
        let mut lines = table(&rows);
        lines.extend(self.notes.iter().cloned());
        lines.push(format!(
            "groups: {groups} (offsets moved back to the end: {offsets_cut}), users: {users}, ACLs: {acls}, quotas: \
             {quotas}, settings: {settings}"
        ));
        let done = if self.dry_run { "dry run, nothing has changed: would restore" } else { "restored" };
        lines.push(format!("{done} from cluster {cluster_id}, backup of {}", time(self.taken_at)));
        lines
    }
}

pub(super) fn time(millis: Timestamp) -> String {
    jiff::Timestamp::from_millisecond(millis).map_or_else(|_| millis.to_string(), |time| format!("{time:.0}"))
}
