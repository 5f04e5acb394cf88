//! Dead letters (KIP-1191): whether a group may write them, and their records.

use std::sync::Arc;

use bytes::Bytes;
use millrace_coordinator::{Cause, DeadJob, DeadLetters};
use millrace_metadata::config::{
    DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_COPY, DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, DEAD_LETTER_USER, GroupKey,
    TAKES_DEAD_LETTERS,
};
use millrace_metadata::{Image, Topic};
use millrace_mutation::mutation;
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, HEADER_LEN, RawRecord, RecordFields, RecordIter};
use millrace_replica::MAX_BATCH;
pub use millrace_replica::apps::redriven::REDRIVE_SEQUENCE;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use millrace_types::{Offset, Timestamp, TopicPartition};

/// The beginning of the names of a dead letter's own headers.
pub const HEADERS: &str = "__dlq.errors.";

/// The header of a redriven job that names its queue.
pub const REDRIVE_GROUP: &str = "__redrive.group";

/// A batch takes no further dead letter above this size.
const BATCH_BYTES: usize = 256 << 10;

/// The reason why a group cannot write dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeadLetterError {
    /// The dead-letter topic is missing, and may be created.
    Missing(String),
    /// A sentence for the operator, with the remedy.
    Refused(String),
}

/// Everything that the dead letters of one group in one partition have in common.
#[derive(Debug)]
pub struct Envelope {
    group: Arc<str>,
    source: (Arc<str>, TopicPartition),
    /// The id of the source. An adopted topic has two: a standby keeps the first, and a restore the second.
    source_ids: String,
    target: (Arc<str>, TopicPartition),
    max_bytes: usize,
    /// Whether the dead letters have the keys, values and headers of their records.
    pub(crate) copies: bool,
}

/// Begins the signature of a user who is known to be in no group.
pub(crate) const NO_GROUPS: &str = "Group:;";

/// A dead letter gives nobody more than the ACLs give the user who has configured it (queues Q2).
#[mutation(WriteDeadLettersForAnybody => true)]
fn may(image: &Image, user: &str, operation: Operation, kind: ResourceType, name: &str) -> bool {
    image.signer_may(user, operation, kind, name)
}

/// Whether a dead-letter topic may have `name`. Kafka's default prefix lies outside of each team's names, so with that
/// default, a prefix that has an ACL counts too.
#[must_use]
pub fn is_allowed_name(image: &Image, name: &str) -> bool {
    let prefix = image.layers().get(DEAD_LETTER_PREFIX);
    name.starts_with(&prefix) || (prefix == "dlq." && image.security().acls().topic_prefix(name).is_some())
}

impl Envelope {
    /// Checks that `group` may write dead letters about a partition of `source`.
    ///
    /// # Errors
    /// The first obstacle.
    pub fn new(image: &Image, group: Arc<str>, source: &Topic, partition: i32) -> Result<Self, DeadLetterError> {
        let own = image.group_configs().get(&*group);
        let value = |key: GroupKey<String>| own.and_then(|own| own.get(key.name)).map_or("", String::as_str);
        let name = value(DEAD_LETTER_TOPIC);
        let user = value(DEAD_LETTER_USER);
        let copies = own.is_some_and(|own| DEAD_LETTER_COPY.is_true_in(own));
        let refused = |text: String| Err(DeadLetterError::Refused(text));
        let layers = image.layers();
        let prefix = layers.get(DEAD_LETTER_PREFIX);
        if name.is_empty() {
            return refused(format!(
                "The leader of {}-{partition} does not know the group's {DEAD_LETTER_TOPIC} yet.",
                source.name
            ));
        }
        if !is_allowed_name(image, name) {
            return refused(format!(
                "The name '{name}' does not begin with '{prefix}'. Change {DEAD_LETTER_TOPIC} or {DEAD_LETTER_PREFIX}."
            ));
        }
        let reading = if copies { Operation::Read } else { Operation::Describe };
        for (operation, topic) in [(reading, &*source.name), (Operation::Write, name)] {
            if !may(image, user, operation, ResourceType::Topic, topic) {
                let user = user.trim_start_matches(NO_GROUPS);
                return refused(format!(
                    "'{user}' has configured the letters, and lacks the permission {operation:?} on topic '{topic}'. Add \
                     that ACL, or set {DEAD_LETTER_TOPIC} again as a user who has it."
                ));
            }
        }
        let Some(target) = image.topic(name) else {
            let may_create = [(ResourceType::Cluster, CLUSTER), (ResourceType::Topic, name)]
                .into_iter()
                .any(|(kind, name)| may(image, user, Operation::Create, kind, name));
            if may_create && layers.get(DEAD_LETTER_AUTO_CREATE) {
                return Err(DeadLetterError::Missing(name.to_owned()));
            }
            return refused(format!("Topic '{name}' does not exist. Create it with {TAKES_DEAD_LETTERS}=true."));
        };
        if target.id == source.id {
            return refused(format!(
                "The group reads its own dead-letter topic '{name}'. Name another one in {DEAD_LETTER_TOPIC}."
            ));
        }
        if target.is_mirror() {
            return refused(image.mirror_refusal(target).message);
        }
        if !target.settings.takes_dead_letters {
            return refused(format!("Topic '{name}' takes no letters. Set its {TAKES_DEAD_LETTERS}=true."));
        }
        let settings = &target.settings;
        let at = TopicPartition::new(target.id, partition % target.partition_count().max(1));
        let max_bytes =
            usize::try_from(settings.max_message_bytes.min(settings.segment_bytes)).unwrap_or(0).min(MAX_BATCH);
        let public = source.public_id();
        let own = source.id;
        let source_ids = if public == own { own.to_string() } else { format!("{public},{own}") };
        let source = (Arc::clone(&source.name), TopicPartition::new(source.id, partition));
        let target = (Arc::clone(&target.name), at);
        Ok(Self { group, source, source_ids, target, max_bytes, copies })
    }

    /// Writes the dead letters of `jobs` into one batch, as far as they fit. `batches` has their records. A job whose
    /// record is gone or cannot be decompressed gets a dead letter with only the headers.
    pub(crate) fn compose(&self, jobs: &[DeadJob], batches: &[Bytes], now: Timestamp) -> DeadLetters {
        let mut sheet =
            BatchDraft { batch: BatchBuilder::new(now, Codec::None), offsets: Vec::new(), problem: None, now };
        let mut jobs = jobs.iter().peekable();
        for mut records in batches.iter().filter_map(|batch| RecordIter::new(batch).ok()) {
            let mut add = |header: &BatchHeader, record: &RawRecord<'_>, _: &Bytes| {
                let offset = header.offset_of(record);
                while let Some(job) = jobs.next_if(|job| job.offset <= offset) {
                    let found = (job.offset == offset).then(|| (record, header.timestamp_of(record)));
                    self.add(&mut sheet, job, found);
                }
                Ok(())
            };
            while records.read_next(&mut add).is_some() {}
        }
        for job in jobs {
            self.add(&mut sheet, job, None);
        }
        let BatchDraft { batch, offsets, problem, .. } = sheet;
        let batch = if offsets.is_empty() { None } else { batch.build().ok() };
        DeadLetters { batch: batch.map(|batch| (self.target.1, batch, offsets)), problem }
    }

    fn add(&self, sheet: &mut BatchDraft, job: &DeadJob, found: Option<(&RawRecord<'_>, Timestamp)>) {
        let (record, timestamp) = found.unzip();
        let record = if self.copies { record } else { None };
        if sheet.batch.size() >= BATCH_BYTES {
            return;
        }
        let message = match job.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::Exhausted => "Offset delivery count exceeded the threshold.",
        };
        let own = [
            ("topic", self.source.0.to_string()),
            ("partition", self.source.1.partition.to_string()),
            ("offset", job.offset.to_string()),
            ("group", self.group.to_string()),
            ("delivery.count", job.count.to_string()),
            ("message", message.to_owned()),
        ];
        // A redrive reads such a job from its topic, which may be a new one of the same name by then.
        let is_bare = record.is_none_or(|it| it.key.is_none() && it.value.is_none());
        let id = is_bare.then(|| ("topic.id", self.source_ids.clone()));
        let own = own.into_iter().chain(timestamp.map(|time| ("timestamp", time.to_string()))).chain(id);
        let own: Vec<_> = own.map(|(name, value)| (format!("{HEADERS}{name}"), value)).collect();
        let kept = record.and_then(|record| record.headers().ok()).into_iter().flatten();
        let kept = kept.filter_map(|header| header.ok().and_then(|(name, value)| Some((name?, value))));
        let headers = kept
            .filter(|(name, _)| own.iter().all(|(other, _)| other.as_bytes() != *name))
            .chain(own.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))));
        let dead_letter =
            RecordFields { key: record.and_then(|it| it.key), value: record.and_then(|it| it.value), headers };
        let size = dead_letter.max_size();
        if HEADER_LEN + size > self.max_bytes {
            let needed = HEADER_LEN + size;
            let target = &self.target.0;
            let text = format!(
                "The letter of offset {} needs {needed} bytes. Raise max.message.bytes of topic '{target}'.",
                job.offset
            );
            sheet.problem.get_or_insert_with(|| text.into());
        } else if sheet.batch.size() + size <= self.max_bytes {
            sheet.batch.append(sheet.now, &dead_letter);
            sheet.offsets.push(job.offset);
        }
    }
}

/// The batch that is being composed.
struct BatchDraft {
    batch: BatchBuilder,
    offsets: Vec<Offset>,
    problem: Option<Arc<str>>,
    now: Timestamp,
}

#[cfg(test)]
mod tests {
    use millrace_types::acl::Permission;

    use millrace_replica::apps::redriven::{REDRIVE_PRODUCER, is_redriven};

    use super::*;
    use crate::testing::World;

    #[test]
    fn the_mark_of_a_return_counts_only_with_its_producer() {
        for (producer, expected) in [(7, true), (8, false), (-1, false)] {
            let mut batch = BatchBuilder::new(0, Codec::None).producer(producer, 0, 0);
            let headers = std::iter::once((REDRIVE_PRODUCER, Some(&b"7"[..])));
            batch.append(0, &RecordFields { key: None, value: None, headers });
            let batch = batch.build().unwrap();
            assert_eq!(is_redriven(&BatchHeader::parse(&batch).unwrap(), &batch), expected);
        }
    }

    #[test]
    fn a_signature_without_its_groups_meets_the_denials_of_all_groups() {
        let world = World::with_config(1, &[("authorizer.class.name", "standard")]);
        let writes =
            |user: &str| may(&world.shared.directory.image(), user, Operation::Write, ResourceType::Topic, "t");
        let signatures = ["User:ann@::1", "Group:;User:ann@::1", "Group:staff;User:ann@::1"];
        world.acl(Permission::Allow, "ann", Operation::Write, ResourceType::Topic, "t");
        assert_eq!(signatures.map(writes), [true; 3]);
        world.acl(Permission::Deny, "Group:guests", Operation::Write, ResourceType::Topic, "t");
        assert_eq!(signatures.map(writes), [false, true, true]);
    }
}
