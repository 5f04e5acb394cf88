//! The records of a streams group, in Kafka's format. Its `StreamsGroup*Value.json` define the layouts of the values.
//!
//! The lists of warm-up tasks and of source patterns are written empty, and skipped when they are read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::current::{Current, Progress};
use crate::incremental::FIRST_EPOCH;
use crate::record::flexible::{decode, decode_tags, encode, encode_tagged, read_all};
use crate::record::{FormatError, Reader, RecordKey, Writer};
use crate::streams::{Copartition, Endpoint, InternalTopic, Role, StreamsMember, Subtopology, Task, Topology};

/// The name under which Kafka stores the number of standby copies for which the group epoch was raised.
const STANDBYS: &str = "num.standby.replicas";

type Pairs = BTreeMap<Arc<str>, Arc<str>>;

/// The part of a group that one record stores. The variants are in the order in which Kafka's coordinator requires
/// their tombstones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StreamsKey {
    /// Type 22: the epoch of this member, and the tasks that it owns.
    Current(Arc<str>),
    /// Type 21: the tasks that this member is meant to own.
    Target(Arc<str>),
    /// Type 20: the assignment epoch.
    TargetEpoch,
    /// Type 19: the settings of this member.
    Member(Arc<str>),
    /// Type 23: the topology.
    Topology,
    /// Type 17: the group epoch.
    Epoch,
}

impl StreamsKey {
    /// Decodes a key into its group id and the rest. Returns `None` for a record of another type.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Option<(Arc<str>, Self)>, FormatError> {
        let mut reader = Reader::new(bytes);
        let kind = reader.int16("version")?;
        if !matches!(kind, 17 | 19..=23) {
            return Ok(None);
        }
        let group = reader.string("groupId")?.into();
        let key = match kind {
            17 => Self::Epoch,
            19 => Self::Member(reader.string("memberId")?.into()),
            20 => Self::TargetEpoch,
            21 => Self::Target(reader.string("memberId")?.into()),
            22 => Self::Current(reader.string("memberId")?.into()),
            _ => Self::Topology,
        };
        reader.finish("key")?;
        Ok(Some((group, key)))
    }
}

impl RecordKey for StreamsKey {
    fn parts(&self) -> (i16, Option<&str>) {
        match self {
            Self::Epoch => (17, None),
            Self::Member(member) => (19, Some(member)),
            Self::TargetEpoch => (20, None),
            Self::Target(member) => (21, Some(member)),
            Self::Current(member) => (22, Some(member)),
            Self::Topology => (23, None),
        }
    }
}

/// The group epoch with the inputs for which it was raised, Kafka's `StreamsGroupMetadataValue`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupEpoch {
    pub(super) epoch: i32,
    /// The hash of the topology's topics.
    pub(super) topics_hash: i64,
    /// The epoch of the topology, if all its topics exist and fit (streams A14).
    pub(super) validated: Option<i32>,
    /// The number of standby copies of a task with state.
    pub(super) standbys: usize,
}

impl GroupEpoch {
    pub(super) const FIRST: Self = Self { epoch: FIRST_EPOCH.epoch, topics_hash: 0, validated: None, standbys: 0 };

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let ((epoch, topics_hash), [validated, configs, _]) =
            decode_tags(bytes, "StreamsGroupMetadataValue", |reader| {
                Ok((reader.int32("epoch")?, reader.int64("metadataHash")?))
            })?;
        let validated = validated.map(|mut field| field.int32("validatedTopologyEpoch")).transpose()?;
        let configs = configs.map(|mut field| read_pairs(&mut field)).transpose()?.unwrap_or_default();
        let standbys = configs.get(STANDBYS).and_then(|count| count.parse().ok()).unwrap_or(0);
        Ok(Self { epoch, topics_hash, validated: validated.filter(|epoch| *epoch >= 0), standbys })
    }

    pub(super) fn encode(self) -> Bytes {
        let configs = Pairs::from([(STANDBYS.into(), self.standbys.to_string().into())]);
        encode_tagged(|writer| {
            writer.int32(self.epoch);
            writer.int64(self.topics_hash);
            writer.three_tags(
                |field: &mut Writer| field.int32(self.validated.unwrap_or(-1)),
                Some(|field: &mut Writer| write_pairs(field, &configs)),
                None::<fn(&mut Writer)>,
            );
        })
    }
}

impl StreamsMember {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, "StreamsGroupMemberMetadataValue", |reader| {
            Ok(Self {
                instance_id: reader.nullable_string("instanceId")?.map(Arc::from),
                rack: reader.nullable_string("rackId")?.map(Arc::from),
                client_id: reader.string("clientId")?.into(),
                client_host: reader.string("clientHost")?.into(),
                rebalance_timeout_ms: reader.int32("rebalanceTimeoutMs")?,
                topology_epoch: reader.int32("topologyEpoch")?,
                process_id: reader.string("processId")?.into(),
                endpoint: read_endpoint(reader)?,
                tags: read_pairs(reader)?,
            })
        })
    }

    pub(super) fn encode(&self) -> Bytes {
        encode(|writer| {
            writer.nullable_string(self.instance_id.as_deref());
            writer.nullable_string(self.rack.as_deref());
            writer.string(&self.client_id);
            writer.string(&self.client_host);
            writer.int32(self.rebalance_timeout_ms);
            writer.int32(self.topology_epoch);
            writer.string(&self.process_id);
            writer.int8(if self.endpoint.is_some() { 1 } else { -1 });
            if let Some(endpoint) = &self.endpoint {
                writer.string(&endpoint.host);
                writer.int16(endpoint.port.cast_signed());
                writer.no_tags();
            }
            write_pairs(writer, &self.tags);
        })
    }
}

fn read_endpoint(reader: &mut Reader<'_>) -> Result<Option<Endpoint>, FormatError> {
    if reader.int8("userEndpoint")? < 0 {
        return Ok(None);
    }
    let endpoint = Endpoint { host: reader.string("host")?.into(), port: reader.int16("port")?.cast_unsigned() };
    reader.skip_tagged("userEndpoint")?;
    Ok(Some(endpoint))
}

/// Decodes a `StreamsGroupCurrentMemberAssignmentValue`.
pub(super) fn decode_current(bytes: &[u8]) -> Result<Current<Task>, FormatError> {
    decode(bytes, "StreamsGroupCurrentMemberAssignmentValue", |reader| {
        let epoch = reader.int32("memberEpoch")?;
        Ok(Current {
            epoch,
            previous_epoch: reader.int32("previousMemberEpoch")?,
            progress: match reader.int8("state")? {
                1 => Progress::Stable,
                2 => Progress::Revoking,
                // An unknown state counts as waiting, because the next heartbeat then computes the state again.
                _ => Progress::Waiting,
            },
            assigned: read_tasks(reader, epoch.max(0))?,
            revoking: read_tasks(reader, epoch.max(0))?,
        })
    })
}

pub(super) fn encode_current(current: &Current<Task>) -> Bytes {
    encode(|writer| {
        writer.int32(current.epoch);
        writer.int32(current.previous_epoch);
        writer.int8(current.progress as i8 + 1);
        for held in [&current.assigned, &current.revoking] {
            // The lists have the order of the map, so each takes the next epochs.
            let mut epochs = held.values().copied();
            write_tasks(writer, held.keys(), |writer, count| {
                let epochs: Vec<i32> = epochs.by_ref().take(count).collect();
                writer.first_tag(|field| field.int32s(&epochs));
            });
        }
    })
}

/// Decodes a `StreamsGroupTargetAssignmentMemberValue`.
pub(super) fn decode_target(bytes: &[u8]) -> Result<BTreeSet<Task>, FormatError> {
    decode(bytes, "StreamsGroupTargetAssignmentMemberValue", |reader| Ok(read_tasks(reader, 0)?.into_keys().collect()))
}

pub(super) fn encode_target(target: &BTreeSet<Task>) -> Bytes {
    encode(|writer| write_tasks(writer, target.iter(), |writer, _| writer.no_tags()))
}

/// Reads the lists of active, standby and warm-up tasks. A task without a stored epoch gets `default_epoch`.
fn read_tasks(reader: &mut Reader<'_>, default_epoch: i32) -> Result<BTreeMap<Task, i32>, FormatError> {
    let mut tasks = BTreeMap::new();
    for role in [Some(Role::Active), Some(Role::Standby), None] {
        for _ in 0..reader.count(3, "tasks")? {
            let subtopology: Arc<str> = reader.string("subtopologyId")?.into();
            let partitions = reader.int32s("partitions")?;
            let epochs = reader.first_tag()?.and_then(|mut field| field.int32s("assignmentEpochs").ok());
            let Some(role) = role else { continue };
            let epochs = epochs.into_iter().flatten().chain(std::iter::repeat(default_epoch));
            let task = |partition| Task { role, subtopology: subtopology.clone(), partition };
            tasks.extend(partitions.into_iter().map(task).zip(epochs));
        }
    }
    Ok(tasks)
}

/// Writes the three lists of tasks. `end` writes the tagged fields of a subtopology with so many tasks.
fn write_tasks<'a>(
    writer: &mut Writer,
    tasks: impl Iterator<Item = &'a Task> + Clone,
    mut end: impl FnMut(&mut Writer, usize),
) {
    for role in [Role::Active, Role::Standby] {
        let lists = Task::by_subtopology(tasks.clone(), role);
        writer.count(lists.len());
        for (subtopology, partitions) in lists {
            writer.string(&subtopology);
            writer.int32s(&partitions);
            end(writer, partitions.len());
        }
    }
    writer.count(0);
}

impl Topology {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, "StreamsGroupTopologyValue", |reader| {
            Ok(Self {
                epoch: reader.int32("epoch")?,
                subtopologies: read_all(reader, 8, "subtopologies", read_subtopology)?,
            })
        })
    }

    pub(super) fn encode(&self) -> Bytes {
        encode(|writer| {
            writer.int32(self.epoch);
            writer.count(self.subtopologies.len());
            for (id, part) in &self.subtopologies {
                writer.string(id);
                write_names(writer, &part.sources);
                write_names(writer, &[]);
                write_topics(writer, &part.changelogs);
                write_names(writer, &part.repartition_sinks);
                write_topics(writer, &part.repartition_sources);
                writer.count(part.copartitions.len());
                for set in &part.copartitions {
                    write_indexes(writer, &set.sources);
                    write_indexes(writer, &[]);
                    write_indexes(writer, &set.repartition_sources);
                    writer.no_tags();
                }
                writer.no_tags();
            }
        })
    }
}

fn read_subtopology(reader: &mut Reader<'_>) -> Result<(Arc<str>, Subtopology), FormatError> {
    let id = reader.string("subtopologyId")?.into();
    let sources = read_names(reader)?;
    read_names(reader)?;
    let part = Subtopology {
        sources,
        changelogs: read_all(reader, 9, "stateChangelogTopics", read_topic)?,
        repartition_sinks: read_names(reader)?,
        repartition_sources: read_all(reader, 9, "repartitionSourceTopics", read_topic)?,
        copartitions: read_all(reader, 4, "copartitionGroups", read_copartition)?,
    };
    reader.skip_tagged("subtopologies")?;
    Ok((id, part))
}

fn read_copartition(reader: &mut Reader<'_>) -> Result<Copartition, FormatError> {
    let sources = read_indexes(reader)?;
    read_indexes(reader)?;
    let repartition_sources = read_indexes(reader)?;
    reader.skip_tagged("copartitionGroups")?;
    Ok(Copartition { sources, repartition_sources })
}

fn read_topic(reader: &mut Reader<'_>) -> Result<InternalTopic, FormatError> {
    let topic = InternalTopic {
        name: reader.string("name")?.into(),
        partitions: reader.int32("partitions")?,
        replication_factor: reader.int16("replicationFactor")?,
        configs: read_pairs(reader)?,
    };
    reader.skip_tagged("topic")?;
    Ok(topic)
}

fn write_topics(writer: &mut Writer, topics: &[InternalTopic]) {
    writer.count(topics.len());
    for topic in topics {
        writer.string(&topic.name);
        writer.int32(topic.partitions);
        writer.int16(topic.replication_factor);
        write_pairs(writer, &topic.configs);
        writer.no_tags();
    }
}

fn read_names(reader: &mut Reader<'_>) -> Result<Vec<Arc<str>>, FormatError> {
    read_all(reader, 1, "topics", |reader| reader.string("topic").map(Arc::<str>::from))
}

fn write_names(writer: &mut Writer, names: &[Arc<str>]) {
    writer.count(names.len());
    for name in names {
        writer.string(name);
    }
}

fn read_indexes(reader: &mut Reader<'_>) -> Result<Vec<i16>, FormatError> {
    read_all(reader, 2, "indexes", |reader| reader.int16("index"))
}

fn write_indexes(writer: &mut Writer, indexes: &[i16]) {
    writer.count(indexes.len());
    for index in indexes {
        writer.int16(*index);
    }
}

fn read_pairs(reader: &mut Reader<'_>) -> Result<Pairs, FormatError> {
    let mut pairs = Pairs::new();
    for _ in 0..reader.nullable_count(3, "pairs")?.unwrap_or(0) {
        pairs.insert(reader.string("key")?.into(), reader.string("value")?.into());
        reader.skip_tagged("pairs")?;
    }
    Ok(pairs)
}

fn write_pairs(writer: &mut Writer, pairs: &Pairs) {
    writer.count(pairs.len());
    for (key, value) in pairs {
        writer.string(key);
        writer.string(value);
        writer.no_tags();
    }
}
